{{- with .Values.serviceMonitor }}
{{- if and .enabled (include "skep.hasOperator" $) }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "skep.operator" $ }}
  namespace: {{ $.Release.Namespace }}
  {{- include "skep.metadata" (dict "root" $ "own" (include "skep.selector" $) "labels" .labels) | nindent 2 }}
spec:
  selector:
    matchLabels:
      {{- include "skep.selector" $ | nindent 6 }}
  endpoints:
    - port: metrics
      interval: {{ .interval }}
---
# Selects the Services of every cluster that the operator manages, in any namespace.
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "skep.fullname" $ }}-trackers
  namespace: {{ $.Release.Namespace }}
  {{- include "skep.metadata" (dict "root" $ "own" (include "skep.selector" $) "labels" .labels) | nindent 2 }}
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: skep
      skep.dev/part: http
  namespaceSelector:
    {{- $namespaces := include "skep.namespaces" $ }}
    {{- if $namespaces }}
    matchNames:
      {{- splitList "," $namespaces | toYaml | nindent 6 }}
    {{- else }}
    any: true
    {{- end }}
  endpoints:
    - port: http
      path: /metrics
      interval: {{ .interval }}
      # Pods are scraped by IP address, which the certificate does not cover. The requests contain no secrets.
      tlsConfig:
        insecureSkipVerify: true
      relabelings:
        - sourceLabels: [__meta_kubernetes_service_label_skep_dev_scheme]
          regex: (.+)
          targetLabel: __scheme__
        # This annotation names the health port, which responds without TLS, also while the HTTP port is full.
        - sourceLabels: [__address__, __meta_kubernetes_pod_annotation_skep_dev_metrics_port]
          regex: (.+):\d+;(\d+)
          replacement: $1:$2
          targetLabel: __address__
        - sourceLabels: [__meta_kubernetes_pod_annotation_skep_dev_metrics_port]
          regex: .+
          replacement: http
          targetLabel: __scheme__
        # The pod's label tells the shards apart, so every alert and panel applies to each shard.
        - sourceLabels: [__meta_kubernetes_pod_label_skep_dev_cluster]
          targetLabel: skep_cluster
---
# Scrapes the multicast sidecars, which have no Service.
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ include "skep.fullname" $ }}-sidecars
  namespace: {{ $.Release.Namespace }}
  {{- include "skep.metadata" (dict "root" $ "own" (include "skep.selector" $) "labels" .labels) | nindent 2 }}
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: skep
      skep.dev/part: replica
  namespaceSelector:
    {{- if $namespaces }}
    matchNames:
      {{- splitList "," $namespaces | toYaml | nindent 6 }}
    {{- else }}
    any: true
    {{- end }}
  podMetricsEndpoints:
    - port: sidecar
      path: /metrics
      interval: {{ .interval }}
      relabelings:
        - sourceLabels: [__meta_kubernetes_pod_label_skep_dev_cluster]
          targetLabel: skep_cluster
{{- end }}
{{- end }}
{{- with .Values.prometheusRule }}
{{- if .enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "skep.fullname" $ }}
  namespace: {{ $.Release.Namespace }}
  {{- include "skep.metadata" (dict "root" $ "own" (include "skep.selector" $) "labels" .labels) | nindent 2 }}
spec:
  {{- $rules := $.Files.Get "files/alerts.yaml" }}
  {{- with .runbooks }}
  {{- $rules = replace "runbook: docs/kubernetes/runbooks.md" (print "runbook_url: " .) $rules }}
  {{- end }}
  {{- $rules | nindent 2 }}
{{- end }}
{{- end }}
{{- with .Values.dashboard }}
{{- if .enabled }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "skep.fullname" $ }}-dashboard
  namespace: {{ .namespace | default $.Release.Namespace }}
  {{- include "skep.metadata" (dict "root" $ "own" (include "skep.selector" $) "labels" .labels "annotations" .annotations) | nindent 2 }}
data:
  skep.json: |
    {{- $.Files.Get "files/dashboard.json" | nindent 4 }}
{{- end }}
{{- end }}
