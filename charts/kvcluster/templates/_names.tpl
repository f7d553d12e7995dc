{{- define "kvcluster.name" -}}
{{- .Values.fullnameOverride | default .Release.Name -}}
{{- end -}}

{{/* The Service that has the HTTP port. */}}
{{- define "kvcluster.httpService" -}}
{{- include "kvcluster.name" . }}{{ if eq (toString .Values.router.service.publishHttp) "false" }}-router{{ end -}}
{{- end -}}

{{/* "true" if clients need no password, and otherwise empty. */}}
{{- define "kvcluster.isAnonymous" -}}
{{- if or .Values.allowAnonymous (eq (toString .Values.auth.enabled) "false") }}true{{ end -}}
{{- end -}}

{{- define "kvcluster.labels" -}}
app.kubernetes.io/name: kvcluster
app.kubernetes.io/instance: {{ .Release.Name | quote }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/part-of: ringkv
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" }}
{{- end -}}

{{/*
Renders a section of the spec without its empty values, so that the CRD's defaults apply. A field whose
empty value differs from its default is omitted only if it is null. For example, an empty
securityContext removes the fixed user and group, and an empty list of clients admits nobody.
*/}}
{{- define "kvcluster.omitEmpty" -}}
{{- $kept := dict -}}
{{- range $key, $value := . -}}
{{- $mayBeEmpty := has $key (list "topologySpreadConstraints" "securityContext" "enabled" "clients"
  "monitoring" "publishHttp" "allocateLoadBalancerNodePorts" "slowlogLogSlowerThan"
  "privateChannels" "leases") -}}
{{- if or $value (and $mayBeEmpty (not (kindIs "invalid" $value))) -}}
{{- $_ := set $kept $key $value -}}
{{- end -}}
{{- end -}}
{{- with $kept }}{{ toYaml . }}{{ end -}}
{{- end -}}
