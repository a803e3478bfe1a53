{{/* Names and labels. Selectors use only skep.selector, because version and chart labels change on upgrade. */}}

{{- define "skep.fullname" -}}
{{- if .Values.fullnameOverride -}}
{{- .Values.fullnameOverride | trunc 40 | trimSuffix "-" -}}
{{- else -}}
{{- $name := .Values.nameOverride | default .Chart.Name -}}
{{- if contains $name .Release.Name -}}
{{- .Release.Name | trunc 40 | trimSuffix "-" -}}
{{- else -}}
{{- printf "%s-%s" .Release.Name $name | trunc 40 | trimSuffix "-" -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{- define "skep.operator" -}}{{ include "skep.fullname" . }}-operator{{- end -}}

{{- define "skep.cluster" -}}{{ .Values.cluster.name | default (include "skep.fullname" .) }}{{- end -}}

{{- define "skep.selector" -}}
app.kubernetes.io/name: skep-operator
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end -}}

{{- define "skep.labels" -}}
{{ include "skep.selector" . }}
{{ include "skep.commonLabels" . }}
{{- end -}}

{{/* Labels for resources of the release other than the operator. */}}
{{- define "skep.commonLabels" -}}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
app.kubernetes.io/part-of: skep
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" }}
{{- with .Values.commonLabels }}
{{ toYaml . }}
{{- end }}
{{- end -}}

{{- define "skep.repository" -}}
{{- if not .Values.image.repository -}}
{{- fail "image.repository is empty: no public Skep image exists. Build one, push it to a registry that your nodes can reach, and pass --set image.repository=REGISTRY/skep (docs/kubernetes/install.md, 'Build the image')" -}}
{{- end -}}
{{- .Values.image.repository -}}
{{- end -}}

{{- define "skep.image" -}}
{{ include "skep.repository" . }}:{{ .Values.image.tag | default .Chart.AppVersion }}
{{- end -}}

{{- define "skep.serviceAccount" -}}
{{- if .Values.serviceAccount.create -}}
{{ .Values.serviceAccount.name | default (include "skep.operator" .) }}
{{- else -}}
{{ required "serviceAccount.name is required when serviceAccount.create is false" .Values.serviceAccount.name }}
{{- end -}}
{{- end -}}

{{/* Comma-separated namespaces that the operator watches. Empty means all. */}}
{{- define "skep.namespaces" -}}
{{- if eq .Values.operator.scope "namespace" -}}
{{- .Values.operator.namespaces | default (list .Release.Namespace) | uniq | join "," -}}
{{- else if .Values.operator.namespaces -}}
{{- fail "operator.namespaces requires operator.scope: namespace" -}}
{{- end -}}
{{- end -}}

{{/* Non-empty if clients need a passkey. cluster.passkeys takes precedence over the deprecated cluster.tickets. */}}
{{- define "skep.passkeysRequired" -}}
{{- $mode := ternary .Values.cluster.tickets .Values.cluster.passkeys (kindIs "invalid" .Values.cluster.passkeys) -}}
{{- if eq (toString $mode) "required" }}true{{ end -}}
{{- end -}}

{{/* Non-empty if clients must use HTTPS. */}}
{{- define "skep.httpsOnly" -}}{{ if eq (toString .Values.cluster.tls.mode) "required" }}yes{{ end }}{{- end -}}

{{/*
Relay URL through which remote devices reach the agents. Empty if the replicas would reject the agents (they need a client key
or options.relay-agents: anyone), or if the chart cannot know the name in the certificate.
*/}}
{{- define "skep.relay" -}}
{{- $policy := toString (index (.Values.cluster.options | default dict) "relay-agents") -}}
{{- $tracker := "" -}}
{{- range splitList "," (.Values.agents.tracker | default "") -}}
{{- if and (hasPrefix "http" .) (not $tracker) -}}{{- $tracker = . -}}{{- end -}}
{{- end -}}
{{- $httpsOnly := include "skep.httpsOnly" . -}}
{{- if or (eq $policy "anyone") (and .Values.agents.clientKeySecret (ne $policy "nobody")) -}}
{{- if $tracker -}}
{{ $tracker }}
{{- else if or (not $httpsOnly) (and (include "skep.caSecret" .) (not .Values.agents.tracker)) -}}
{{ ternary "https" "http" (ne $httpsOnly "") }}://{{ include "skep.cluster" . }}-http.{{ .Release.Namespace }}:{{ .Values.cluster.services.http.port | default 8168 }}
{{- end -}}
{{- end -}}
{{- end -}}

{{/* Secret with the operator-issued CA for clients. Empty if the user or cert-manager provides the certificate. */}}
{{- define "skep.caSecret" -}}
{{- if not (or .Values.cluster.tls.secretName .Values.certManager.issuerRef) -}}{{ include "skep.cluster" . }}-tls{{- end -}}
{{- end -}}

{{/* Restricted security context: non-root, no capabilities, read-only root file system. */}}
{{- define "skep.podSecurity" -}}
runAsNonRoot: true
runAsUser: 10001
runAsGroup: 10001
seccompProfile:
  type: RuntimeDefault
{{- end -}}
{{- define "skep.containerSecurity" -}}
allowPrivilegeEscalation: false
readOnlyRootFilesystem: true
runAsNonRoot: true
capabilities:
  drop: [ALL]
{{- end -}}

{{/* Pod settings shared by hooks and tests. */}}
{{- define "skep.smallPod" -}}
restartPolicy: Never
enableServiceLinks: false
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ . }}
  {{- end }}
{{- end }}
securityContext:
  {{- include "skep.podSecurity" . | nindent 2 }}
{{- with .Values.operator.nodeSelector }}
nodeSelector:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.operator.tolerations }}
tolerations:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end -}}
