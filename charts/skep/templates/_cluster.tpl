{{/* Helpers for the TrackerCluster and the agents. */}}

{{- define "skep.cluster" -}}{{ .Values.cluster.name | default (include "skep.fullname" .) }}{{- end -}}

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
