{{- /*
Certificates that cert-manager issues and renews. Replicas reload the Secret without a restart. Without cert-manager, the
operator issues the certificates, because a template would regenerate them on every upgrade.
*/ -}}
{{- define "skep.certificate" -}}{{ include "skep.cluster" . }}-certificate{{- end -}}
{{- with .Values.certManager }}
{{- if and .issuerRef (not $.Values.cluster.create) }}
{{- fail "certManager requires this release's cluster: set cluster.create" }}
{{- end }}
{{- if .issuerRef }}
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ include "skep.certificate" $ }}
  namespace: {{ $.Release.Namespace }}
  {{- include "skep.metadata" (dict "root" $ "own" (include "skep.clusterLabels" $)) | nindent 2 }}
spec:
  secretName: {{ include "skep.certificate" $ }}
  issuerRef:
    {{- toYaml .issuerRef | nindent 4 }}
  {{- if not .dnsNames }}{{ fail "certManager.dnsNames: list the host names that clients use to reach the tracker" }}{{ end }}
  dnsNames:
    {{- toYaml .dnsNames | nindent 4 }}
  privateKey:
    algorithm: ECDSA
    rotationPolicy: Always
{{- end }}
{{- end }}
