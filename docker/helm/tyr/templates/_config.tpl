{{- /* The files of /etc/tyr, which a node merges. */ -}}
{{- define "tyr.configFiles" -}}
tyr.yaml: |
  {{- include "tyr.config" . | nindent 2 }}
{{- if .Values.mockLlm.enabled }}
mock-llm.yaml: |
  providers:
    {{- range list "mock-a" "mock-b" }}
    - name: {{ . }}
      kind: openai
      base_url: http://{{ include "tyr.fullname" $ }}-{{ . }}:9001/v1
      allow_private_addresses: true
      keys: [{name: main, value: any-value-for-the-mock}]
    {{- end }}
  models:
    - {name: mock-model, provider: mock-a, price: {input: 0.1, output: 0.4}}
    - {name: mock-model, provider: mock-b, price: {input: 0.1, output: 0.4}}
    - {name: mock, choices: [mock-a/mock-model, mock-b/mock-model]}
{{- end }}
{{- end -}}

{{- /* The node's configuration. */ -}}
{{- define "tyr.config" -}}
{{- toYaml (mergeOverwrite (include "tyr.generatedConfig" . | fromYaml) (deepCopy .Values.tyr.config)) -}}
{{- end -}}

{{- /* The part of the configuration that a node reads only at its start. */ -}}
{{- define "tyr.startupConfig" -}}
{{- $config := include "tyr.config" . | fromYaml -}}
{{- $startup := pick $config "server" "store" "retention" "catalogue" "cluster" -}}
{{- with $config.hub }}{{ $_ := set $startup "hub" (pick . "listen" "tls") }}{{ end -}}
{{- toYaml $startup -}}
{{- end -}}

{{- define "tyr.generatedConfig" -}}
{{- $secrets := include "tyr.secrets" . | fromYaml -}}
{{- $ports := include "tyr.optionalPorts" . | fromYaml -}}
{{- $host := .Values.tyr.host -}}
{{- if contains ":" $host }}{{ $host = printf "[%s]" $host }}{{ end -}}
version: 1
revision: {{ .Release.Revision }}
server:
  listen: {{ printf "%s:8080" $host | quote }}
  health_listen: {{ printf "%s:9091" $host | quote }}
  data_dir: /var/lib/tyr
  shutdown_delay: {{ .Values.shutdownDelaySeconds }}s
  drain_grace: {{ include "tyr.drainGraceSeconds" . }}s
  {{- with $ports.admin }}
  admin_listen: {{ printf "%s:%v" $host .port | quote }}
  {{- if .tls.existingSecret }}
  admin_tls: {cert: file./run/secrets/tyr/admin-tls-cert, key: file./run/secrets/tyr/admin-tls-key}
  {{- end }}
  {{- end }}
{{- with $ports.hub }}
hub:
  listen: {{ printf "%s:%v" $host .port | quote }}
  {{- if .tls.existingSecret }}
  tls: {cert: file./run/secrets/tyr/hub-tls-cert, key: file./run/secrets/tyr/hub-tls-key}
  {{- end }}
{{- end }}
store:
  type: {{ .Values.storage.mode }}
  {{- if eq .Values.storage.mode "sqlite" }}
  path: /var/lib/tyr/tyr.db
  {{- else }}
  {{- with .Values.postgresql.external }}
  host: {{ .host | quote }}
  port: {{ .port }}
  user: {{ .user | quote }}
  database: {{ .database | quote }}
  tls: {mode: {{ .sslMode }}}
  {{- end }}
  {{- if hasKey $secrets "postgres-password" }}
  password: file./run/secrets/tyr/postgres-password
  {{- end }}
  {{- end }}
{{- if hasKey $secrets "encryption-key" }}
encryption:
  keys: [{id: k1, value: file./run/secrets/tyr/encryption-key}]
{{- end }}
{{- if .Values.tyr.cluster.enabled }}
cluster:
  {{- include "tyr.clusterConfig" . | fromYaml | include "tyr.withoutEmpty" | nindent 2 }}
{{- end }}
{{- end -}}

{{- /*
The reference to the cluster secret; empty if there is none. The chart never generates one, because it would change with
each render where `lookup` finds nothing, as in Argo CD.

The encryption key can stand in: nodes only derive keys from the secret and never send it, all of them have the
encryption key anyway, and brokers and sites need neither.
*/ -}}
{{- define "tyr.clusterSecret" -}}
{{- $secrets := include "tyr.secrets" . | fromYaml -}}
{{- if hasKey $secrets "cluster-secret" -}}
  file./run/secrets/tyr/cluster-secret
{{- else if hasKey $secrets "encryption-key" -}}
  file./run/secrets/tyr/encryption-key
{{- end -}}
{{- end -}}

{{- define "tyr.clusterConfig" -}}
{{- /* The name of the headless service has the addresses of all pods. */ -}}
{{- $pods := printf "%s-headless" (include "tyr.fullname" .) -}}
{{- with .Values.tyr.cluster -}}
enabled: true
type: {{ .type }}
region: {{ .region | quote }}
secret: {{ include "tyr.clusterSecret" $ | quote }}
gossip:
  bind: {{ $.Values.tyr.host | quote }}
  port: {{ .gossip.port }}
  config:
    timeout_seconds: {{ .gossip.config.timeoutSeconds }}
    failure_threshold: {{ .gossip.config.failureThreshold }}
grpc:
  port: {{ .grpc.port }}
  dial_timeout_seconds: {{ .grpc.dialTimeoutSeconds }}
{{- if eq .type "broker" }}
broker:
  address: {{ .broker.address | toJson }}
  tls: {{ .broker.tls }}
  listen_port: {{ .broker.listenPort }}
  auth_token: file./run/secrets/tyr/broker-token
{{- else }}
{{- $discovery := include "tyr.discovery" $ }}
{{- /* A search for other pods must not split the release into nodes that each grant the whole limit. */}}
{{- $mayMissPods := or (not $discovery) .discovery.k8sNamespace .discovery.k8sLabelSelector .discovery.dnsNames }}
peers: {{ .peers | default (ternary list (list (printf "%s:%v" $pods .gossip.port)) (not $mayMissPods)) | toJson }}
{{- if $discovery }}
{{- with .discovery }}
discovery:
  enabled: true
  type: {{ $discovery }}
  service_name: {{ .serviceName | quote }}
  bind_port: {{ $.Values.tyr.cluster.gossip.port }}
  dial_timeout: {{ .dialTimeout | quote }}
  allowed_address_space: {{ .allowedAddressSpace | toJson }}
  {{- if eq $discovery "kubernetes" }}
  k8s_namespace: {{ .k8sNamespace | default $.Release.Namespace }}
  k8s_label_selector: {{ .k8sLabelSelector | default (printf "app.kubernetes.io/name=tyr,app.kubernetes.io/instance=%s" $.Release.Name) | quote }}
  {{- end }}
  {{- if eq $discovery "dns" }}
  dns_names: {{ .dnsNames | default (list $pods) | toJson }}
  {{- end }}
  consul_address: {{ .consulAddress | quote }}
  etcd_endpoints: {{ .etcdEndpoints | toJson }}
  udp_broadcast_port: {{ .udpBroadcastPort }}
  mdns_service: {{ .mdnsService | quote }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- end -}}

{{- /* A map as YAML, without empty texts, lists and numbers: the node has defaults for them. */ -}}
{{- define "tyr.withoutEmpty" -}}
{{- range $name, $value := . }}
{{- if kindIs "map" $value }}
{{ $name }}:
  {{- include "tyr.withoutEmpty" $value | nindent 2 }}
{{- else if or $value (kindIs "bool" $value) }}
{{ $name }}: {{ toJson $value }}
{{- end }}
{{- end }}
{{- end -}}
