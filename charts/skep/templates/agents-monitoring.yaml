{{- with .Values.serviceMonitor }}
{{- if and .enabled (gt (int $.Values.agents.replicas) 0) }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ include "skep.agents" $ }}
  namespace: {{ $.Release.Namespace }}
  labels:
    {{- include "skep.prometheusLabels" (dict "root" $ "labels" .labels) | nindent 4 }}
spec:
  selector:
    matchLabels:
      {{- include "skep.agentSelector" $ | nindent 6 }}
  podMetricsEndpoints:
    - port: health
      path: /metrics
      interval: {{ .interval }}
{{- end }}
{{- end }}
