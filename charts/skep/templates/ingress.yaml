{{- define "skep.behindProxy" -}}
{{- $http := .Values.cluster.services.http }}
{{- if not .Values.cluster.create }}
{{- fail "ingress and gateway require this release's cluster: set cluster.create" }}
{{- end }}
{{- if not (or $http.trustedProxies $http.trustedProxiesConfigMap) }}
{{- fail "cluster.services.http.trustedProxies: list the CIDR ranges of your proxies (such as the Ingress controller's pods); otherwise the tracker would record the proxy's address for every peer" }}
{{- end }}
{{- end -}}
{{- if .Values.ingress.enabled }}
{{- include "skep.behindProxy" . }}
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: {{ include "skep.cluster" . }}
  namespace: {{ .Release.Namespace }}
  {{- include "skep.metadata" (dict "root" . "own" (include "skep.clusterLabels" .) "annotations" .Values.ingress.annotations) | nindent 2 }}
spec:
  {{- with .Values.ingress.className }}
  ingressClassName: {{ . }}
  {{- end }}
  {{- with .Values.ingress.tlsSecret }}
  tls:
    - secretName: {{ . }}
      hosts:
        {{- toYaml $.Values.ingress.hosts | nindent 8 }}
  {{- end }}
  rules:
    {{- range required "ingress.hosts requires at least one host" .Values.ingress.hosts }}
    - host: {{ . | quote }}
      http:
        paths:
          {{- range $.Values.ingress.paths }}
          - path: {{ . }}
            pathType: Exact
            backend:
              service:
                name: {{ include "skep.cluster" $ }}-http
                port:
                  name: http
          {{- end }}
    {{- end }}
{{- end }}
{{- if .Values.gateway.enabled }}
{{- include "skep.behindProxy" . }}
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata:
  name: {{ include "skep.cluster" . }}
  namespace: {{ .Release.Namespace }}
  {{- include "skep.metadata" (dict "root" . "own" (include "skep.clusterLabels" .) "annotations" .Values.gateway.annotations) | nindent 2 }}
spec:
  parentRefs:
    {{- toYaml (required "gateway.parentRefs requires at least one Gateway" .Values.gateway.parentRefs) | nindent 4 }}
  {{- with .Values.gateway.hostnames }}
  hostnames:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  rules:
    - matches:
        {{- range .Values.gateway.paths }}
        - path:
            type: Exact
            value: {{ . }}
        {{- end }}
      backendRefs:
        - name: {{ include "skep.cluster" . }}-http
          port: {{ .Values.cluster.services.http.port | default 8168 }}
{{- end }}
