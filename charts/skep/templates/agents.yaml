{{- define "skep.agents" -}}{{ include "skep.cluster" . }}-agents{{- end -}}
{{- define "skep.agentSelector" -}}
app.kubernetes.io/name: skep-agent
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end -}}
{{- define "skep.agentMeta" -}}
name: {{ include "skep.agents" . }}
namespace: {{ .Release.Namespace }}
labels:
  {{- include "skep.agentSelector" . | nindent 2 }}
  {{- include "skep.commonLabels" . | nindent 2 }}
{{- end -}}
{{- with .Values.agents }}
{{- if gt (int .replicas) 0 }}
{{- if not $.Values.cluster.create }}
{{- fail "agents announce to the cluster of this release: set cluster.create, or agents.replicas to 0" }}
{{- end }}
{{- if and (eq (toString $.Values.cluster.tickets) "required") (not .clientKeySecret) }}
{{- fail "cluster.tickets is required: agents need agents.clientKeySecret, a Secret whose entry client.key is the key that `skep ctl keys add agents --json` prints (docs/kubernetes/agents.md)" }}
{{- end }}
{{- /* A certificate that people or cert-manager keep does not name the Service: name its URL by agents.tracker, or they ask by UDP. */ -}}
{{- $https := and (include "skep.httpsOnly" $) (include "skep.ownAuthority" $) (not .tracker) }}
# Each agent's own name, by which it stays the same when its pod is another one.
apiVersion: v1
kind: Service
metadata:
  {{- include "skep.agentMeta" $ | nindent 2 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    {{- include "skep.agentSelector" $ | nindent 4 }}
  ports:
    - name: peers
      port: 6881
---
# Peer agents. They find the trackers by their Service, and each other by the trackers alone. Commands are given within the pod,
# where the program finds the agent and its token by itself: the control port is on loopback.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "skep.agentMeta" $ | nindent 2 }}
spec:
  replicas: {{ .replicas }}
  serviceName: {{ include "skep.agents" $ }}
  podManagementPolicy: Parallel
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: {{ .storage.retention }}
    whenScaled: Retain
  selector:
    matchLabels:
      {{- include "skep.agentSelector" $ | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "skep.agentSelector" $ | nindent 8 }}
    spec:
      automountServiceAccountToken: false
      # Variables named after Services would look like options.
      enableServiceLinks: false
      # Trackers are told that it leaves, and its files are synced.
      terminationGracePeriodSeconds: 60
      {{- with $.Values.image.pullSecrets }}
      imagePullSecrets:
        {{- range . }}
        - name: {{ . }}
        {{- end }}
      {{- end }}
      securityContext:
        {{- include "skep.podSecurity" $ | nindent 8 }}
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
      containers:
        - name: agent
          image: {{ include "skep.image" $ | quote }}
          imagePullPolicy: {{ $.Values.image.pullPolicy }}
          args:
            - agent
            {{- if .tracker }}
            - --tracker={{ .tracker }}
            {{- else if $https }}
            - --tracker=https://{{ include "skep.cluster" $ }}-http.{{ $.Release.Namespace }}:{{ $.Values.cluster.services.http.port | default 8168 }}/announce
            - --ca=/etc/skep-ca/ca.crt
            {{- else }}
            - --tracker=udp://{{ include "skep.cluster" $ }}-udp.{{ $.Release.Namespace }}:{{ $.Values.cluster.services.udp.port | default 6969 }}/announce
            {{- end }}
            {{- if .clientKeySecret }}
            - --client-key-file=/etc/skep-client-key/client.key
            {{- end }}
            {{- with include "skep.relay" $ }}
            - --relay={{ . }}
            {{- end }}
            # Beyond the trackers nobody is asked: the DHT is the Internet's, and pods have no local network.
            - --dht=off
            - --lsd=off
            {{- with .limits.down }}
            - --max-down={{ . }}
            {{- end }}
            {{- with .limits.up }}
            - --max-up={{ . }}
            {{- end }}
            - --health-port=8170
            - --log-format=json
          env:
            - name: SKEP_AGENT_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: SKEP_AGENT_HEALTH_HOST
              valueFrom:
                fieldRef:
                  fieldPath: status.podIP
            # As variables, so that commands in the pod know them, too.
            - name: SKEP_AGENT_DATA_DIR
              value: /data/agent
            - name: SKEP_AGENT_DOWNLOAD_DIR
              value: /data/files
            - name: SKEP_AGENT_WATCH_DIR
              value: /data/watch
            - name: SKEP_AGENT_PUBLISH_DIR
              value: /data/publish
          ports:
            - name: peers
              containerPort: 6881
              protocol: TCP
            - name: health
              containerPort: 8170
              protocol: TCP
          startupProbe:
            httpGet:
              path: /livez
              port: health
            periodSeconds: 1
            timeoutSeconds: 5
            failureThreshold: 120
          livenessProbe:
            httpGet:
              path: /livez
              port: health
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet:
              path: /readyz
              port: health
            periodSeconds: 5
            timeoutSeconds: 2
          {{- with .resources }}
          resources:
            {{- toYaml . | nindent 12 }}
          {{- end }}
          securityContext:
            {{- include "skep.containerSecurity" $ | nindent 12 }}
          terminationMessagePolicy: FallbackToLogsOnError
          volumeMounts:
            - name: data
              mountPath: /data
            {{- if $https }}
            - name: ca
              mountPath: /etc/skep-ca
              readOnly: true
            {{- end }}
            {{- if .clientKeySecret }}
            - name: client-key
              mountPath: /etc/skep-client-key
              readOnly: true
            {{- end }}
      {{- if or $https .clientKeySecret }}
      volumes:
        {{- if $https }}
        - name: ca
          secret:
            secretName: {{ include "skep.ownAuthority" $ }}
            items:
              - key: ca.crt
                path: ca.crt
        {{- end }}
        {{- with .clientKeySecret }}
        - name: client-key
          secret:
            secretName: {{ . }}
            defaultMode: 0440
            items:
              - key: client.key
                path: client.key
        {{- end }}
      {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
        labels:
          {{- include "skep.agentSelector" $ | nindent 10 }}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .storage.className }}
        storageClassName: {{ . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .storage.size }}
{{- if $.Values.networkPolicy.enabled }}
---
# Peers come from anywhere, as they do to any client; /metrics is for those who may read the operator's.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "skep.agentMeta" $ | nindent 2 }}
spec:
  podSelector:
    matchLabels:
      {{- include "skep.agentSelector" $ | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports:
        - protocol: TCP
          port: peers
    - ports:
        - protocol: TCP
          port: health
      {{- with $.Values.networkPolicy.metricsFrom }}
      from:
        {{- toYaml . | nindent 8 }}
      {{- end }}
{{- end }}
{{- end }}
{{- end }}
