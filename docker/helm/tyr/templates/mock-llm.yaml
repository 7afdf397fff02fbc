{{- /* Two mock providers. The model "mock" prefers the first, and fails over to the second. */ -}}
{{- if .Values.mockLlm.enabled }}
{{- range $provider := list "mock-a" "mock-b" }}
{{- $name := printf "%s-%s" (include "tyr.fullname" $) $provider }}
{{- $app := printf "tyr-%s" $provider }}
{{- $selector := set (include "tyr.selectorLabels" $ | fromYaml) "app.kubernetes.io/name" $app | toJson }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  labels: {{- include "tyr.labels" $ | nindent 4 }}
spec:
  selector: {matchLabels: {{ $selector }}}
  template:
    metadata:
      labels: {{- include "tyr.podLabels" (list $ $app) | nindent 8 }}
    spec:
      automountServiceAccountToken: false
      {{- include "tyr.podSettings" $ | nindent 6 }}
      containers:
        - name: mock-llm
          {{- include "tyr.containerSettings" $ | nindent 10 }}
          command: [mock-llm]
          {{- with $.Values.mockLlm }}
          args:
            - --listen={{ ternary "[::]" "0.0.0.0" (contains ":" $.Values.tyr.host) }}:9001
            - --no-record
            - --ttft-ms={{ int .firstTokenMs }}
            - --tokens-per-second={{ int .tokensPerSecond }}
            - --tokens={{ int .tokens }}
            {{- if eq $provider "mock-a" }}
            - --error-rate={{ divf .errorPercent 100 }}
            - --error-status={{ .errorStatus }}
            {{- end }}
          resources: {{- toYaml .resources | nindent 12 }}
          {{- end }}
          ports: [{name: http, containerPort: 9001}]
          readinessProbe: {httpGet: {path: /, port: http}, periodSeconds: 2}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: {{- include "tyr.labels" $ | nindent 4 }}
spec:
  selector: {{ $selector }}
  ports: [{name: http, port: 9001}]
{{- if $.Values.networkPolicy.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}
  labels: {{- include "tyr.labels" $ | nindent 4 }}
spec:
  podSelector: {matchLabels: {{ $selector }}}
  ingress:
    - from: [{podSelector: {matchLabels: {{ include "tyr.selectorLabels" $ | fromYaml | toJson }}}}]
{{- end }}
{{- end }}
{{- end }}
