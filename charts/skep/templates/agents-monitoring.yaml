{{- with .Values.serviceMonitor }}
{{- if and .enabled (include "skep.hasAgents" $) }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ include "skep.agents" $ }}
  namespace: {{ $.Release.Namespace }}
  {{- include "skep.metadata" (dict "root" $ "own" (include "skep.selector" $) "labels" .labels) | nindent 2 }}
spec:
  selector:
    matchLabels:
      {{- include "skep.agentSelector" $ | nindent 6 }}
  podMetricsEndpoints:
    - port: health
      path: /metrics
      interval: {{ .interval }}
      relabelings:
        - sourceLabels: [__meta_kubernetes_pod_label_skep_dev_cluster]
          targetLabel: skep_cluster
{{- end }}
{{- end }}
