{{- /* At most 52 characters: Kubernetes adds a hash to the name of a StatefulSet and needs the result as a label. */ -}}
{{- define "tyr.fullname" -}}
{{- $name := .Release.Name -}}
{{- if not (contains "tyr" $name) }}{{ $name = printf "%s-tyr" $name }}{{ end -}}
{{- .Values.fullnameOverride | default $name | trunc 52 | trimSuffix "-" -}}
{{- end -}}

{{- /*
The name of the StatefulSet or Deployment. A node is named after its pod, and the pods of a StatefulSet have the same
names in every Kubernetes cluster, so a new one gets the region into its name.

Another name would replace all pods at once and leave their volumes behind. So an installed StatefulSet keeps its name,
and so does one whose volumes remain. Where `lookup` sees nothing, as in Argo CD, every release may be an installed one.
*/ -}}
{{- define "tyr.workloadName" -}}
{{- $name := include "tyr.fullname" . -}}
{{- if eq .Values.kind "StatefulSet" -}}
  {{- $region := include "tyr.config" . | fromYaml | dig "cluster" "region" "" | toString -}}
  {{- with .Values.statefulSetName | default (include "tyr.installedStatefulSet" .) -}}
    {{- $name = . -}}
  {{- else -}}
    {{- /* A server answers with a list even if it has no items, so this is empty only without a server. */ -}}
    {{- $isVisible := lookup "apps/v1" "StatefulSet" .Release.Namespace "" -}}
    {{- if and .Values.tyr.cluster.enabled $region $isVisible (not (lookup "v1" "PersistentVolumeClaim" .Release.Namespace (printf "data-%s-0" $name))) -}}
      {{- $whole := printf "%s-%s" $name $region -}}
      {{- $name = regexReplaceAll "[^a-z0-9]+" (lower $whole) "-" | trimSuffix "-" -}}
      {{- /* The hash keeps regions apart that differ only in what a name cannot hold. */ -}}
      {{- if or (ne $name $whole) (gt (len $name) 52) -}}
        {{- $name = printf "%s-%s" (trunc 43 $name | trimSuffix "-") (sha256sum $whole | trunc 8) -}}
      {{- end -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- $name -}}
{{- end -}}

{{- /* The name of the StatefulSet that this release already has; empty if there is none, or `lookup` sees nothing. */ -}}
{{- define "tyr.installedStatefulSet" -}}
{{- $name := "" -}}
{{- range get (lookup "apps/v1" "StatefulSet" .Release.Namespace "") "items" | default list -}}
  {{- if and (eq (get .spec "serviceName") (printf "%s-headless" (include "tyr.fullname" $))) (eq (dig "labels" "app.kubernetes.io/instance" "" .metadata) $.Release.Name) -}}
    {{- $name = .metadata.name -}}
  {{- end -}}
{{- end -}}
{{- $name -}}
{{- end -}}

{{- /*
The ports for sites and for administrators that are switched on, by their names, with their values.

`helm upgrade --reuse-values` ignores the defaults of a newer chart, so these sections may be missing or incomplete.
*/ -}}
{{- define "tyr.optionalPorts" -}}
{{- $ports := dict -}}
{{- if (.Values.hub).enabled -}}
  {{- $_ := set $ports "hub" (dict "port" 10103 "switch" "hub.enabled" "listenField" "hub.listen" "tlsField" "hub.tls" "peers" .Values.networkPolicy.sites) -}}
{{- end -}}
{{- if ((.Values.admin).service).enabled -}}
  {{- $_ := set $ports "admin" (dict "port" 9090 "switch" "admin.service.enabled" "listenField" "server.admin_listen" "tlsField" "server.admin_tls" "peers" .Values.networkPolicy.admins) -}}
{{- end -}}
{{- range $name, $port := $ports -}}
  {{- $defaults := dict "service" (dict "type" "ClusterIP" "port" $port.port "externalTrafficPolicy" "Local") "tls" dict -}}
  {{- $_ := mergeOverwrite $port $defaults (deepCopy (get $.Values $name)) -}}
{{- end -}}
{{- toYaml $ports -}}
{{- end -}}

{{- /* Takes a map and a path such as "hub.tls". It is empty unless that field is set. */ -}}
{{- define "tyr.isSet" -}}
{{- $found := first . -}}
{{- range splitList "." (last .) -}}
  {{- if kindIs "map" $found }}{{ $found = get $found . }}{{ end -}}
{{- end -}}
{{- if ne (toString $found) "" }}true{{ end -}}
{{- end -}}

{{- define "tyr.selectorLabels" -}}
app.kubernetes.io/name: tyr
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end -}}

{{- define "tyr.labels" -}}
{{- mergeOverwrite (deepCopy .Values.commonLabels) (include "tyr.ownLabels" . | fromYaml) | toYaml -}}
{{- end -}}

{{- define "tyr.ownLabels" -}}
{{ include "tyr.selectorLabels" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ .Chart.Name }}-{{ .Chart.Version | replace "+" "_" }}
{{- end -}}

{{- define "tyr.serviceAccountName" -}}
{{- .Values.serviceAccount.name | default (ternary (include "tyr.fullname" .) "default" .Values.serviceAccount.create) -}}
{{- end -}}

{{- define "tyr.minReplicas" -}}
{{- ternary .Values.autoscaling.minReplicas .Values.replicaCount .Values.autoscaling.enabled -}}
{{- end -}}

{{- /* How nodes find each other; empty if they do not search. */ -}}
{{- define "tyr.discovery" -}}
{{- with .Values.tyr.cluster -}}
{{- if and .enabled (eq .type "mesh") .discovery.enabled }}{{ .discovery.type | default "kubernetes" }}{{ end -}}
{{- end -}}
{{- end -}}

{{- /* The Secrets that the chart mounts as files, so that a changed one takes effect without a restart. */ -}}
{{- define "tyr.secrets" -}}
{{- $cluster := .Values.tyr.cluster -}}
{{- with .Values.tyr.encryptionKeySecret }}{{ if .name }}
encryption-key: {name: {{ .name }}, key: {{ .key }}}
{{- end }}{{ end }}
{{- with .Values.postgresql.external }}{{ if and .existingSecret (eq $.Values.storage.mode "postgres") }}
postgres-password: {name: {{ .existingSecret }}, key: {{ .passwordKey }}}
{{- end }}{{ end }}
{{- if and $cluster.enabled $cluster.existingSecret }}
cluster-secret: {name: {{ $cluster.existingSecret }}, key: {{ $cluster.secretKey }}}
{{- end }}
{{- if and $cluster.enabled (eq $cluster.type "broker") $cluster.broker.existingSecret }}
broker-token: {name: {{ $cluster.broker.existingSecret }}, key: {{ $cluster.broker.authTokenKey }}}
{{- end }}
{{- range $name, $port := include "tyr.optionalPorts" . | fromYaml }}{{ with $port.tls.existingSecret }}
{{ $name }}-tls-cert: {name: {{ . }}, key: tls.crt}
{{ $name }}-tls-key: {name: {{ . }}, key: tls.key}
{{- end }}{{ end }}
{{- end -}}

{{- /*
spec.replicas of the nodes; empty if it is left to the autoscaler.

Kubernetes scales to one pod when the last manager of the field removes it. So after a switch to autoscaling, the field
keeps its current value until server-side apply has passed it to the autoscaler.
*/ -}}
{{- define "tyr.replicas" -}}
{{- if not .Values.autoscaling.enabled -}}
  {{- .Values.replicaCount -}}
{{- else -}}
  {{- with lookup "apps/v1" .Values.kind .Release.Namespace (include "tyr.workloadName" .) -}}
    {{- $applied := false -}}
    {{- $scaled := false -}}
    {{- range .metadata.managedFields -}}
      {{- $applied = or $applied (and (hasPrefix "helm" .manager) (eq .operation "Apply")) -}}
      {{- $scaled = or $scaled (eq (get . "subresource") "scale") -}}
    {{- end -}}
    {{- $omitted := dig "annotations" "tyr/replicas" "" .metadata -}}
    {{- if not (or $omitted (and $applied $scaled)) }}{{ .spec.replicas }}{{ end -}}
  {{- end -}}
{{- end -}}
{{- end -}}
