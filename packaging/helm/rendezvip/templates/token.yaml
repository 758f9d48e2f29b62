{{- if not .Values.daemonSet }}
# Kubernetes fills in a token that is valid until this Secret is deleted.
apiVersion: v1
kind: Secret
type: kubernetes.io/service-account-token
metadata:
  name: {{ .Release.Name }}-token
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "rendezvip.labels" . | nindent 4 }}
  annotations:
    kubernetes.io/service-account.name: {{ .Release.Name | quote }}
{{- end }}
