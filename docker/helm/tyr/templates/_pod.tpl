{{- /* What all pods of the chart have in common. */ -}}
{{- define "tyr.podSettings" -}}
securityContext: {{- toYaml .Values.podSecurityContext | nindent 2 }}
{{- range $field, $value := pick .Values "imagePullSecrets" "nodeSelector" "tolerations" "priorityClassName" }}
{{- if $value }}
{{ dict $field $value | toYaml }}
{{- end }}
{{- end }}
{{- end -}}

{{- /* Takes the root and the pod's app.kubernetes.io/name. Only nodes have the name "tyr". */ -}}
{{- define "tyr.podLabels" -}}
{{- $root := first . -}}
{{- $own := set (include "tyr.selectorLabels" $root | fromYaml) "app.kubernetes.io/name" (last .) -}}
{{- mergeOverwrite (deepCopy $root.Values.commonLabels) $root.Values.podLabels $own | toYaml -}}
{{- end -}}

{{- /* What all containers of the chart have in common. */ -}}
{{- define "tyr.containerSettings" -}}
{{- with .Values.image -}}
image: "{{ .repository }}:{{ .tag | default $.Chart.AppVersion }}{{ with .digest }}@{{ . }}{{ end }}"
imagePullPolicy: {{ .pullPolicy }}
{{- end }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
  seccompProfile: {type: RuntimeDefault}
{{- end -}}

{{- /* The check of the configuration must see the same variables and files as a node. */ -}}
{{- define "tyr.nodeEnvironment" -}}
{{ include "tyr.containerSettings" . }}
workingDir: /var/lib/tyr
{{- with .Values.env }}
env: {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.envFrom }}
envFrom: {{- toYaml . | nindent 2 }}
{{- end }}
resources: {{- toYaml .Values.resources | nindent 2 }}
volumeMounts:
  - {name: config, mountPath: /etc/tyr, readOnly: true}
  - {name: data, mountPath: /var/lib/tyr}
  {{- if include "tyr.secrets" . | fromYaml }}
  - {name: secrets, mountPath: /run/secrets/tyr, readOnly: true}
  {{- end }}
  {{- with .Values.volumeMounts }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
{{- end -}}

{{- /* The volumes other than "config" and "data". */ -}}
{{- define "tyr.sharedVolumes" -}}
{{- with include "tyr.secrets" . | fromYaml }}
- name: secrets
  projected:
    sources:
      {{- range $file, $secret := . }}
      - secret: {name: {{ $secret.name }}, items: [{key: {{ $secret.key }}, path: {{ $file }}}]}
      {{- end }}
{{- end }}
{{- with .Values.volumes }}
{{ toYaml . }}
{{- end }}
{{- end -}}
