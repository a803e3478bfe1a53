{{- /*
Helm 3 does not wait for custom resources, so `--wait` would report a failed rollout as a success. It does wait for this
Deployment, whose pod becomes ready once the operator has reconciled the release's spec. Helm 4 reads the cluster's conditions
itself.
*/ -}}
{{- /* Hash of the release's spec. Empty if the Deployment is not needed, as in a plain `helm template`. */ -}}
{{- define "skep.rolloutHash" -}}
{{- $live := or .Release.IsUpgrade (.Capabilities.APIVersions.Has "skep.dev/v1alpha1") -}}
{{- if and .Values.cluster.create $live (hasPrefix "v3." .Capabilities.HelmVersion.Version) (ne (toString .Values.helm3Wait) "false") -}}
{{- include "skep.clusterSpec" . | sha256sum | trunc 16 -}}
{{- end -}}
{{- end -}}
{{- define "skep.rolloutSelector" -}}
app.kubernetes.io/name: skep-rollout
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end -}}
{{- define "skep.rolloutMeta" -}}
name: {{ include "skep.fullname" . }}-rollout
namespace: {{ .Release.Namespace }}
{{ include "skep.metadata" (dict "root" . "own" (include "skep.rolloutSelector" .)) }}
{{- end -}}
{{- if include "skep.rolloutHash" . }}
{{- $name := printf "%s-rollout" (include "skep.fullname" .) }}
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "skep.rolloutMeta" . | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  {{- include "skep.rolloutMeta" . | nindent 2 }}
rules:
  - apiGroups: [skep.dev]
    resources: [trackerclusters]
    resourceNames: [{{ include "skep.cluster" . }}]
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  {{- include "skep.rolloutMeta" . | nindent 2 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ $name }}
subjects:
  - kind: ServiceAccount
    name: {{ $name }}
    namespace: {{ .Release.Namespace }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "skep.rolloutMeta" . | nindent 2 }}
spec:
  replicas: 1
  revisionHistoryLimit: 0
  strategy:
    type: Recreate
  selector:
    matchLabels:
      {{- include "skep.rolloutSelector" . | nindent 6 }}
  template:
    metadata:
      {{- include "skep.metadata" (dict "root" . "own" (include "skep.rolloutSelector" .) "isPodTemplate" true) | nindent 6 }}
    spec:
      {{- include "skep.smallPod" . | nindent 6 }}
      serviceAccountName: {{ $name }}
      terminationGracePeriodSeconds: 1
      containers:
        - name: wait
          image: {{ include "skep.image" . | quote }}
          args:
            - operator
            - await-rollout
            - --namespace={{ .Release.Namespace }}
            - --name={{ include "skep.cluster" . }}
            - --release-spec={{ include "skep.rolloutHash" . }}
            - --port=8080
          readinessProbe:
            tcpSocket:
              port: 8080
            periodSeconds: 2
          {{- include "skep.smallContainer" . | nindent 10 }}
{{- end }}
