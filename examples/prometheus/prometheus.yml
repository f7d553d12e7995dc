# Scrapes ringkv without the Prometheus Operator, with the labels that the chart's alerts and
# dashboard expect. Copy the jobs into your configuration. Prometheus must be allowed to list and
# watch pods. See docs/operate/monitoring.md.
global:
  scrape_interval: 30s

scrape_configs:
  - job_name: ringkv-operator
    kubernetes_sd_configs:
      - role: pod
        selectors:
          - role: pod
            label: app.kubernetes.io/name=ringkv-operator
    relabel_configs:
      - action: keep
        source_labels: [__meta_kubernetes_pod_phase, __meta_kubernetes_pod_container_port_name]
        regex: Running;http
      - source_labels: [__meta_kubernetes_namespace]
        target_label: namespace
      - source_labels: [__meta_kubernetes_pod_name]
        target_label: pod
      # The alerts select the operator by its Service, which is named after its Deployment.
      - source_labels: [__meta_kubernetes_pod_controller_name]
        regex: (.+)-[^-]+
        replacement: ${1}-metrics
        target_label: service

  - job_name: ringkv
    kubernetes_sd_configs:
      - role: pod
        selectors:
          - role: pod
            label: ringkv.dev/cluster
    relabel_configs:
      - action: keep
        source_labels:
          - __meta_kubernetes_pod_label_app_kubernetes_io_component
          - __meta_kubernetes_pod_container_port_name
        regex: router;http|node;metrics
      - action: drop
        source_labels: [__meta_kubernetes_pod_phase]
        regex: Failed|Succeeded
      - source_labels: [__meta_kubernetes_namespace]
        target_label: namespace
      - source_labels: [__meta_kubernetes_pod_name]
        target_label: pod
      - source_labels: [__meta_kubernetes_namespace, __meta_kubernetes_pod_label_ringkv_dev_cluster]
        separator: /
        target_label: kvcluster
      - source_labels: [__meta_kubernetes_pod_label_app_kubernetes_io_component]
        target_label: component
      - source_labels: [component]
        regex: node
        replacement: storage
        target_label: component
