apiVersion: v1
kind: Service
metadata:
  name: {{ include "vard.fullname" . }}
  {{- include "vard.metadata" . | nindent 2 }}
  {{- with .Values.service.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  selector: {{- include "vard.selector" . | nindent 4 }}
  ports:
    - {name: client, port: {{ .Values.service.ports.client }}, targetPort: client}
---
# This headless Service gives each member a stable name.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "vard.headless" . }}
  {{- include "vard.metadata" . | nindent 2 }}
spec:
  clusterIP: None
  # A member is ready only once it has reached the others, so their names must resolve before that.
  publishNotReadyAddresses: true
  selector: {{- include "vard.selector" . | nindent 4 }}
  ports:
    - {name: client, port: 2379}
    # A service mesh would otherwise take this port for HTTP, and refuse the members' upgrade.
    - {name: peer, port: 2380, appProtocol: tcp}
    - {name: metrics, port: 2381}
