{{- define "skep.behindProxy" -}}
{{- $http := .Values.cluster.services.http }}
{{- if not .Values.cluster.create }}
{{- fail "ingress and gateway require this release's cluster: set cluster.create" }}
{{- end }}
{{- if not (or $http.trustedProxies $http.trustedProxiesConfigMap) }}
{{- fail "cluster.services.http.trustedProxies: list the CIDR ranges of your proxies (such as the Ingress controller's pods); otherwise the tracker would record the proxy's address for every peer" }}
{{- end }}
{{- end -}}
{{- /* The path prefixes of announces, scrapes and WebSockets, generated from the tracker's routes. */}}
{{- $paths := .Files.Get "files/tracker-paths.txt" | trim | splitList "\n" }}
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
          {{- range concat $paths ($.Values.ingress.extraPaths | default list) }}
          - path: {{ . | quote }}
            {{- /* Some versions of ingress-nginx reject the whole Ingress if a Prefix has a dot. */}}
            pathType: {{ contains "." . | ternary "ImplementationSpecific" "Prefix" }}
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
    {{- /* Older versions of the Gateway API allow eight matches in a rule. */}}
    {{- range concat $paths (.Values.gateway.extraPaths | default list) | chunk 8 }}
    - matches:
        {{- range . }}
        - path:
            type: PathPrefix
            value: {{ . | quote }}
        {{- end }}
      backendRefs:
        - name: {{ include "skep.cluster" $ }}-http
          port: {{ $.Values.cluster.services.http.port | default 8168 }}
    {{- end }}
{{- end }}
