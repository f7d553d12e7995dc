{{- define "kvcluster.name" -}}
{{- .Values.fullnameOverride | default .Release.Name -}}
{{- end -}}

{{- define "kvcluster.labels" -}}
app.kubernetes.io/name: kvcluster
app.kubernetes.io/instance: {{ .Release.Name }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/part-of: ringkv
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" }}
{{- end -}}

{{/*
Renders a section of the spec without its empty values, so that the CRD's defaults apply. Two empty
values are meaningful and are kept: empty topologySpreadConstraints disable the default spreading
across nodes and zones, and an empty securityContext removes the fixed user and group.
*/}}
{{- define "kvcluster.omitEmpty" -}}
{{- $kept := dict -}}
{{- range $key, $value := . -}}
{{- $mayBeEmpty := has $key (list "topologySpreadConstraints" "securityContext") -}}
{{- if or $value (and $mayBeEmpty (not (kindIs "invalid" $value))) -}}
{{- $_ := set $kept $key $value -}}
{{- end -}}
{{- end -}}
{{- with $kept }}{{ toYaml . }}{{ end -}}
{{- end -}}
