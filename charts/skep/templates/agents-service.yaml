{{- /* One Service per agent, because a peer must reach the agent that has the torrent. */ -}}
{{- $service := .Values.agents.service | default dict }}
{{- if $service.enabled }}
{{- range $ordinal := until (int .Values.agents.replicas) }}
{{- $pod := printf "%s-%d" (include "skep.agents" $) $ordinal }}
{{- $type := $service.type | default "LoadBalancer" }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $pod }}
  namespace: {{ $.Release.Namespace }}
  labels:
    {{- merge (include "skep.agentMeta" $ | fromYaml).labels ($service.labels | default dict) | toYaml | nindent 4 }}
  {{- with $service.annotations }}
  annotations:
    {{- range $key, $value := . }}
    {{ $key }}: {{ replace "$(ORDINAL)" (toString $ordinal) $value | quote }}
    {{- end }}
  {{- end }}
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
    - name: peers
      port: 6881
      targetPort: peers
{{- end }}
{{- end }}
