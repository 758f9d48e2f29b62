{{/* All manifests: the value `manifests`, and the documents for the plain values. */}}
{{- define "rendezvip.manifests" -}}
{{- .Values.manifests }}
{{- if or .Values.cluster (and .Values.declaredNodes (not .Values.manifests)) }}
  {{- $cluster := merge (deepCopy (.Values.cluster | default dict)) (dict "name" .Release.Name) }}
  {{- include "rendezvip.document" (list "Cluster" $cluster) }}
{{- end }}
{{- range .Values.declaredNodes }}
  {{- include "rendezvip.document" (list "Node" .) }}
{{- end }}
{{- range .Values.pools }}
  {{- $pool := deepCopy . }}
  {{- $_ := set $pool "services" (.services | default dict) }}
  {{- include "rendezvip.document" (list "VipPool" $pool) }}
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
