{{- /* At most 52 characters: Kubernetes adds a hash to the name of a StatefulSet and needs the result as a label. */ -}}
{{- define "tyr.fullname" -}}
{{- $name := .Release.Name -}}
{{- if not (contains "tyr" $name) }}{{ $name = printf "%s-tyr" $name }}{{ end -}}
{{- .Values.fullnameOverride | default $name | trunc 52 | trimSuffix "-" -}}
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
  {{- with lookup "apps/v1" .Values.kind .Release.Namespace (include "tyr.fullname" .) -}}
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
