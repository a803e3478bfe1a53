{{- /* One Service per agent and port, because a peer or a browser must reach a particular agent. */ -}}
{{- range $port, $service := dict "peers" .Values.agents.service "control" (.Values.agents.webUi).service }}
{{- $isWebUi := eq $port "control" }}
{{- if ($service).enabled }}
{{- range $ordinal := until (int $.Values.agents.replicas) }}
{{- $pod := printf "%s-%d" (include "skep.agents" $) $ordinal }}
{{- $type := $service.type | default (ternary "ClusterIP" "LoadBalancer" $isWebUi) }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $pod }}{{ if $isWebUi }}-web{{ end }}
  namespace: {{ $.Release.Namespace }}
  {{- $annotations := $service.annotations | default dict | toJson | replace "$(ORDINAL)" (toString $ordinal) | fromJson }}
  {{- include "skep.metadata" (dict "root" $ "own" (include "skep.agentSelector" $) "labels" $service.labels "annotations" $annotations) | nindent 2 }}
spec:
  type: {{ $type }}
  {{- if ne $type "ClusterIP" }}
  externalTrafficPolicy: Local
  {{- end }}
  {{- with $service.ipFamilyPolicy }}
  ipFamilyPolicy: {{ . }}
  {{- end }}
  selector:
    {{- include "skep.agentSelector" $ | nindent 4 }}
    statefulset.kubernetes.io/pod-name: {{ $pod }}
  ports:
    - name: {{ $port }}
      port: {{ ternary 5550 6881 $isWebUi }}
      targetPort: {{ $port }}
      {{- if and $service.firstNodePort (ne $type "ClusterIP") }}
      nodePort: {{ add $service.firstNodePort $ordinal }}
      {{- end }}
{{- end }}
{{- end }}
{{- end }}
