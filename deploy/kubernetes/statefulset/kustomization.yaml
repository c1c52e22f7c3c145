# What quorate may do where etcd is a stateful set, beside ../patient. Name that set, its namespace and quorate's
# account in both files first.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [roles.yaml, policy.yaml]
