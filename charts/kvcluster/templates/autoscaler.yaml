{{- if .Values.autoscaling.enabled }}
{{- with .Values.autoscaling }}
{{- if lt (int .maxReplicas) (int .minReplicas) }}
{{- fail "autoscaling.maxReplicas must not be less than autoscaling.minReplicas" }}
{{- end }}
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata:
  name: {{ include "kvcluster.name" $ | quote }}
  namespace: {{ $.Release.Namespace | quote }}
  labels:
    {{- include "kvcluster.labels" $ | nindent 4 }}
  annotations:
    # Argo CD would report a pause or hibernation as Degraded.
    argocd.argoproj.io/ignore-healthcheck: "true"
spec:
  # Target the KvCluster, never its StatefulSet: the operator must move the data first.
  scaleTargetRef:
    apiVersion: ringkv.dev/v1alpha1
    kind: KvCluster
    name: {{ include "kvcluster.name" $ | quote }}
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
