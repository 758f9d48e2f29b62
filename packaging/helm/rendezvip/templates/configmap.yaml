{{- if .Values.daemonSet }}
apiVersion: v1
kind: ConfigMap
metadata: {{- include "rendezvip.metadata" . | nindent 2 }}
data:
  node.yaml: {{ include "rendezvip.config" . | toJson }}
  {{- with .Values.manifests }}
  manifests.yaml: {{ toJson . }}
  {{- end }}
{{- end }}
