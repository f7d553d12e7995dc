{{- if .Values.serviceMonitor.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "ringkv.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "ringkv.labels" . | nindent 4 }}
    {{- with .Values.serviceMonitor.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  selector:
    matchLabels:
      {{- include "ringkv.selector" . | nindent 6 }}
  endpoints:
    - port: http
      path: /metrics
      interval: {{ .Values.serviceMonitor.interval }}
{{- end }}
{{- /* After `helm upgrade --reuse-values` from an earlier release, newer values do not exist. */}}
{{- if (.Values.podMonitor).enabled }}
{{- $routers := dict "suffix" "routers" "label" "router" "component" "router" "port" "http" }}
{{- $storage := dict "suffix" "storage" "label" "node" "component" "storage" "port" "metrics" }}
{{- range list $routers $storage }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ include "ringkv.name" $ }}-{{ .suffix }}
  namespace: {{ $.Release.Namespace | quote }}
  labels:
    {{- include "ringkv.labels" $ | nindent 4 }}
    {{- with $.Values.podMonitor.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  namespaceSelector:
    {{- with $.Values.watchNamespaces }}
    matchNames:
      {{- toYaml . | nindent 6 }}
    {{- else }}
    any: true
    {{- end }}
  selector:
    matchLabels:
      app.kubernetes.io/component: {{ .label }}
    matchExpressions:
      - key: ringkv.dev/cluster
        operator: Exists
  podMetricsEndpoints:
    - port: {{ .port }}
      path: /metrics
      interval: {{ $.Values.podMonitor.interval | default "30s" }}
      relabelings:
        # NAMESPACE/NAME, as in the operator's own metrics.
        - action: replace
          sourceLabels: [__meta_kubernetes_namespace, __meta_kubernetes_pod_label_ringkv_dev_cluster]
          separator: /
          targetLabel: kvcluster
        - action: replace
          replacement: {{ .component }}
          targetLabel: component
{{- end }}
{{- end }}
{{- if (.Values.grafanaDashboard).enabled }}
{{- with .Values.grafanaDashboard }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "ringkv.name" $ }}-dashboard
  namespace: {{ .namespace | default $.Release.Namespace | quote }}
  labels:
    {{- include "ringkv.labels" $ | nindent 4 }}
    {{- .labels | default (dict "grafana_dashboard" "1") | toYaml | nindent 4 }}
  {{- with .annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
data:
  ringkv.json: |
    {{- $.Files.Get "files/dashboard.json" | trim | nindent 4 }}
{{- end }}
{{- end }}
