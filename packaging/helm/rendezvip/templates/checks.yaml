{{- /* Jobs that fail an installation or an upgrade before it changes anything. */ -}}
{{- if and .Values.daemonSet (not .Values.uninstall) (dig "enabled" true (.Values.checks | default dict)) }}
{{- $manifests := include "rendezvip.manifests" . }}
{{- $nodes := include "rendezvip.liveNodes" . | fromJson }}
{{- $shared := include "rendezvip.hook" (list . "check" 0) | fromYaml }}

{{- /* Idle pods are ready, so nothing else would show that all of them are idle. */}}
{{- $declared := include "rendezvip.declaredIn" $manifests }}
{{- $hasDeclaredPod := false }}
{{- $hosts := list }}
{{- range $nodes.selected }}
  {{- $hasDeclaredPod = or $hasDeclaredPod (has . (splitList "," $declared)) }}
  {{- if has . $nodes.ready }}
    {{- $hosts = append $hosts . }}
  {{- end }}
{{- end }}
{{- if and $declared $nodes.ready (not $hasDeclaredPod) }}
  {{- fail (printf "no declared node (%s) would get a pod: declare the nodes under their Kubernetes names, and check the values nodes and nodeSelector" $declared) }}
{{- end }}
{{- if and (include "rendezvip.nodesFromIn" $manifests) $nodes.ready (not $nodes.candidates) }}
  {{- fail "no Node would get both a pod and a seat: compare the values seatSelector and nodeSelector, or nodesFrom in your Cluster, with `kubectl get nodes --show-labels`" }}
{{- end }}

{{- /* The readiness probe of each working pod that this release would delete for good. */}}
{{- $leaving := dict }}
{{- range $pod := (lookup "v1" "Pod" .Release.Namespace "").items }}
  {{- $owner := $pod.metadata.ownerReferences | default (list dict) | first }}
  {{- $isOurs := and (eq (get $owner "kind") "DaemonSet") (eq (get $owner "name") $.Release.Name) }}
  {{- $node := get $pod.spec "nodeName" }}
  {{- $probe := ((first $pod.spec.containers).readinessProbe).httpGet }}
  {{- if and $isOurs $probe (has $node $nodes.ready) (not (has $node $nodes.selected)) }}
    {{- range $pod.status.conditions }}
      {{- if and (eq .type "Ready") (eq .status "True") (not $pod.metadata.deletionTimestamp) }}
        {{- $_ := set $leaving $node $probe }}
      {{- end }}
    {{- end }}
  {{- end }}
{{- end }}

{{- if or $manifests $leaving }}
apiVersion: v1
kind: ServiceAccount
metadata: {{ toJson $shared }}
---
apiVersion: v1
kind: ConfigMap
metadata: {{ toJson $shared }}
data:
  manifests.yaml: {{ toJson $manifests }}
  earlier-nodes: {{ include "rendezvip.earlierNodes" . | toJson }}
  addresses-in-use: {{ include "rendezvip.addressesInUse" . | toJson }}
  {{- if not (or .Values.manifests (and .Values.partition (.Values.cluster).placement)) }}
  uses-defaults: ""
  {{- end }}
  {{- (.Files.Glob "checks/*").AsConfig | nindent 2 }}
{{- end }}

{{- if $manifests }}
---
apiVersion: batch/v1
kind: Job
metadata: {{- include "rendezvip.hook" (list . "check-manifests" 1) | nindent 2 }}
spec:
  backoffLimit: 0
  # A pod that cannot start fails the Job before Helm's default timeout.
  activeDeadlineSeconds: 270
  ttlSecondsAfterFinished: 86400
  template:
    spec:
      {{- include "rendezvip.checkPod" (list . $shared.name (list "sh" "/srv/new/manifests.sh")) | nindent 6 }}
      {{- if $hosts }}
      affinity: {{- include "rendezvip.affinity" $hosts | nindent 8 }}
      tolerations: {{ toJson .Values.tolerations }}
      {{- else }}
      nodeSelector: {kubernetes.io/os: linux}
      # With all taints tolerated, the scheduler could choose a dead Node.
      tolerations:
        - {key: node-role.kubernetes.io/control-plane, operator: Exists}
        - {key: CriticalAddonsOnly, operator: Exists}
        - {key: node.kubernetes.io/not-ready, operator: Exists}
        {{- range .Values.tolerations }}
        {{- if and .key (ne (toString .key) "node.kubernetes.io/unreachable") }}
        - {{ toJson . }}
        {{- end }}
        {{- end }}
      {{- end }}
{{- end }}

{{- range $node, $probe := $leaving }}
{{- $command := list "python3" "/srv/new/idle.py" $node ($probe.host | default "127.0.0.1") (toString $probe.port) }}
---
apiVersion: batch/v1
kind: Job
metadata: {{- include "rendezvip.hook" (list $ (print "check-idle-" (sha256sum $node | trunc 8)) 2) | nindent 2 }}
spec:
  backoffLimit: 0
  # A pod that cannot start fails the Job before Helm's default timeout.
  activeDeadlineSeconds: 270
  ttlSecondsAfterFinished: 86400
  template:
    spec:
      {{- include "rendezvip.checkPod" (list $ $shared.name $command) | nindent 6 }}
      nodeName: {{ quote $node }}
      tolerations: [{operator: Exists}]
{{- end }}
{{- end }}
