{{- if and .Values.daemonSet (not .Values.uninstall) }}
{{- $http := .Values.config.http | default "127.0.0.1:9747" }}
{{- $httpHost := regexReplaceAll ":[0-9]+$" $http "" | trimAll "[]" }}
{{- $httpPort := regexFind "[0-9]+$" $http }}
apiVersion: apps/v1
kind: DaemonSet
metadata: {{- include "rendezvip.metadata" . | nindent 2 }}
spec:
  selector:
    matchLabels: {{- include "rendezvip.labels" . | nindent 6 }}
  # Only one voter is away at a time. The next one stops after the 10 s of a default failback.
  updateStrategy:
    type: RollingUpdate
    rollingUpdate: {maxUnavailable: 1}
  minReadySeconds: 15
  template:
    metadata:
      labels: {{- include "rendezvip.labels" . | nindent 8 }}
      annotations:
        checksum/config: {{ include "rendezvip.config" . | sha256sum | quote }}
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      {{- include "rendezvip.hostPod" . | nindent 6 }}
      containers:
        - name: rendezvip
          image: {{ include "rendezvip.image" . }}
          command: [rendezvip, run]
          env:
            - name: NODE_NAME
              valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
            # The nodes note it on their roster, for the uninstall step.
            - {name: RENDEZVIP_HELM_RELEASE, value: {{ .Release.Name | quote }}}
            {{- with .Values.env }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          # Passes while the node belongs to a quorum or is idle, whatever the state of any Service.
          # Without strict pools, it keeps passing once the pod has reached its cluster. A selected
          # Node without a seat must reach one, so a closed port fails `helm --wait`.
          readinessProbe:
            httpGet:
              {{- if not (has $httpHost (list "0.0.0.0" "::")) }}
              host: {{ quote $httpHost }}
              {{- end }}
              port: {{ $httpPort }}
              path: /readyz?idle=ok
            periodSeconds: 5
          {{- if dig "enabled" true (.Values.livenessProbe | default dict) }}
          # Tests only the event loop. A restart cures no fault of git, a peer or the API server.
          livenessProbe:
            httpGet:
              {{- if not (has $httpHost (list "0.0.0.0" "::")) }}
              host: {{ quote $httpHost }}
              {{- end }}
              port: {{ $httpPort }}
              path: /healthz?check=event-loop
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          {{- end }}
          {{- if (.Values.podMonitor).enabled }}
          ports: [{name: metrics, containerPort: {{ $httpPort }}}]
          {{- end }}
          resources: {{ toJson .Values.resources }}
          terminationMessagePolicy: FallbackToLogsOnError
          securityContext: {{ include "rendezvip.securityContext" . }}
          volumeMounts:
            - {name: config, mountPath: /etc/rendezvip, readOnly: true}
            - {name: state, mountPath: {{ .Values.config.stateDir | default "/var/lib/rendezvip" | quote }}}
            - {name: tmp, mountPath: /tmp}
            {{- if not .Values.config.source }}
            - {name: manifests, mountPath: /srv/manifests, readOnly: true}
            {{- end }}
      volumes:
        - name: config
          projected:
            defaultMode: 0400
            sources:
              - secret: {name: {{ .Values.existingSecret | quote }}}
              - configMap:
                  name: {{ .Release.Name | quote }}
                  items: [{key: node.yaml, path: node.yaml}]
        - name: state
          hostPath: {path: {{ .Values.stateHostPath | quote }}, type: DirectoryOrCreate}
        - name: tmp
          emptyDir: {}
        {{- if not .Values.config.source }}
        - name: manifests
          configMap:
            name: {{ .Release.Name | quote }}
            # After `helm rollback` to an earlier chart, the second key is missing.
            optional: true
            items:
              - {key: manifests.yaml, path: manifests.yaml}
              - {key: earlier-nodes, path: earlier-nodes}
        {{- end }}
{{- end }}
