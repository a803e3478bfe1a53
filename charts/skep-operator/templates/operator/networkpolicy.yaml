{{- if and (include "skep.hasOperator" .) .Values.networkPolicy.enabled }}
# The operator accepts connections only on its metrics port, from networkPolicy.metricsFrom or, if that is empty, from anywhere.
# Egress is unrestricted because the API server's address is unknown.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "skep.operator" . }}
  namespace: {{ .Release.Namespace }}
  {{- include "skep.metadata" (dict "root" . "own" (include "skep.selector" .)) | nindent 2 }}
spec:
  podSelector:
    matchLabels:
      {{- include "skep.selector" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports:
        - protocol: TCP
          port: {{ .Values.operator.metricsPort }}
      {{- with .Values.networkPolicy.metricsFrom }}
      from:
        {{- toYaml . | nindent 8 }}
      {{- end }}
{{- end }}
