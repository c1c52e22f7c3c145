apiVersion: v1
kind: Service
metadata: {{- include "quorate.metadata" . | nindent 2 }}
spec:
  selector: {{- include "quorate.selector" . | nindent 4 }}
  ports:
    - {name: http, port: 9912, targetPort: http}
