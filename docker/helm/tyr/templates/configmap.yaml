{{- include "tyr.validate" . -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "tyr.fullname" . }}
  labels: {{- include "tyr.labels" . | nindent 4 }}
data: {{- include "tyr.configFiles" . | nindent 2 }}
