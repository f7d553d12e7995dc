{{/*
The pod security context. Setting one, even an empty one, removes the fixed user and group IDs so
that OpenShift can assign its own.
*/}}
{{- define "kvcluster.securityContext" -}}
{{- $context := dict "runAsNonRoot" true "seccompProfile" (dict "type" "RuntimeDefault") -}}
{{- $given := .securityContext -}}
{{- if not (kindIs "map" $given) -}}
{{- $given = dict "runAsUser" 65532 "runAsGroup" 65532 "fsGroup" 65532 -}}
{{- end -}}
{{- mergeOverwrite $context $given | toYaml -}}
{{- end -}}

{{- define "kvcluster.containerSecurityContext" -}}
{{- $context := dict "allowPrivilegeEscalation" false "readOnlyRootFilesystem" true -}}
{{- $_ := set $context "capabilities" (dict "drop" (list "ALL")) -}}
{{- mergeOverwrite $context (.containerSecurityContext | default dict) | toYaml -}}
{{- end -}}
