{{/* The metadata of a hook. The arguments are the root, the end of the name, and the weight. */}}
{{- define "rendezvip.hook" -}}
{{- $root := index . 0 -}}
name: {{ printf "%s-%s" ($root.Release.Name | trunc 30 | trimAll ".-") (index . 1) | quote }}
namespace: {{ $root.Release.Namespace | quote }}
labels: {{- include "rendezvip.labels" $root | nindent 2 }}
annotations:
  helm.sh/hook: pre-install,pre-upgrade
  helm.sh/hook-weight: {{ index . 2 | quote }}
  helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
  helm.sh/hook-output-log-policy: hook-failed
{{- end }}

{{/*
The pod of a check, which has no key and no permission. The arguments are the root, the name of the
ServiceAccount and the ConfigMap, and the command.
*/}}
{{- define "rendezvip.checkPod" -}}
{{- $root := index . 0 -}}
restartPolicy: Never
serviceAccountName: {{ index . 1 | quote }}
automountServiceAccountToken: false
# The pods' network may not work yet.
hostNetwork: true
dnsPolicy: Default
enableServiceLinks: false
imagePullSecrets: {{ toJson $root.Values.imagePullSecrets }}
containers:
  - name: check
    image: {{ include "rendezvip.image" $root }}
    command: {{ index . 2 | toJson }}
    resources: {{ toJson $root.Values.resources }}
    terminationMessagePolicy: FallbackToLogsOnError
    securityContext:
      runAsUser: 65534
      runAsNonRoot: true
      allowPrivilegeEscalation: false
      readOnlyRootFilesystem: true
      seccompProfile: {type: RuntimeDefault}
      capabilities: {drop: [ALL]}
    volumeMounts:
      - {name: new, mountPath: /srv/new, readOnly: true}
      - {name: live, mountPath: /srv/live, readOnly: true}
      - {name: tmp, mountPath: /tmp}
volumes:
  - {name: new, configMap: {name: {{ index . 1 | quote }}}}
  - {name: live, configMap: {name: {{ $root.Release.Name | quote }}, optional: true}}
  - {name: tmp, emptyDir: {}}
{{- end }}

{{/*
A line `ADDRESS NAMESPACE/NAME` for each address of a Service. Empty while another controller assigns
the addresses, and with `helm template` and Argo CD, which do not read the cluster.
*/}}
{{- define "rendezvip.addressesInUse" -}}
{{- if dig "kubernetes" "allocate" true .Values.config }}
  {{- $class := dig "kubernetes" "class" "" .Values.config }}
  {{- range $service := (lookup "v1" "Service" "" "").items }}
    {{- if eq (dig "spec" "loadBalancerClass" "" $service) $class }}
      {{- range dig "status" "loadBalancer" "ingress" (list) $service }}
        {{- with .ip }}
          {{- printf "%s %s/%s\n" . $service.metadata.namespace $service.metadata.name }}
        {{- end }}
      {{- end }}
    {{- end }}
  {{- end }}
{{- end }}
{{- end }}
