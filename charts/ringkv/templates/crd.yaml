{{- if .Values.crds.enabled }}
{{- /*
The file is the output of `ringkv crd`. It is not rendered as a template, because its CEL rules may
contain braces. The added annotation keeps the CRD, and so every cluster, when the chart is removed.
*/}}
{{- $crd := .Files.Get "files/kvclusters.ringkv.dev.yaml" }}
{{- $metadata := "(?m)^metadata:\n(  name: \"?kvclusters\\.ringkv\\.dev\"?)$" }}
{{- if not (regexMatch $metadata $crd) }}
{{- fail "files/kvclusters.ringkv.dev.yaml has an unexpected header, so the keep annotation cannot be added to the CRD" }}
{{- end }}
{{ regexReplaceAll $metadata $crd "metadata:\n  annotations:\n    helm.sh/resource-policy: keep\n${1}" }}
{{- end }}
