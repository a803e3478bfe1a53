{{- /*
Helm installs crds/ but never upgrades them, so a Job applies them if the installed CRDs differ. The operator itself cannot
change CRDs. `lookup` finds nothing in `helm template`, whose users apply the CRDs themselves.
*/ -}}
{{- if and (include "skep.hasOperator" .) .Values.crds.upgrade }}
{{- $files := dict }}
{{- $names := list }}
{{- $differs := false }}
{{- range $path, $_ := .Files.Glob "crds/*.yaml" }}
{{- $crd := $.Files.Get $path | fromYaml }}
{{- $_ := set $files (base $path | replace ".yaml" ".json") (toJson $crd) }}
{{- $names = append $names $crd.metadata.name }}
{{- $installed := lookup $crd.apiVersion $crd.kind "" $crd.metadata.name }}
{{- if and (or $installed $.Release.IsUpgrade) (ne (toJson ($installed.spec).versions) (toJson $crd.spec.versions)) }}
{{- $differs = true }}
{{- end }}
{{- end }}
{{- if $differs }}
{{- $name := printf "%s-crds" (include "skep.fullname" .) }}
{{- $hook := "pre-install,pre-upgrade" }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  {{- include "skep.hookMeta" (dict "root" . "hook" $hook "weight" "-10") | nindent 2 }}
data:
  {{- range $file, $json := $files }}
  {{ $file }}: {{ quote $json }}
  {{- end }}
---
{{- $create := dict "apiGroups" (list "apiextensions.k8s.io") "resources" (list "customresourcedefinitions") "verbs" (list "create") }}
{{- $change := dict "apiGroups" (list "apiextensions.k8s.io") "resources" (list "customresourcedefinitions") "resourceNames" $names "verbs" (list "get" "patch") }}
{{ include "skep.hookJob" (dict "root" . "name" $name "roleName" (printf "%s-%s" .Release.Namespace $name) "kind" "ClusterRole" "hook" $hook "rules" (list $create $change) "configMap" $name "args" (list "operator" "crds" "--folder=/crds")) }}
{{- end }}
{{- end }}
