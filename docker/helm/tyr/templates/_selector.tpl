{{- /* What is wrong with the label selector of discovery; empty if it matches the nodes of this release. */ -}}
{{- define "tyr.selectorProblem" -}}
{{- $selector := include "tyr.config" . | fromYaml | dig "cluster" "discovery" "k8s_label_selector" "" | toString -}}
{{- if eq (include "tyr.discovery" .) "kubernetes" -}}
  {{- $labels := include "tyr.podLabels" (list . "tyr") | fromYaml -}}
  {{- $matches := true -}}
  {{- /* A comma ends a term, unless it is within the parentheses of a set. */ -}}
  {{- range regexFindAll `(\([^)]*\)|[^,])+` $selector -1 -}}
    {{- if not (include "tyr.termMatches" (list (trim .) $labels)) }}{{ $matches = false }}{{ end -}}
  {{- end -}}
  {{- if not $matches -}}
    {{- $path := ternary "tyr.cluster.discovery.k8sLabelSelector" "tyr.config.cluster.discovery.k8s_label_selector" (eq $selector .Values.tyr.cluster.discovery.k8sLabelSelector) -}}
    {{- printf "%s: the selector %q matches no pod of this release. Remove this value, or select among their labels: %s" $path $selector (toJson $labels) -}}
  {{- end -}}
{{- end -}}
{{- end -}}

{{- /* Takes one term of a label selector and the labels of a pod. It is empty if the term is malformed or does not match. */ -}}
{{- define "tyr.termMatches" -}}
{{- $term := first . -}}
{{- $labels := last . -}}
{{- $key := regexFind `[\w./-]+` $term -}}
{{- $rest := trimPrefix $key $term | trim -}}
{{- $has := hasKey $labels $key -}}
{{- $value := get $labels $key -}}
{{- $matches := false -}}
{{- if has $key (list "statefulset.kubernetes.io/pod-name" "apps.kubernetes.io/pod-index" "controller-revision-hash" "pod-template-hash") -}}
  {{- /* Kubernetes adds these labels later, so the chart cannot judge them. */ -}}
  {{- $matches = true -}}
{{- else if regexMatch `^!\s*[\w./-]+$` $term -}}
  {{- $matches = not $has -}}
{{- else if not $rest -}}
  {{- $matches = $has -}}
{{- else if regexMatch `^((==?|!=)\s*[\w.-]*|(in|notin)\s*\([\w\s.,-]*\))$` $rest -}}
  {{- $listed := regexReplaceAll `^(==?|!=|in|notin)|[\s()]` $rest "" | splitList "," -}}
  {{- $matches = ne (and $has (has $value $listed)) (regexMatch `^(!=|notin)` $rest) -}}
{{- else if and (regexMatch `^[<>]\s*\d+$` $rest) (regexMatch `^\d+$` $value) -}}
  {{- $bound := regexFind `\d+` $rest | atoi -}}
  {{- $matches = ternary (gt (atoi $value) $bound) (lt (atoi $value) $bound) (hasPrefix ">" $rest) -}}
{{- end -}}
{{- if $matches }}true{{ end -}}
{{- end -}}
