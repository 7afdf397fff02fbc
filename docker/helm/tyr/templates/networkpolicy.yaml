{{- if .Values.networkPolicy.enabled -}}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "tyr.fullname" . }}
  labels: {{- include "tyr.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "tyr.selectorLabels" . | nindent 6 }}
  policyTypes: [Ingress]                # providers may be anywhere, so egress is open
  ingress:
    - ports: [{port: http}]
      {{- with .Values.networkPolicy.clients }}
      from: {{- toYaml . | nindent 8 }}
      {{- end }}
    {{- /* Probes need no rule, because Kubernetes always lets a machine reach its own pods. */}}
    {{- with .Values.networkPolicy.monitoring }}
    - ports: [{port: health}]
      from: {{- toYaml . | nindent 8 }}
    {{- end }}
    {{- if .Values.tyr.cluster.enabled }}
    - ports:
        - {port: {{ .Values.tyr.cluster.gossip.port }}}
        - {port: {{ .Values.tyr.cluster.gossip.port }}, protocol: UDP}
        - {port: {{ .Values.tyr.cluster.grpc.port }}}
      from:
        - podSelector:
            matchLabels: {{- include "tyr.selectorLabels" . | nindent 14 }}
        {{- with .Values.networkPolicy.nodes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    {{- end }}
    {{- range $name, $port := include "tyr.optionalPorts" . | fromYaml }}
    - ports: [{port: {{ $name }}}]
      {{- with $port.peers }}
      from: {{- toYaml . | nindent 8 }}
      {{- end }}
    {{- end }}
{{- end }}
