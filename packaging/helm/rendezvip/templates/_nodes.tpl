{{/* The names of the Node documents in a text, sorted and separated by commas. */}}
{{- define "rendezvip.declaredIn" -}}
{{- $declared := list }}
{{- range regexSplit "(?m)^---" . -1 }}
  {{- $document := fromYaml . }}
  {{- if eq (toString $document.kind) "Node" }}
    {{- $declared = append $declared (toString ($document.metadata).name) }}
  {{- end }}
{{- end }}
{{- sortAlpha $declared | join "," }}
{{- end }}

{{/*
A line for each set of nodes that this release has declared. New nodes form no cluster while an
earlier set has a majority without them. The line for `founded` names no real node, so it always has.
*/}}
{{- define "rendezvip.earlierNodes" -}}
{{- $live := (lookup "v1" "ConfigMap" .Release.Namespace .Release.Name).data | default dict }}
{{- $lines := get $live "earlier-nodes" | splitList "\n" }}
{{- range list (get $live "manifests.yaml") (include "rendezvip.manifests" .) }}
  {{- $lines = append $lines (include "rendezvip.declaredIn" .) }}
{{- end }}
{{- if .Values.founded }}
  {{- $lines = append $lines "(unknown)" }}
{{- end }}
{{- compact $lines | uniq | join "\n" }}
{{- end }}

{{/* The labels that a Node needs for a pod, as JSON. */}}
{{- define "rendezvip.nodeSelector" -}}
{{- merge (dict "kubernetes.io/os" "linux") (.Values.nodeSelector | default dict) | toJson }}
{{- end }}

{{/* An affinity for the Nodes with these names. */}}
{{- define "rendezvip.affinity" -}}
nodeAffinity:
  requiredDuringSchedulingIgnoredDuringExecution:
    nodeSelectorTerms:
      {{- range sortAlpha . }}
      - matchFields: [{key: metadata.name, operator: In, values: [{{ quote . }}]}]
      {{- end }}
{{- end }}

{{/*
The names of the Nodes that get a pod (`selected`) and of those that are `ready`, as JSON. Both are
empty with `helm template` and Argo CD, which do not read the cluster.
*/}}
{{- define "rendezvip.liveNodes" -}}
{{- $selected := list }}
{{- $ready := list }}
{{- range $node := (lookup "v1" "Node" "" "").items }}
  {{- $name := $node.metadata.name }}
  {{- $labels := $node.metadata.labels | default dict }}
  {{- $matches := or (empty $.Values.nodes) (has $name $.Values.nodes) }}
  {{- range $key, $value := include "rendezvip.nodeSelector" $ | fromJson }}
    {{- $matches = and $matches (hasKey $labels $key) (eq (get $labels $key) $value) }}
  {{- end }}
  {{- if $matches }}
    {{- $selected = append $selected $name }}
  {{- end }}
  {{- range ($node.status).conditions }}
    {{- if and (eq .type "Ready") (eq .status "True") }}
      {{- $ready = append $ready $name }}
    {{- end }}
  {{- end }}
{{- end }}
{{- dict "selected" $selected "ready" $ready | toJson }}
{{- end }}
