{{- /* Settings that contradict each other. values.schema.json has the types. */ -}}
{{- define "tyr.validate" -}}
{{- $problems := list -}}
{{- $cluster := .Values.tyr.cluster -}}
{{- $config := include "tyr.config" . | fromYaml -}}
{{- $ports := include "tyr.optionalPorts" . | fromYaml -}}
{{- if and (eq .Values.storage.mode "postgres") (not .Values.postgresql.external.host) -}}
  {{- $problems = append $problems "postgresql.external.host: is required with storage.mode postgres" -}}
{{- end -}}
{{- if $cluster.enabled -}}
  {{- if ne .Values.storage.mode "postgres" -}}
    {{- $problems = append $problems "storage.mode: must be postgres with tyr.cluster.enabled" -}}
  {{- end -}}
  {{- if not (dig "cluster" "secret" "" $config) -}}
    {{- $problems = append $problems (printf "tyr.cluster.existingSecret: is required with tyr.cluster.enabled, unless tyr.encryptionKeySecret is set. Name a Secret with 32 or more random characters in its key %s" $cluster.secretKey) -}}
  {{- end -}}
  {{- $port := int $cluster.gossip.port -}}
  {{- if eq $port (int $cluster.grpc.port) -}}
    {{- $problems = append $problems "tyr.cluster.grpc.port: must differ from tyr.cluster.gossip.port" -}}
  {{- end -}}
  {{- if ne $port (int ($cluster.discovery.bindPort | default $port)) -}}
    {{- $problems = append $problems "tyr.cluster.discovery.bindPort: must be tyr.cluster.gossip.port, where the nodes listen" -}}
  {{- end -}}
  {{- $discovery := include "tyr.discovery" . -}}
  {{- $fields := dict "k8sNamespace" "kubernetes" "k8sLabelSelector" "kubernetes" "dnsNames" "dns" "consulAddress" "consul" "etcdEndpoints" "etcd" "udpBroadcastPort" "udp" "mdnsService" "mdns" -}}
  {{- range $field, $type := $fields -}}
    {{- $value := get $cluster.discovery $field -}}
    {{- if and $value $discovery (ne $type $discovery) -}}
      {{- $problems = append $problems (printf "tyr.cluster.discovery.%s: has no effect with type %s" $field $discovery) -}}
    {{- else if and (not $value) (eq $type $discovery) (has $type (list "etcd" "udp")) -}}
      {{- $problems = append $problems (printf "tyr.cluster.discovery.%s: is required with type %s" $field $discovery) -}}
    {{- end -}}
  {{- end -}}
  {{- /* A release that already runs with such a selector can still be upgraded, and gets a warning in the notes. */ -}}
  {{- with and .Release.IsInstall (include "tyr.selectorProblem" .) -}}
    {{- $problems = append $problems . -}}
  {{- end -}}
  {{- if and (dig "cluster" "node_id" "" $config) (gt (int (ternary .Values.autoscaling.maxReplicas .Values.replicaCount .Values.autoscaling.enabled)) 1) -}}
    {{- $problems = append $problems "tyr.config.cluster.node_id: would give all nodes one name. Remove it: nodes are named after their pods" -}}
  {{- end -}}
  {{- if eq $cluster.type "broker" -}}
    {{- range $field := list "address" "existingSecret" -}}
      {{- if not (get $cluster.broker $field) -}}
        {{- $problems = append $problems (printf "tyr.cluster.broker.%s: is required with tyr.cluster.type broker" $field) -}}
      {{- end -}}
    {{- end -}}
    {{- if $cluster.peers -}}
      {{- $problems = append $problems "tyr.cluster.peers: has no effect with tyr.cluster.type broker" -}}
    {{- end -}}
  {{- end -}}
{{- else -}}
  {{- if gt (int .Values.replicaCount) 1 -}}
    {{- $problems = append $problems "replicaCount: more than one node needs tyr.cluster.enabled, or each has limits of its own" -}}
  {{- end -}}
  {{- if eq .Values.kind "Deployment" -}}
    {{- $problems = append $problems "kind: a Deployment needs tyr.cluster.enabled, because its pods keep no data and overlap in an update" -}}
  {{- end -}}
  {{- if .Values.autoscaling.enabled -}}
    {{- $problems = append $problems "autoscaling.enabled: needs tyr.cluster.enabled" -}}
  {{- end -}}
  {{- if $ports.hub -}}
    {{- $problems = append $problems "hub.enabled: needs tyr.cluster.enabled, even for one node" -}}
  {{- end -}}
{{- end -}}
{{- with .Values.statefulSetName -}}
  {{- $installed := include "tyr.installedStatefulSet" $ -}}
  {{- if ne $.Values.kind "StatefulSet" -}}
    {{- $problems = append $problems "statefulSetName: has no effect with kind Deployment, whose pods have random names" -}}
  {{- else if and $installed (ne $installed .) -}}
    {{- $problems = append $problems (printf "statefulSetName: must stay %s, because another name replaces all pods at once and leaves their volumes behind" $installed) -}}
  {{- end -}}
{{- end -}}
{{- range $name, $port := $ports -}}
  {{- /* Behind such a service, a client from the internet can appear with a private address, which the node would accept. */ -}}
  {{- if and (ne $port.service.type "ClusterIP") (not $port.tls.offloaded) (not (include "tyr.isSet" (list $config $port.tlsField))) -}}
    {{- $problems = append $problems (printf "%s.tls.existingSecret: is required with %s.service.type %s, or tokens cross the network unencrypted. If the load balancer terminates TLS, set %s.tls.offloaded" $name $name $port.service.type $name) -}}
  {{- end -}}
  {{- range $protocol := list "gossip" "grpc" -}}
    {{- if and $cluster.enabled (eq (int (get $cluster $protocol).port) (int $port.port)) -}}
      {{- $problems = append $problems (printf "tyr.cluster.%s.port: must not be %v, which %s uses" $protocol $port.port $port.switch) -}}
    {{- end -}}
  {{- end -}}
  {{- if include "tyr.isSet" (list $.Values.tyr.config $port.listenField) -}}
    {{- $problems = append $problems (printf "tyr.config.%s: remove it, because %s sets it" $port.listenField $port.switch) -}}
  {{- end -}}
{{- end -}}
{{- if and $ports.admin .Values.networkPolicy.enabled (not .Values.networkPolicy.admins) -}}
  {{- $problems = append $problems "networkPolicy.admins: is required with admin.service.enabled. Name who may connect, such as [{namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: ingress}}}]" -}}
{{- end -}}
{{- if and .Values.autoscaling.enabled (gt (int .Values.autoscaling.minReplicas) (int .Values.autoscaling.maxReplicas)) -}}
  {{- $problems = append $problems "autoscaling.minReplicas: is greater than autoscaling.maxReplicas" -}}
{{- end -}}
{{- if and .Values.networkPolicy.enabled (not .Values.networkPolicy.monitoring) -}}
  {{- $scrapers := dict
    "serviceMonitor.enabled" .Values.serviceMonitor.enabled
    "prometheusRule.enabled" .Values.prometheusRule.enabled
    "the pod annotation prometheus.io/scrape" (eq (toString (get .Values.podAnnotations "prometheus.io/scrape")) "true") -}}
  {{- range $setting, $isOn := $scrapers -}}
    {{- if $isOn -}}
      {{- $problems = append $problems (printf "networkPolicy.monitoring: is required with %s, or Prometheus cannot reach the metrics. Name its namespace, such as [{namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: monitoring}}}]" $setting) -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- if lt (int (include "tyr.drainGraceSeconds" .)) 1 -}}
  {{- $problems = append $problems "terminationGracePeriodSeconds: must exceed shutdownDelaySeconds by more than 20" -}}
{{- end -}}
{{- /* Other objects depend on these fields, so the values have to know them. */ -}}
{{- $owned := dict
  "server.listen" "tyr.host"
  "server.health_listen" "tyr.host"
  "server.data_dir" "storage.persistence"
  "server.shutdown_delay" "shutdownDelaySeconds"
  "server.drain_grace" "terminationGracePeriodSeconds"
  "store.type" "storage.mode"
  "cluster.enabled" "tyr.cluster.enabled"
  "cluster.type" "tyr.cluster.type"
  "cluster.gossip.port" "tyr.cluster.gossip.port"
  "cluster.grpc.port" "tyr.cluster.grpc.port"
  "cluster.discovery.enabled" "tyr.cluster.discovery.enabled"
  "cluster.discovery.type" "tyr.cluster.discovery.type" -}}
{{- range $path, $value := $owned -}}
  {{- if include "tyr.isSet" (list $.Values.tyr.config $path) -}}
    {{- $problems = append $problems (printf "tyr.config.%s: set %s instead" $path $value) -}}
  {{- end -}}
{{- end -}}
{{- with $problems }}{{ fail (printf "\n%s" (join "\n" .)) }}{{ end -}}
{{- end -}}

{{- /* What is left for requests in flight. Requests that are cut and the last records take up to 20 s more. */ -}}
{{- define "tyr.drainGraceSeconds" -}}
{{- sub .Values.terminationGracePeriodSeconds (add .Values.shutdownDelaySeconds 20) -}}
{{- end -}}
