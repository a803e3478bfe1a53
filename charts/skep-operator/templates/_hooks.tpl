{{- /*
A Helm hook: a Job with its own temporary RBAC permissions. A hook must never destroy anything, because `kubectl apply` runs
the output of `helm template` as ordinary objects. There is no delete hook, so an uninstall never needs the image.
*/ -}}
{{- define "skep.hookLabels" -}}
app.kubernetes.io/name: skep-hook
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end -}}
{{- define "skep.hookMeta" -}}
{{- if not (hasPrefix "Cluster" (.kind | default "")) }}
namespace: {{ .root.Release.Namespace }}
{{- end }}
{{- $annotations := dict "helm.sh/hook" .hook "helm.sh/hook-weight" .weight "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" }}
{{ include "skep.metadata" (dict "root" .root "own" (include "skep.hookLabels" .root) "annotations" $annotations) }}
{{- end -}}
{{- define "skep.hookJob" -}}
{{- $root := .root }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ .name }}
  {{- include "skep.hookMeta" (dict "root" $root "hook" .hook "weight" "-10") | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ .kind }}
metadata:
  name: {{ .roleName }}
  {{- include "skep.hookMeta" (dict "root" $root "hook" .hook "weight" "-10" "kind" .kind) | nindent 2 }}
rules:
  {{- toYaml .rules | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ .kind }}Binding
metadata:
  name: {{ .roleName }}
  {{- include "skep.hookMeta" (dict "root" $root "hook" .hook "weight" "-9" "kind" .kind) | nindent 2 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: {{ .kind }}
  name: {{ .roleName }}
subjects:
  - kind: ServiceAccount
    name: {{ .name }}
    namespace: {{ $root.Release.Namespace }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ .name }}
  {{- include "skep.hookMeta" (dict "root" $root "hook" .hook "weight" "0") | nindent 2 }}
spec:
  backoffLimit: 2
  activeDeadlineSeconds: 300
  template:
    metadata:
      {{- include "skep.metadata" (dict "root" $root "own" (include "skep.hookLabels" $root) "isPodTemplate" true) | nindent 6 }}
    spec:
      restartPolicy: Never
      {{- include "skep.smallPod" $root | nindent 6 }}
      serviceAccountName: {{ .name }}
      containers:
        - name: hook
          image: {{ include "skep.image" $root | quote }}
          args:
            {{- toYaml .args | nindent 12 }}
          {{- include "skep.smallContainer" $root | nindent 10 }}
          {{- if .configMap }}
          volumeMounts:
            - name: files
              mountPath: /crds
              readOnly: true
          {{- end }}
      {{- if .configMap }}
      volumes:
        - name: files
          configMap:
            name: {{ .configMap }}
      {{- end }}
{{- end -}}
