{{- if and .Values.daemonSet .Values.uninstall }}
# This replaces the DaemonSet of the same name, so each pod starts after its host's daemon has stopped.
apiVersion: apps/v1
kind: DaemonSet
metadata: {{- include "rendezvip.metadata" . | nindent 2 }}
spec:
  selector:
    matchLabels: {{- include "rendezvip.labels" . | nindent 6 }}
  # A Node that is down must not hold up the others.
  updateStrategy:
    type: RollingUpdate
    rollingUpdate: {maxUnavailable: 100%}
  template:
    metadata:
      labels: {{- include "rendezvip.labels" . | nindent 8 }}
    spec:
      {{- include "rendezvip.hostPod" . | nindent 6 }}
      automountServiceAccountToken: false
      # `sleep` ignores SIGTERM as the first process of a container.
      terminationGracePeriodSeconds: 1
      initContainers:
        - name: purge
          image: {{ include "rendezvip.image" . }}
          command: [rendezvip, purge, --yes]
          terminationMessagePolicy: FallbackToLogsOnError
          securityContext: {{ include "rendezvip.securityContext" . }}
          volumeMounts:
            - {name: purge, mountPath: /etc/rendezvip, readOnly: true}
            - {name: state, mountPath: {{ .Values.config.stateDir | default "/var/lib/rendezvip" | quote }}}
      containers:
        - name: done
          image: {{ include "rendezvip.image" . }}
          command: [sleep, infinity]
          securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
      volumes:
        - name: purge
          configMap: {name: {{ .Release.Name | quote }}}
        - name: state
          hostPath: {path: {{ .Values.stateHostPath | quote }}, type: DirectoryOrCreate}
{{- if include "rendezvip.ownsRoster" . }}
---
# Deletes the roster, which would hold up the next installation. Helm replaces it with this hook, and
# then deletes the hook. So no pod needs the permission to delete a ConfigMap.
apiVersion: v1
kind: ConfigMap
metadata:
  name: rendezvip-nodes
  namespace: {{ .Release.Namespace | quote }}
  annotations:
    helm.sh/hook: post-delete
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
{{- end }}
{{- end }}
