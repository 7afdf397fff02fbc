{{- $name := include "tyr.fullname" . -}}
# For clients.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: {{- include "tyr.labels" . | nindent 4 }}
  {{- with .Values.service.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  selector: {{- include "tyr.selectorLabels" . | nindent 4 }}
  ports:
    - {name: http, port: {{ .Values.service.port }}, targetPort: http}
---
# For the nodes themselves and for monitoring.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-headless
  labels: {{- set (include "tyr.labels" . | fromYaml) "app.kubernetes.io/component" "headless" | toYaml | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true        # nodes find each other before they are ready
  selector: {{- include "tyr.selectorLabels" . | nindent 4 }}
  ports:
    - {name: health, port: 9091, targetPort: health}
    {{- if .Values.tyr.cluster.enabled }}
    - {name: gossip-tcp, port: {{ .Values.tyr.cluster.gossip.port }}, protocol: TCP}
    - {name: gossip-udp, port: {{ .Values.tyr.cluster.gossip.port }}, protocol: UDP}
    - {name: grpc, port: {{ .Values.tyr.cluster.grpc.port }}}
    {{- end }}
{{- range $portName, $port := include "tyr.optionalPorts" . | fromYaml }}
---
# A service of its own, so that exposing the gateway does not expose this port.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-{{ $portName }}
  labels: {{- set (include "tyr.labels" $ | fromYaml) "app.kubernetes.io/component" $portName | toYaml | nindent 4 }}
  {{- with $port.service.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ $port.service.type }}
  {{- if ne $port.service.type "ClusterIP" }}
  externalTrafficPolicy: {{ $port.service.externalTrafficPolicy }}
  {{- end }}
  selector: {{- include "tyr.selectorLabels" $ | nindent 4 }}
  ports:
    - {name: {{ $portName }}, port: {{ $port.service.port }}, targetPort: {{ $portName }}}
{{- end }}
