{{- $allocates := dig "kubernetes" "allocate" true .Values.config -}}
{{- $hasRoster := include "rendezvip.nodesFromIn" (include "rendezvip.manifests" .) -}}
{{- /* After a return to declared nodes, the nodes still have to retire the roster. */ -}}
{{- $hadRoster := contains "(roster)" (include "rendezvip.earlierNodes" .) -}}
{{- $mayHaveRoster := or .Values.founded (not (include "rendezvip.manifests" .)) -}}
{{- $needsRoster := or .Values.rosterAccess $hasRoster $hadRoster (and $allocates $mayHaveRoster) -}}
apiVersion: v1
kind: ServiceAccount
metadata: {{- include "rendezvip.metadata" . | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ .Release.Name | quote }}
  labels: {{- include "rendezvip.labels" . | nindent 4 }}
rules:
  - {apiGroups: [""], resources: [services], verbs: [get, list, watch]}
  - {apiGroups: [""], resources: [nodes], verbs: [list, watch]}
  - {apiGroups: [discovery.k8s.io], resources: [endpointslices], verbs: [list, watch]}
  - {apiGroups: [""], resources: [events], verbs: [create]}
  {{- if $allocates }}
  - {apiGroups: [""], resources: [services/status], verbs: [patch]}
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ .Release.Name | quote }}
  labels: {{- include "rendezvip.labels" . | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ .Release.Name | quote }}}
subjects:
  - kind: ServiceAccount
    name: {{ .Release.Name | quote }}
    namespace: {{ .Release.Namespace | quote }}
{{- if or $allocates $needsRoster }}
---
# The ledger of assigned addresses, and the roster. Kubernetes cannot limit `create` to one name.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {{- include "rendezvip.metadata" . | nindent 2 }}
rules:
  - {apiGroups: [""], resources: [configmaps], verbs: [create]}
  {{- if $allocates }}
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [rendezvip-addresses]
    verbs: [get, update]
  {{- end }}
  {{- if $needsRoster }}
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [rendezvip-nodes]
    verbs: [list, watch, update]
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {{- include "rendezvip.metadata" . | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ .Release.Name | quote }}}
subjects:
  - kind: ServiceAccount
    name: {{ .Release.Name | quote }}
    namespace: {{ .Release.Namespace | quote }}
{{- end }}
