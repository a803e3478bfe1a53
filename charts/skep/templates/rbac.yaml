{{- /*
What the operator may do, and nothing else: docs/kubernetes/rbac.md says why of each line. With operator.scope: namespace these are
Roles in the namespaces that it looks after, and it can see nothing of the others.
*/ -}}
{{- define "skep.rules" -}}
# Our own resources: what is wished, and finalizers and annotations of it.
- apiGroups: [skep.dev]
  resources: [trackerclusters, torrentpolicies, trackerbackups]
  verbs: [get, list, watch, patch]
# What has been reached. No right on spec comes with it.
- apiGroups: [skep.dev]
  resources: [trackerclusters/status, torrentpolicies/status, trackerbackups/status]
  verbs: [update]
# The replicas' pods come from a StatefulSet; it is never deleted by us, it goes with its owner.
- apiGroups: [apps]
  resources: [statefulsets]
  verbs: [get, list, watch, create, patch]
- apiGroups: [""]
  resources: [configmaps, serviceaccounts]
  verbs: [get, list, watch, create, patch]
# Those of single replicas are turned to others, and deleted when they are wished for no more.
- apiGroups: [""]
  resources: [services]
  verbs: [get, list, watch, create, patch, delete]
# Network keys and certificates: made, renewed, and read to ask the replicas. By name alone: whoever may list Secrets reads all.
- apiGroups: [""]
  resources: [secrets]
  verbs: [create]
- apiGroups: [""]
  resources: [secrets]
  {{- with .Values.rbac.secretNames }}
  resourceNames:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  verbs: [get, patch]
# Pods are replaced one by one, in the order that Raft allows.
- apiGroups: [""]
  resources: [pods]
  verbs: [get, list, watch, delete]
- apiGroups: [""]
  resources: [pods/eviction]
  verbs: [create]
# Volumes: made for backups, grown, and deleted only after Raft has said that their member is gone.
- apiGroups: [""]
  resources: [persistentvolumeclaims]
  verbs: [get, list, watch, create, patch, delete]
# Which replicas clients reach.
- apiGroups: [discovery.k8s.io]
  resources: [endpointslices]
  verbs: [get, list, watch]
- apiGroups: [policy]
  resources: [poddisruptionbudgets]
  verbs: [get, list, watch, create, patch]
# Backup, restore, recovery.
- apiGroups: [batch]
  resources: [jobs, cronjobs]
  verbs: [get, list, watch, create, patch, delete]
- apiGroups: [events.k8s.io]
  resources: [events]
  verbs: [create, patch]
# Whether the namespace of a cluster lets its pods onto the nodes' network, which multicast needs.
- apiGroups: [""]
  resources: [namespaces]
  verbs: [get]
{{- end -}}
{{- if .Values.rbac.create }}
{{- $operator := include "skep.operator" . }}
{{- $account := include "skep.serviceAccount" . }}
{{- $labels := include "skep.labels" . }}
{{- $rules := include "skep.rules" . }}
{{- if eq .Values.operator.scope "cluster" }}
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  # Not of a namespace: two releases of one name must not take each other's.
  name: {{ .Release.Namespace }}-{{ $operator }}
  labels:
    {{- $labels | nindent 4 }}
rules:
  {{- $rules | nindent 2 }}
  # Whether there is a node for each replica, which multicast needs.
  - apiGroups: [""]
    resources: [nodes]
    verbs: [list]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ .Release.Namespace }}-{{ $operator }}
  labels:
    {{- $labels | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: {{ .Release.Namespace }}-{{ $operator }}
subjects:
  - kind: ServiceAccount
    name: {{ $account }}
    namespace: {{ .Release.Namespace }}
{{- else }}
{{- $release := .Release.Namespace }}
{{- range splitList "," (include "skep.namespaces" .) }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $operator }}
  namespace: {{ . }}
  labels:
    {{- $labels | nindent 4 }}
rules:
  {{- $rules | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $operator }}
  namespace: {{ . }}
  labels:
    {{- $labels | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ $operator }}
subjects:
  - kind: ServiceAccount
    name: {{ $account }}
    namespace: {{ $release }}
{{- end }}
{{- end }}
---
# Which of the operator's pods acts. Only its own Lease; creating cannot be limited by name.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $operator }}-election
  namespace: {{ .Release.Namespace }}
  labels:
    {{- $labels | nindent 4 }}
rules:
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [create]
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: [{{ .Values.operator.leaseName }}]
    verbs: [get, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $operator }}-election
  namespace: {{ .Release.Namespace }}
  labels:
    {{- $labels | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ $operator }}-election
subjects:
  - kind: ServiceAccount
    name: {{ $account }}
    namespace: {{ .Release.Namespace }}
{{- end }}
{{- if .Values.rbac.aggregate }}
---
# For people: whoever may edit or view a namespace may do so with our resources. The operator gets nothing by these.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ .Release.Namespace }}-{{ include "skep.fullname" . }}-edit
  labels:
    {{- include "skep.labels" . | nindent 4 }}
    rbac.authorization.k8s.io/aggregate-to-admin: "true"
    rbac.authorization.k8s.io/aggregate-to-edit: "true"
rules:
  - apiGroups: [skep.dev]
    resources: [trackerclusters, trackerclusters/scale, torrentpolicies, trackerbackups]
    verbs: [get, list, watch, create, update, patch, delete]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ .Release.Namespace }}-{{ include "skep.fullname" . }}-view
  labels:
    {{- include "skep.labels" . | nindent 4 }}
    rbac.authorization.k8s.io/aggregate-to-view: "true"
rules:
  - apiGroups: [skep.dev]
    resources: [trackerclusters, torrentpolicies, trackerbackups]
    verbs: [get, list, watch]
{{- end }}
