{{/* Not empty if the chart writes `nodesFrom`, because plain values name no nodes. */}}
{{- define "rendezvip.writesNodesFrom" -}}
{{- $hasNodes := or .Values.manifests .Values.declaredNodes }}
{{- if and (or .Values.addresses .Values.pools .Values.cluster) (not $hasNodes) }}yes{{ end }}
{{- end }}

{{/* The labels that a Node needs for a seat, as JSON. A Node without a pod cannot take one. */}}
{{- define "rendezvip.seatSelector" -}}
{{- $labels := include "rendezvip.nodeSelector" . | fromJson }}
{{- range $key, $value := .Values.seatSelector }}
  {{- $_ := set $labels $key $value }}
{{- end }}
{{- toJson $labels }}
{{- end }}

{{/* All manifests: the value `manifests`, and the documents for the plain values. */}}
{{- define "rendezvip.manifests" -}}
{{- $hasRoster := include "rendezvip.writesNodesFrom" . }}
{{- $cluster := dict "name" .Release.Name }}
{{- $partition := .Values.partition }}
{{- if $hasRoster }}
  {{- $labels := include "rendezvip.seatSelector" . | fromJson }}
  {{- $_ := set $cluster "nodesFrom" (dict "kubernetes" (dict "matchLabels" $labels)) }}
  {{- $_ = set $cluster "placement" "rendezvous" }}
  {{- $partition = $partition | default "available" }}
{{- end }}
{{- $pools := .Values.pools | default list }}
{{- with .Values.addresses }}
  {{- $pools = prepend $pools (dict "name" "default" "addresses" .) }}
{{- end }}

{{- .Values.manifests }}
{{- if or $hasRoster .Values.cluster (and .Values.declaredNodes (not .Values.manifests)) }}
  {{- $cluster = merge (deepCopy (.Values.cluster | default dict)) $cluster }}
  {{- include "rendezvip.document" (list "Cluster" $cluster) }}
{{- end }}
{{- range .Values.declaredNodes }}
  {{- include "rendezvip.document" (list "Node" .) }}
{{- end }}
{{- range $pools }}
  {{- $pool := deepCopy . }}
  {{- $_ := set $pool "services" (.services | default dict) }}
  {{- with .partition | default $partition }}
    {{- $_ = set $pool "partition" . }}
  {{- end }}
  {{- include "rendezvip.document" (list "VipPool" $pool) }}
{{- end }}
{{- end }}

{{/* Fails if a plain value would not have its effect. */}}
{{- define "rendezvip.checkPlainValues" -}}
{{- $hasRoster := include "rendezvip.writesNodesFrom" . }}
{{- if and $hasRoster .Values.nodes }}
  {{- fail "the value nodes needs declared nodes: remove it, and choose the Nodes by label with seatSelector or nodeSelector" }}
{{- end }}
{{- if and .Values.seatSelector (not $hasRoster) }}
  {{- fail "the value seatSelector has no effect with declaredNodes, manifests or git: remove it; your own Cluster takes matchLabels in nodesFrom" }}
{{- end }}
{{- if and .Values.partition (not (or .Values.addresses .Values.pools)) }}
  {{- fail "the value partition applies only to the values addresses and pools: remove it, and set the field in each VipPool" }}
{{- end }}
{{- end }}

{{/* One document, from its kind and a map with the fields of both `metadata` and `spec`. */}}
{{- define "rendezvip.document" }}
---
apiVersion: rendezvip/v1
kind: {{ first . }}
metadata: {{- pick (last .) "name" "labels" "annotations" | toYaml | nindent 2 }}
spec: {{- omit (last .) "name" "labels" "annotations" | toYaml | nindent 2 }}
{{- end }}
