# For nodes without ssh, `transport: {pod: {}}`: applied in the cluster that quorate looks after, beside ../patient.
# Whoever may exec in these pods is root on every node. Name your image by `images:` in a folder of your own.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - agent.yaml
