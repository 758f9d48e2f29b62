{{- define "rendezvip.labels" -}}
app.kubernetes.io/name: rendezvip
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "rendezvip.metadata" -}}
name: {{ .Release.Name | quote }}
namespace: {{ .Release.Namespace | quote }}
labels: {{- include "rendezvip.labels" . | nindent 2 }}
{{- end }}

{{/* The node configuration, which is the same for all pods. */}}
{{- define "rendezvip.config" -}}
{{- $hasManifests := not (empty (include "rendezvip.manifests" .)) }}
{{- if and (ne $hasManifests (empty .Values.config.source)) (not .Values.uninstall) }}
  {{- fail "the nodes need exactly one source: set either config.source.git.url, or values such as addresses, pools or manifests" }}
{{- end }}
{{- if not .Values.uninstall }}
  {{- include "rendezvip.checkPlainValues" . }}
{{- end }}
{{- /* Helm reads `-0` as the number 0, and `killall 0 haproxy` would stop the service. */}}
{{- range $name, $check := .Values.config.checks }}
  {{- if and (kindIs "map" $check) (kindIs "slice" $check.exec) }}
    {{- range $check.exec }}
      {{- if not (kindIs "string" .) }}
        {{- fail (printf "put the numbers and booleans in config.checks.%s.exec in quotes, such as \"-0\"; Helm changes their spelling" $name) }}
      {{- end }}
    {{- end }}
  {{- end }}
{{- end }}
{{- $config := deepCopy .Values.config }}
{{- $_ := set $config "apiVersion" "rendezvip/v1" }}
{{- $_ = set $config "kind" "Agent" }}
{{- if not .Values.config.source }}
  {{- $_ = set $config "source" (dict "directory" "/srv/manifests") }}
{{- end }}
{{- toYaml $config }}
{{- end }}

{{- define "rendezvip.image" -}}
{{- .Values.image | default (print .Chart.Annotations.imageRepository ":" .Chart.AppVersion) | quote }}
{{- end }}

{{/* The fields that put a pod on each selected host. They never depend on the declared nodes. */}}
{{- define "rendezvip.hostPod" -}}
serviceAccountName: {{ .Release.Name | quote }}
priorityClassName: {{ .Values.priorityClassName | quote }}
hostNetwork: true
# The host's name servers, so that git works without the cluster's DNS.
dnsPolicy: Default
enableServiceLinks: false
{{- with .Values.podSecurityContext }}
securityContext: {{ toJson . }}
{{- end }}
imagePullSecrets: {{ toJson .Values.imagePullSecrets }}
tolerations: {{ toJson .Values.tolerations }}
nodeSelector: {{ include "rendezvip.nodeSelector" . }}
{{- with .Values.nodes }}
affinity: {{- include "rendezvip.affinity" . | nindent 2 }}
{{- end }}
{{- end }}

{{/* Defaults in values.yaml would be missing after an upgrade with `--reuse-values`. */}}
{{- define "rendezvip.defaultSecurityContext" -}}
allowPrivilegeEscalation: false
readOnlyRootFilesystem: true
seccompProfile: {type: RuntimeDefault}
capabilities:
  drop: [ALL]
  # For the fence, ARP and neighbour discovery, real-time priority, and locked memory.
  add: [NET_ADMIN, NET_RAW, SYS_NICE, IPC_LOCK]
{{- end }}

{{- define "rendezvip.securityContext" -}}
{{- $defaults := include "rendezvip.defaultSecurityContext" . | fromYaml }}
{{- mergeOverwrite $defaults (.Values.securityContext | default dict) | toJson }}
{{- end }}
