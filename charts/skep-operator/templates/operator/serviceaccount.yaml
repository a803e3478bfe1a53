{{- if and (include "skep.hasOperator" .) .Values.serviceAccount.create }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "skep.serviceAccount" . }}
  namespace: {{ .Release.Namespace }}
  {{- $metadata := include "skep.operatorMeta" . | fromYaml }}
  {{- with .Values.serviceAccount.annotations }}{{ $metadata = mergeOverwrite $metadata (dict "annotations" .) }}{{ end }}
  {{- toYaml $metadata | nindent 2 }}
{{- end }}
