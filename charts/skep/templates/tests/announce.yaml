{{- /* Skipped if passkeys are required, because the test has none. Create a passkey and run skep announce with its URL instead. */ -}}
{{- if and .Values.cluster.create (not (include "skep.passkeysRequired" .)) }}
{{- $timeout := .Values.tests.timeoutSeconds }}
{{- $https := include "skep.httpsOnly" . }}
{{- $caSecret := include "skep.caSecret" . }}
# helm test: announces two peers over UDP and HTTP, and checks that each is returned to the other.
{{- $cluster := include "skep.cluster" . }}
{{- $services := .Values.cluster.services }}
apiVersion: v1
kind: Pod
metadata:
  name: {{ $cluster }}-announce
  namespace: {{ .Release.Namespace }}
  {{- $annotations := dict "helm.sh/hook" "test" "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" }}
  {{- include "skep.metadata" (dict "root" . "own" (include "skep.testLabels" .) "annotations" $annotations) | nindent 2 }}
spec:
  restartPolicy: Never
  {{- include "skep.smallPod" . | nindent 2 }}
  automountServiceAccountToken: false
  activeDeadlineSeconds: {{ add (int $timeout) 120 }}
  containers:
    - name: announce
      image: {{ include "skep.image" . | quote }}
      args:
        - announce
        # Right after an install, a Service may not exist yet, or have no ready replica.
        - --wait={{ $timeout }}
        - udp://{{ $cluster }}-udp.{{ .Release.Namespace }}:{{ $services.udp.port | default 6969 }}
        {{- if and (not (include "skep.udpOnly" .)) (or (not $https) $caSecret) }}
        - {{ ternary "https" "http" (ne $https "") }}://{{ $cluster }}-http.{{ .Release.Namespace }}:{{ $services.http.port | default 8168 }}/announce
        {{- end }}
      {{- include "skep.smallContainer" . | nindent 6 }}
      {{- if and $https $caSecret }}
      env:
        - name: NODE_EXTRA_CA_CERTS
          value: /etc/skep-ca/ca.crt
      volumeMounts:
        - name: ca
          mountPath: /etc/skep-ca
          readOnly: true
  volumes:
    - name: ca
      secret:
        secretName: {{ $caSecret }}
        items:
          - key: ca.crt
            path: ca.crt
      {{- end }}
{{- end }}
