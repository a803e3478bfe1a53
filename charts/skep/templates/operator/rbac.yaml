{{- /*
The operator's permissions. docs/kubernetes/rbac.md explains each rule. With operator.scope: namespace, they are granted by
Roles in the watched namespaces only.
*/ -}}
{{- define "skep.rules" -}}
# Read Skep's custom resources.
- apiGroups: [skep.dev]
  resources: [trackerclusters, torrentpolicies, trackerbackups, torrents]
  verbs: [get, list, watch]
# Update finalizers and annotations. Each shard other than 0 is a TrackerCluster that the operator creates.
- apiGroups: [skep.dev]
  resources: [trackerclusters]
  verbs: [create, patch]
# A cluster's spec.backup becomes a TrackerBackup.
- apiGroups: [skep.dev]
  resources: [trackerbackups]
  verbs: [create, patch, delete]
# Write the status. This grants no access to the spec.
- apiGroups: [skep.dev]
  resources: [trackerclusters/status, torrentpolicies/status, trackerbackups/status, torrents/status]
  verbs: [update]
# The volume claim template is immutable, so a change of spec.storage recreates the StatefulSet. Its pods and volumes stay.
- apiGroups: [apps]
  resources: [statefulsets]
  verbs: [get, list, watch, create, patch, delete]
- apiGroups: [""]
  resources: [configmaps, serviceaccounts]
  verbs: [get, list, watch, create, patch]
# Per-replica Services are retargeted on failover and deleted when no longer needed.
- apiGroups: [""]
  resources: [services]
  verbs: [get, list, watch, create, patch, delete]
# Create, renew and read network keys and certificates. There is no list permission, because it would expose every Secret.
- apiGroups: [""]
  resources: [secrets]
  verbs: [create]
- apiGroups: [""]
  resources: [secrets]
  {{- with .Values.rbac.secretNames }}
  resourceNames:
    {{- toYaml . | nindent 4 }}
    {{- if ($.Values.cluster).create }}
    - {{ include "skep.cluster" $ }}-agents-token
    {{- end }}
  {{- end }}
  verbs: [get, patch]
# Replace pods one at a time, in an order that preserves quorum.
- apiGroups: [""]
  resources: [pods]
  verbs: [get, list, watch, delete]
- apiGroups: [""]
  resources: [pods/eviction]
  verbs: [create]
# Create backup volumes, expand volumes, and delete a volume after its member has been removed from Raft.
- apiGroups: [""]
  resources: [persistentvolumeclaims]
  verbs: [get, list, watch, create, patch, delete]
# Observe which replicas receive client traffic.
- apiGroups: [discovery.k8s.io]
  resources: [endpointslices]
  verbs: [get, list, watch]
- apiGroups: [policy]
  resources: [poddisruptionbudgets]
  verbs: [get, list, watch, create, patch]
# Run backup, restore and recovery Jobs.
- apiGroups: [batch]
  resources: [jobs, cronjobs]
  verbs: [get, list, watch, create, patch, delete]
# Record events, and read why a pod cannot be created.
- apiGroups: [events.k8s.io]
  resources: [events]
  verbs: [list, create, patch]
# Check whether the operator that manages a cluster still runs.
- apiGroups: [coordination.k8s.io]
  resources: [leases]
  verbs: [get]
# Check whether Pod Security allows host networking, which multicast requires.
- apiGroups: [""]
  resources: [namespaces]
  verbs: [get]
{{- end -}}
{{- if and (include "skep.hasOperator" .) .Values.rbac.create }}
{{- $operator := include "skep.operator" . }}
{{- $account := include "skep.serviceAccount" . }}
{{- $metadata := include "skep.operatorMeta" . }}
{{- $rules := include "skep.rules" . }}
{{- if eq .Values.operator.scope "cluster" }}
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  # Cluster-scoped, so the name must be unique among releases with the same name.
  name: {{ .Release.Namespace }}-{{ $operator }}
  {{- $metadata | nindent 2 }}
rules:
  {{- $rules | nindent 2 }}
  # Check that there is one node per replica, which multicast requires, and count the nodes of Torrents.
  - apiGroups: [""]
    resources: [nodes]
    verbs: [list, watch]
  # Tell a node that lacks its agent from one that the agents' DaemonSet excludes.
  - apiGroups: [apps]
    resources: [daemonsets]
    verbs: [list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ .Release.Namespace }}-{{ $operator }}
  {{- $metadata | nindent 2 }}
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
  {{- $metadata | nindent 2 }}
rules:
  {{- $rules | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $operator }}
  namespace: {{ . }}
  {{- $metadata | nindent 2 }}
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
# Leader election. Access is limited to the operator's own Lease, except for create, which RBAC cannot limit by name.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $operator }}-election
  namespace: {{ .Release.Namespace }}
  {{- $metadata | nindent 2 }}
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
  {{- $metadata | nindent 2 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ $operator }}-election
subjects:
  - kind: ServiceAccount
    name: {{ $account }}
    namespace: {{ .Release.Namespace }}
{{- end }}
{{- if and (include "skep.hasOperator" .) .Values.rbac.aggregate }}
---
# Extend the built-in edit and view roles to Skep's custom resources. These grant nothing to the operator. Torrents write to
# the disks of nodes, so the edit role does not include them.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ .Release.Namespace }}-{{ include "skep.fullname" . }}-edit
  {{- include "skep.metadata" (dict "root" . "own" (include "skep.selector" .) "labels" (dict "rbac.authorization.k8s.io/aggregate-to-admin" "true" "rbac.authorization.k8s.io/aggregate-to-edit" "true")) | nindent 2 }}
rules:
  - apiGroups: [skep.dev]
    resources: [trackerclusters, trackerclusters/scale, torrentpolicies, trackerbackups]
    verbs: [get, list, watch, create, update, patch, delete]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ .Release.Namespace }}-{{ include "skep.fullname" . }}-view
  {{- include "skep.metadata" (dict "root" . "own" (include "skep.selector" .) "labels" (dict "rbac.authorization.k8s.io/aggregate-to-view" "true")) | nindent 2 }}
rules:
  - apiGroups: [skep.dev]
    resources: [trackerclusters, torrentpolicies, trackerbackups, torrents]
    verbs: [get, list, watch]
{{- end }}
