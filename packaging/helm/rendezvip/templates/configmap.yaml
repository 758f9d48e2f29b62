{{- if .Values.daemonSet }}
apiVersion: v1
kind: ConfigMap
metadata: {{- include "rendezvip.metadata" . | nindent 2 }}
data:
  node.yaml: {{ include "rendezvip.config" . | toJson }}
  {{- with include "rendezvip.manifests" . }}
  manifests.yaml: {{ toJson . }}
  earlier-nodes: {{ include "rendezvip.earlierNodes" $ | toJson }}
  {{- end }}
{{- end }}
