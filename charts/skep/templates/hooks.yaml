{{- /*
Helm hooks. Helm installs crds/ but never upgrades them, so a Job applies them before each upgrade. On uninstall, Helm would
delete the operator before it can finalize the TrackerCluster, so a Job deletes the cluster first and waits. Each Job has its
own temporary RBAC permissions: the operator itself can neither change CRDs nor delete clusters.
*/ -}}
{{- define "skep.hookMeta" -}}
{{- if not (hasPrefix "Cluster" (.kind | default "")) }}
namespace: {{ .root.Release.Namespace }}
{{- end }}
labels:
  app.kubernetes.io/name: skep-hook
  app.kubernetes.io/instance: {{ .root.Release.Name }}
  {{- include "skep.commonLabels" .root | nindent 2 }}
annotations:
  helm.sh/hook: {{ .hook }}
  helm.sh/hook-weight: {{ .weight | quote }}
  helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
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
      labels:
        app.kubernetes.io/name: skep-hook
        app.kubernetes.io/instance: {{ $root.Release.Name }}
    spec:
      {{- include "skep.smallPod" $root | nindent 6 }}
      serviceAccountName: {{ .name }}
      containers:
        - name: hook
          image: {{ include "skep.image" $root | quote }}
          imagePullPolicy: {{ $root.Values.image.pullPolicy }}
          args:
            {{- toYaml .args | nindent 12 }}
          securityContext:
            {{- include "skep.containerSecurity" $root | nindent 12 }}
          terminationMessagePolicy: FallbackToLogsOnError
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
{{- if .Values.crds.upgrade }}
{{- $name := printf "%s-crds" (include "skep.fullname" .) }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  {{- include "skep.hookMeta" (dict "root" . "hook" "pre-upgrade" "weight" "-10") | nindent 2 }}
data:
  {{- range $path, $_ := .Files.Glob "crds/*.yaml" }}
  {{ base $path | replace ".yaml" ".json" }}: {{ $.Files.Get $path | fromYaml | toJson | quote }}
  {{- end }}
---
{{- $create := dict "apiGroups" (list "apiextensions.k8s.io") "resources" (list "customresourcedefinitions") "verbs" (list "create") }}
{{- $change := dict "apiGroups" (list "apiextensions.k8s.io") "resources" (list "customresourcedefinitions") "resourceNames" (list "trackerclusters.skep.dev" "torrentpolicies.skep.dev" "trackerbackups.skep.dev") "verbs" (list "get" "patch") }}
{{ include "skep.hookJob" (dict "root" . "name" $name "roleName" (printf "%s-%s" .Release.Namespace $name) "kind" "ClusterRole" "hook" "pre-upgrade" "rules" (list $create $change) "configMap" $name "args" (list "operator" "crds" "--folder=/crds")) }}
{{- end }}
{{- if and .Values.cluster.create .Values.cluster.deleteFirst }}
---
{{- $name := printf "%s-delete" (include "skep.fullname" .) }}
{{- $cluster := include "skep.cluster" . }}
{{- $rule := dict "apiGroups" (list "skep.dev") "resources" (list "trackerclusters") "resourceNames" (list $cluster) "verbs" (list "get" "delete") }}
{{ include "skep.hookJob" (dict "root" . "name" $name "roleName" $name "kind" "Role" "hook" "pre-delete" "rules" (list $rule) "configMap" "" "args" (list "operator" "delete-cluster" (printf "--namespace=%s" .Release.Namespace) (printf "--name=%s" $cluster))) }}
{{- end }}
