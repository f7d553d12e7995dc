{{- if .Values.rbac.create }}
# Permissions for leader election.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ include "ringkv.name" . }}-leader
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "ringkv.labels" . | nindent 4 }}
rules:
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: [ringkv-operator]
    verbs: [get, patch, update]
  # RBAC cannot restrict create by resource name.
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [create]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ include "ringkv.name" . }}-leader
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "ringkv.labels" . | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ include "ringkv.name" . }}-leader
subjects:
  {{- include "ringkv.subject" . | nindent 2 }}
{{- range .Values.watchNamespaces }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ include "ringkv.clusterName" $ }}
  namespace: {{ . | quote }}
  labels:
    {{- include "ringkv.labels" $ | nindent 4 }}
rules:
  {{- include "ringkv.rules" $ | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ include "ringkv.clusterName" $ }}
  namespace: {{ . | quote }}
  labels:
    {{- include "ringkv.labels" $ | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ include "ringkv.clusterName" $ }}
subjects:
  {{- include "ringkv.subject" $ | nindent 2 }}
{{- end }}
{{- if or (not .Values.watchNamespaces) .Values.rbac.readNodes }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ include "ringkv.clusterName" . }}
  labels:
    {{- include "ringkv.labels" . | nindent 4 }}
rules:
  {{- if not .Values.watchNamespaces }}
  {{- include "ringkv.rules" . | nindent 2 }}
  {{- end }}
  {{- include "ringkv.nodeRules" . | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ include "ringkv.clusterName" . }}
  labels:
    {{- include "ringkv.labels" . | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: {{ include "ringkv.clusterName" . }}
subjects:
  {{- include "ringkv.subject" . | nindent 2 }}
{{- end }}
{{- end }}
