{{- $name := include "tyr.fullname" . -}}
{{- $replicas := include "tyr.replicas" . -}}
{{- $isStateful := eq .Values.kind "StatefulSet" -}}
apiVersion: apps/v1
kind: {{ .Values.kind }}
metadata:
  name: {{ include "tyr.workloadName" . }}
  labels: {{- include "tyr.labels" . | nindent 4 }}
  {{- if not $replicas }}
  annotations: {tyr/replicas: autoscaler}
  {{- end }}
spec:
  {{- with $replicas }}
  replicas: {{ . }}
  {{- end }}
  {{- with .Values.minReadySeconds }}
  minReadySeconds: {{ . }}
  {{- end }}
  {{- if $isStateful }}
  serviceName: {{ $name }}-headless
  # After an outage of everything, a node may need the others before it is ready. Updates are still one by one.
  podManagementPolicy: Parallel
  {{- with .Values.updateStrategy }}
  updateStrategy: {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- else }}
  strategy: {{ .Values.updateStrategy | default (dict "rollingUpdate" (dict "maxSurge" 1 "maxUnavailable" 0)) | toJson }}
  {{- end }}
  selector:
    matchLabels:
      {{- include "tyr.selectorLabels" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "tyr.podLabels" (list . "tyr") | nindent 8 }}
      annotations:
        # Restarts the pods when a section changes that a node reads at its start. It reloads the others by itself.
        checksum/config: {{ include "tyr.startupConfig" . | sha256sum }}
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      serviceAccountName: {{ include "tyr.serviceAccountName" . }}
      automountServiceAccountToken: {{ eq (include "tyr.discovery" .) "kubernetes" }}
      {{- include "tyr.podSettings" . | nindent 6 }}
      # SIGTERM starts the drain: readiness fails, the node accepts requests for server.shutdown_delay more, and those in
      # flight have server.drain_grace to end. So there is no preStop hook.
      terminationGracePeriodSeconds: {{ .Values.terminationGracePeriodSeconds }}
      {{- with .Values.initContainers }}
      initContainers: {{- toYaml . | nindent 8 }}
      {{- end }}
      containers:
        - name: tyr
          args: [serve, --conf, /etc/tyr]
          {{- include "tyr.nodeEnvironment" . | nindent 10 }}
          ports:
            - {name: http, containerPort: 8080}
            - {name: health, containerPort: 9091}
            {{- if .Values.tyr.cluster.enabled }}
            - {name: gossip-tcp, containerPort: {{ .Values.tyr.cluster.gossip.port }}}
            - {name: gossip-udp, containerPort: {{ .Values.tyr.cluster.gossip.port }}, protocol: UDP}
            - {name: grpc, containerPort: {{ .Values.tyr.cluster.grpc.port }}}
            {{- end }}
            {{- range $portName, $port := include "tyr.optionalPorts" . | fromYaml }}
            - {name: {{ $portName }}, containerPort: {{ $port.port }}}
            {{- end }}
          # /livez does not depend on Postgres, on other nodes or on providers: no restart brings them back.
          startupProbe:                 # the first start of a new version may migrate the database
            httpGet: {path: /livez, port: health}
            periodSeconds: 2
            failureThreshold: 300
          livenessProbe:
            httpGet: {path: /livez, port: health}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: health}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 2
        {{- with .Values.extraContainers }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      volumes:
        - {name: config, configMap: {name: {{ $name }}}}
        {{- include "tyr.sharedVolumes" . | indent 8 }}
        {{- if not $isStateful }}
        - {name: data, emptyDir: {sizeLimit: {{ .Values.storage.persistence.size }}}}
        {{- end }}
      affinity:
        {{- with .Values.affinity }}
        {{- toYaml . | nindent 8 }}
        {{- else }}
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector: {matchLabels: {{ include "tyr.selectorLabels" . | fromYaml | toJson }}}
        {{- end }}
      topologySpreadConstraints:
        {{- with .Values.topologySpreadConstraints }}
        {{- toYaml . | nindent 8 }}
        {{- else }}
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector: {matchLabels: {{ include "tyr.selectorLabels" . | fromYaml | toJson }}}
        {{- end }}
  {{- if $isStateful }}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: {{ .Values.storage.persistence.size }}}}
        {{- with .Values.storage.persistence.storageClass }}
        storageClassName: {{ . }}
        {{- end }}
  {{- end }}
