{{- if and .Values.cluster.create .Values.tests.k6.enabled }}
# helm test: runs a k6 load test over UDP. Skep containers provide the scripts and a bridge that sends their UDP requests.
{{- $cluster := include "skep.cluster" . }}
{{- $k6 := .Values.tests.k6 }}
{{- $resources := $k6.resources | default (dict "requests" (dict "cpu" "100m" "memory" "256Mi") "limits" (dict "cpu" "2" "memory" "1Gi")) }}
{{- $container := set (include "skep.smallContainer" . | fromYaml) "resources" $resources | toYaml }}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $cluster }}-k6
  namespace: {{ .Release.Namespace }}
  {{- $annotations := dict "helm.sh/hook" "test" "helm.sh/hook-delete-policy" "before-hook-creation" }}
  {{- include "skep.metadata" (dict "root" . "own" (include "skep.testLabels" .) "annotations" $annotations) | nindent 2 }}
spec:
  backoffLimit: 0
  activeDeadlineSeconds: {{ add (int $k6.seconds) 240 }}
  template:
    metadata:
      {{- include "skep.metadata" (dict "root" . "own" (include "skep.testLabels" .) "isPodTemplate" true) | nindent 6 }}
    spec:
      restartPolicy: Never
      {{- include "skep.smallPod" . | nindent 6 }}
      automountServiceAccountToken: false
      initContainers:
        - name: scripts
          image: {{ include "skep.image" . | quote }}
          args: [bench, bridge, --scripts=/k6, --file=/k6/bridge, --port=6970]
          {{- $container | nindent 10 }}
          volumeMounts:
            - name: k6
              mountPath: /k6
        # Sidecar that runs until k6 exits.
        - name: bridge
          image: {{ include "skep.image" . | quote }}
          restartPolicy: Always
          args: [bench, bridge, --file=/k6/bridge, --i-own-this-tracker]
          {{- $container | nindent 10 }}
          volumeMounts:
            - name: k6
              mountPath: /k6
      containers:
        - name: k6
          image: {{ $k6.image | quote }}
          args: [run, --quiet, --address=, {{ printf "/k6/scenarios/%s.ts" $k6.scenario | quote }}]
          env:
            - name: BRIDGE
              value: /k6/bridge
            - name: TARGET
              value: udp://{{ $cluster }}-udp.{{ .Release.Namespace }}:{{ .Values.cluster.services.udp.port | default 6969 }}/announce
            - name: SECONDS
              value: {{ int $k6.seconds | quote }}
            - name: RATE
              value: {{ int $k6.rate | quote }}
          {{- /* image.pullPolicy is for Skep's image. With Never, the node could not pull k6. */}}
          {{- omit ($container | fromYaml) "imagePullPolicy" | toYaml | nindent 10 }}
          volumeMounts:
            - name: k6
              mountPath: /k6
      volumes:
        - name: k6
          emptyDir: {}
{{- end }}
