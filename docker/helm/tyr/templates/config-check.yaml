{{- /* Helm has validated all other values, so without tyr.config there is nothing to check. */ -}}
{{- if and .Values.configCheck.enabled .Values.tyr.config -}}
{{- $name := printf "%s-check" (include "tyr.fullname" .) -}}
{{- $account := include "tyr.serviceAccountName" . -}}
# A copy, because running nodes would load the new configuration before it is checked.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  labels: {{- include "tyr.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: pre-install,pre-upgrade
    helm.sh/hook-weight: "-1"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
data: {{- include "tyr.configFiles" . | nindent 2 }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}
  labels: {{- include "tyr.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: pre-install,pre-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 0
  ttlSecondsAfterFinished: 86400        # a failed job stays for its log
  template:
    metadata:
      labels: {{- include "tyr.podLabels" (list . "tyr-check") | nindent 8 }}
      {{- with .Values.configCheck.podAnnotations }}
      annotations: {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      restartPolicy: Never
      {{- /* The chart's service account does not exist before the first installation. */}}
      {{- if or (not .Values.serviceAccount.create) (lookup "v1" "ServiceAccount" .Release.Namespace $account) }}
      serviceAccountName: {{ $account }}
      {{- end }}
      automountServiceAccountToken: {{ eq (include "tyr.discovery" .) "kubernetes" }}
      {{- include "tyr.podSettings" . | nindent 6 }}
      {{- with .Values.affinity.nodeAffinity }}
      affinity: {nodeAffinity: {{ toJson . }}}
      {{- end }}
      {{- with .Values.initContainers }}
      initContainers: {{- toYaml . | nindent 8 }}
      {{- end }}
      containers:
        - name: check
          args: [check, --resolve, --conf, /etc/tyr]
          {{- include "tyr.nodeEnvironment" . | nindent 10 }}
      volumes:
        - {name: config, configMap: {name: {{ $name }}}}
        - {name: data, emptyDir: {}}
        {{- include "tyr.sharedVolumes" . | indent 8 }}
{{- end }}
