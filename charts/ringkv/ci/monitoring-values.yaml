# These resources require the Prometheus Operator's CRDs.
serviceMonitor:
  enabled: true
  interval: 15s
  labels:
    release: prometheus
prometheusRule:
  enabled: true
  runbookUrl: https://wiki.example.com/ringkv
  labels:
    release: prometheus
podMonitor:
  enabled: true
  labels:
    release: prometheus
grafanaDashboard:
  enabled: true
  annotations:
    grafana_folder: Databases
