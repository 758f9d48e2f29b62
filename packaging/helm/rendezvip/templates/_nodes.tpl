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

{{/* `nodesFrom` of the Cluster in a text, as JSON. Empty with declared nodes. */}}
{{- define "rendezvip.nodesFromIn" -}}
{{- range regexSplit "(?m)^---" . -1 }}
  {{- $document := fromYaml . }}
  {{- if and (eq (toString $document.kind) "Cluster") (kindIs "map" $document.spec) }}
    {{- with $document.spec.nodesFrom }}{{ toJson . }}{{ end }}
  {{- end }}
{{- end }}
{{- end }}

{{/*
A line for each set of nodes that this release has declared. New nodes form no cluster while an
earlier set has a majority without them. The lines for `founded` and for a former roster name no
real node, so they always have. With `nodesFrom`, any line keeps new nodes from forming a cluster.
*/}}
{{- define "rendezvip.earlierNodes" -}}
{{- $live := (lookup "v1" "ConfigMap" .Release.Namespace .Release.Name).data | default dict }}
{{- $lines := get $live "earlier-nodes" | splitList "\n" }}
{{- range list (get $live "manifests.yaml") (include "rendezvip.manifests" .) }}
  {{- $lines = append $lines (include "rendezvip.declaredIn" .) }}
{{- end }}
{{- $hadRoster := include "rendezvip.nodesFromIn" (get $live "manifests.yaml") }}
{{- if and $hadRoster (include "rendezvip.declaredIn" (include "rendezvip.manifests" .)) }}
  {{- $lines = append $lines "(roster)" }}
{{- end }}
{{- if .Values.founded }}
  {{- $lines = append $lines "(unknown)" }}
{{- end }}
{{- compact $lines | uniq | join "\n" }}
{{- end }}

{{/*
Not empty if this release's pods wrote the namespace's roster. Values cannot tell that, so it is
empty with `helm template` and Argo CD, which do not read the cluster.
*/}}
{{- define "rendezvip.ownsRoster" -}}
{{- $roster := lookup "v1" "ConfigMap" .Release.Namespace "rendezvip-nodes" }}
{{- if eq (dig "metadata" "annotations" "rendezvip/release" "" $roster) .Release.Name }}yes{{ end }}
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
The names of the Nodes that get a pod (`selected`), of those among them that `nodesFrom` selects
(`candidates`), and of the Nodes that are `ready`, as JSON. All are empty with `helm template` and
Argo CD, which do not read the cluster.
*/}}
{{- define "rendezvip.liveNodes" -}}
{{- $selected := list }}
{{- $candidates := list }}
{{- $ready := list }}
{{- $nodesFrom := include "rendezvip.nodesFromIn" (include "rendezvip.manifests" .) | default "{}" | fromJson }}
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
  {{- range $key, $value := ($nodesFrom.kubernetes).matchLabels }}
    {{- $matches = and $matches (hasKey $labels $key) (eq (get $labels $key) (toString $value)) }}
  {{- end }}
  {{- if $matches }}
    {{- $candidates = append $candidates $name }}
  {{- end }}
  {{- range ($node.status).conditions }}
    {{- if and (eq .type "Ready") (eq .status "True") }}
      {{- $ready = append $ready $name }}
    {{- end }}
  {{- end }}
{{- end }}
{{- dict "selected" $selected "candidates" $candidates "ready" $ready | toJson }}
{{- end }}
