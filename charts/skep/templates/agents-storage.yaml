{{- /*
Growth of the agents' volumes. A StatefulSet's volume claim template is immutable, so the template keeps its first size and a
hook expands the claims after each upgrade that leaves one of them too small.
*/ -}}
{{- define "skep.agentClaimTemplateSize" -}}
{{- $set := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "skep.agents" .) -}}
{{- with $set -}}
{{ (first .spec.volumeClaimTemplates).spec.resources.requests.storage }}
{{- else -}}
{{ .Values.agents.storage.size }}
{{- end -}}
{{- end -}}
{{- $size := .Values.agents.storage.size }}
{{- $templateSize := include "skep.agentClaimTemplateSize" . }}
{{- $claims := list }}
{{- if ne $size $templateSize }}
{{- range until (int .Values.agents.replicas) }}
{{- $claim := printf "data-%s-%d" (include "skep.agents" $) . }}
{{- if ne $size (lookup "v1" "PersistentVolumeClaim" $.Release.Namespace $claim | dig "spec" "resources" "requests" "storage" "") }}
{{- $claims = append $claims $claim }}
{{- end }}
{{- end }}
{{- end }}
{{- if $claims }}
{{- $name := printf "%s-expand" (include "skep.fullname" .) }}
{{- $rule := dict "apiGroups" (list "") "resources" (list "persistentvolumeclaims") "resourceNames" $claims "verbs" (list "get" "patch") }}
{{- $args := concat (list "operator" "expand-claims" (printf "--namespace=%s" .Release.Namespace) (printf "--size=%s" $size)) $claims }}
{{ include "skep.hookJob" (dict "root" . "name" $name "roleName" $name "kind" "Role" "hook" "post-upgrade" "rules" (list $rule) "configMap" "" "args" $args) }}
{{- end }}
