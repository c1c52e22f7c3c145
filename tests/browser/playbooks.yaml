# Fails after its approval, and then parks unless the file `fixed` exists.
apiVersion: quorate/v1
kind: Playbook
metadata:
  name: failing-script
  description: Run a script that fails.
spec:
  destroys: nothing
  params:
    fixed: {type: string, required: true}
  steps:
    - name: ask
      approve: {show: [evidence, commands]}
    - name: prepare
      host.run: {host: h1, argv: [/bin/true], changes: service}
      undo:
        - host.run: {host: h1, argv: [/usr/bin/test, -e, "${params.fixed}"], changes: service}
    - name: fail
      host.run:
        host: h1
        argv: [/bin/sh, -c, "printf '<%s src=x onerror=alert(1)>' img; exit 1"]
        changes: nothing
