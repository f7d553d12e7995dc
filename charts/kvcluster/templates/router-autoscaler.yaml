{{- if (.Values.router.autoscaling).enabled }}
{{- with .Values.router.autoscaling }}
{{- if lt (int .maxReplicas) (int .minReplicas) }}
{{- fail "router.autoscaling.maxReplicas must not be less than its minReplicas" }}
{{- end }}
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata:
  name: {{ include "kvcluster.name" $ }}-router
  namespace: {{ $.Release.Namespace | quote }}
  labels:
    {{- include "kvcluster.labels" $ | nindent 4 }}
spec:
  scaleTargetRef:
    apiVersion: apps/v1
    kind: Deployment
    name: {{ include "kvcluster.name" $ }}-router
  minReplicas: {{ int .minReplicas }}
  maxReplicas: {{ int .maxReplicas }}
  {{- with .metrics }}
  metrics:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- with .behavior }}
  behavior:
    {{- toYaml . | nindent 4 }}
  {{- end }}
{{- end }}
{{- end }}
