# yaml-language-server: $schema=../schemas/playbook.schema.json
# Restores the pod network's DaemonSet or ConfigMaps from a local manifest that is pinned by its digest. Nothing is
# downloaded. The change is not rolled back, but the run's diff has the old values. Pods read a changed ConfigMap only
# when they are recreated, which network-restart does.
apiVersion: quorate/v1
kind: Playbook
metadata:
  name: network-apply
  description: Apply the pinned manifest of the pod network.
spec:
  destroys: nothing
  params:
    file: {type: string, required: true,
      description: "A manifest with a DaemonSet and its ConfigMaps, each with a namespace."}
    sha256: {type: string, required: true, description: "The SHA-256 checksum of the file."}
    conflicts: {type: string, default: refuse,
      description: "`refuse`, or `overwrite` to also set fields that another manager owns."}
    despite: {type: list, default: [], description: "Controllers to ignore: cluster-api, medik8s."}
  timeout: 1h
  steps:
    # Compute the diff with a dry run.
    - use: check-manifest

    # Request approval.
    - name: ask
      approve: {show: [evidence, commands]}

    # Pause health checks, Argo CD and Flux, apply exactly that diff, and wait for the nodes.
    - use: apply-manifest
