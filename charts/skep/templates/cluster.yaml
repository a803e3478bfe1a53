{{- /*
The TrackerCluster. Every value under cluster: that is not a chart setting is copied to the spec. Empty values are omitted so
that the CRD defaults apply. An empty list of a setting is kept, because omitting it would leave the previous list active.
*/ -}}
{{- define "skep.prune" -}}
{{- $pruned := dict -}}
{{- range $key, $value := . -}}
{{- if has $key (list "commonLabels" "commonAnnotations") -}}
{{- if $value -}}{{- $_ := set $pruned $key $value -}}{{- end -}}
{{- else if kindIs "map" $value -}}
{{- $inner := include "skep.prune" $value | fromYaml -}}
{{- if $inner -}}{{- $_ := set $pruned $key $inner -}}{{- end -}}
{{- else if kindIs "slice" $value -}}
{{- if or $value (has $key (list "allowClients" "denyClients" "allowOrigins" "denyNetworks")) -}}{{- $_ := set $pruned $key $value -}}{{- end -}}
{{- else if not (or (kindIs "invalid" $value) (and (kindIs "string" $value) (eq $value ""))) -}}
{{- $_ := set $pruned $key $value -}}
{{- end -}}
{{- end -}}
{{- toYaml $pruned -}}
{{- end -}}
{{- /* The spec as YAML, with cluster.replicas as the user set it. */ -}}
{{- define "skep.clusterSpec" -}}
{{- $namespaces := include "skep.namespaces" . }}
{{- if and (include "skep.hasOperator" .) $namespaces (not (has .Release.Namespace (splitList "," $namespaces))) }}
{{- fail (printf "cluster.create: the operator does not watch the namespace %s; add it to operator.namespaces" .Release.Namespace) }}
{{- end }}
{{- $values := omit .Values.cluster "create" "name" "labels" "annotations" }}
{{- $image := dict "repository" .Values.image.repository "tag" (.Values.image.tag | default .Chart.AppVersion) "pullPolicy" .Values.image.pullPolicy "pullSecrets" .Values.image.pullSecrets }}
{{- $spec := include "skep.prune" (mergeOverwrite (pick .Values "commonLabels" "commonAnnotations" | deepCopy) (dict "image" $image) (deepCopy $values)) | fromYaml }}
{{- with $spec.autoscaling }}
{{- $_ := set $spec "autoscaling" (omit . "enabled") }}
{{- if eq (toString .enabled) "false" }}{{ $_ = unset $spec "autoscaling" }}{{ end }}
{{- end }}
{{- /* YAML parses an unquoted on or off as a boolean. */ -}}
{{- if kindIs "bool" $spec.allowPrivate }}{{ $_ := set $spec "allowPrivate" (ternary "on" "off" $spec.allowPrivate) }}{{ end }}
{{- if kindIs "bool" $spec.passkeys }}{{ $_ := set $spec "passkeys" "off" }}{{ end }}
{{- with $spec.tls }}
{{- if kindIs "bool" .mode }}{{ $_ := set . "mode" "off" }}{{ end }}
{{- end }}
{{- /* The operator treats a Secret from cert-manager like any user-provided Secret. */ -}}
{{- if .Values.certManager.issuerRef }}
{{- if ($spec.tls).secretName }}{{ fail "certManager.issuerRef and cluster.tls.secretName are mutually exclusive: set only one of them" }}{{ end }}
{{- $_ := set $spec "tls" (mergeOverwrite (dict "secretName" (include "skep.certificate" .)) ($spec.tls | default dict)) }}
{{- end }}
{{- if and (include "skep.hasBackend" .) (include "skep.hasTls" .) (include "skep.caSecret" .) }}
{{- $host := printf "%s-control.%s.svc" (include "skep.cluster" .) .Release.Namespace }}
{{- $_ := set $spec.tls "dnsNames" (append ($spec.tls.dnsNames | default list) $host) }}
{{- end }}
{{- $security := dict "securityContext" (include "skep.customPodSecurity" . | fromYaml) "containerSecurityContext" .Values.containerSecurityContext }}
{{- range $field, $value := $security }}
{{- if and $value (not (hasKey ($spec.pod | default dict) $field)) }}
{{- $_ := set $spec "pod" (set ($spec.pod | default dict) $field $value) }}
{{- end }}
{{- end }}
{{- toYaml $spec }}
{{- end -}}
{{- /*
Non-empty if a manifest without spec.replicas would change the live `cluster`, because Helm resets a field of its own that
disappears to the default. Only then does the manifest repeat the current number, which a rollback would bring back.
*/ -}}
{{- define "skep.wouldResetReplicas" -}}
{{- $isOwn := ne (dig "annotations" "skep.dev/external-replicas" "" .cluster.metadata) "omitted" -}}
{{- if not (hasPrefix "v3." .root.Capabilities.HelmVersion.Version) -}}
{{- range .cluster.metadata.managedFields -}}
{{- if and (hasPrefix "helm" .manager) (eq .operation "Apply") }}{{ $isOwn = hasKey (dig "fieldsV1" "f:spec" dict .) "f:replicas" }}{{ end -}}
{{- end -}}
{{- end -}}
{{- if and $isOwn (ne (int .cluster.spec.replicas) 3) }}true{{ end -}}
{{- end -}}
{{- if .Values.cluster.create }}
{{- $spec := include "skep.clusterSpec" . | fromYaml }}
{{- if and ($spec.backup).schedule (not (or $spec.backup.s3 $spec.backup.storage)) }}
{{- /* Backups that are on a volume stay there in an upgrade. */}}
{{- $live := and .Release.IsUpgrade (lookup "skep.dev/v1alpha1" "TrackerCluster" .Release.Namespace (include "skep.cluster" .)) }}
{{- if or (not .Release.IsUpgrade) (and $live (or (not $live.spec.backup) $live.spec.backup.s3)) }}
{{- fail "cluster.backup.schedule needs a place for the backups: set cluster.backup.s3, or cluster.backup.storage.size=10Gi for a volume, which is deleted with the namespace (docs/kubernetes/disaster-drill.md)" }}
{{- end }}
{{- /* Server-side apply would turn an empty object into null. */}}
{{- $_ := set $spec.backup "storage" (dig "spec" "backup" "storage" (dict "size" "10Gi") $live) }}
{{- end }}
{{- $annotations := deepCopy (.Values.cluster.annotations | default dict) }}
{{- if eq (toString ($spec.replicas | default "external")) "external" }}
{{- $_ := unset $spec "replicas" }}
{{- if .Release.IsUpgrade }}
{{- with lookup "skep.dev/v1alpha1" "TrackerCluster" .Release.Namespace (include "skep.cluster" .) }}
{{- if include "skep.wouldResetReplicas" (dict "root" $ "cluster" .) }}{{ $_ = set $spec "replicas" .spec.replicas }}{{ end }}
{{- end }}
{{- end }}
{{- $_ = set $annotations "skep.dev/external-replicas" (hasKey $spec "replicas" | ternary "repeated" "omitted") }}
{{- end }}
{{- if include "skep.hasOperator" . }}
{{- $annotations = merge $annotations (dict "skep.dev/operator" (printf "%s/%s" .Release.Namespace .Values.operator.leaseName)) }}
{{- end }}
{{- if .Values.ingress.enabled }}
{{- $urls := list }}
{{- range .Values.ingress.hosts }}
{{- if not (contains "*" .) }}{{ $urls = append $urls (printf "%s://%s/announce" (ternary "http" "https" (empty $.Values.ingress.tlsSecret)) .) }}{{ end }}
{{- end }}
{{- with $urls }}{{ $_ := set $annotations "skep.dev/ingress-urls" (join "," .) }}{{ end }}
{{- end }}
{{- with include "skep.rolloutHash" . }}{{ $_ := set $annotations "skep.dev/release-spec" . }}{{ end }}
apiVersion: skep.dev/v1alpha1
kind: TrackerCluster
metadata:
  name: {{ include "skep.cluster" . }}
  namespace: {{ .Release.Namespace }}
  {{- include "skep.metadata" (dict "root" . "own" (include "skep.clusterLabels" .) "labels" .Values.cluster.labels "annotations" $annotations) | nindent 2 }}
spec:
  {{- toYaml $spec | nindent 2 }}
{{- end }}
