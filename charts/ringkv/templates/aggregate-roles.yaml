{{- if and .Values.rbac.create .Values.rbac.aggregateRoles (not .Values.watchNamespaces) }}
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ include "ringkv.clusterName" . }}-view
  labels:
    {{- include "ringkv.labels" . | nindent 4 }}
    rbac.authorization.k8s.io/aggregate-to-view: "true"
    # Users who can edit KvClusters must also be able to read them.
    rbac.authorization.k8s.io/aggregate-to-edit: "true"
    rbac.authorization.k8s.io/aggregate-to-admin: "true"
rules:
  - apiGroups: [ringkv.dev]
    resources: [kvclusters]
    verbs: [get, list, watch]
  - apiGroups: [ringkv.dev]
    resources: [kvclusters/status, kvclusters/scale]
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ include "ringkv.clusterName" . }}-edit
  labels:
    {{- include "ringkv.labels" . | nindent 4 }}
    rbac.authorization.k8s.io/aggregate-to-edit: "true"
    rbac.authorization.k8s.io/aggregate-to-admin: "true"
rules:
  - apiGroups: [ringkv.dev]
    resources: [kvclusters]
    verbs: [create, update, patch, delete, deletecollection]
  - apiGroups: [ringkv.dev]
    resources: [kvclusters/scale]
    verbs: [update, patch]
{{- end }}
