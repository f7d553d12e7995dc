apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ include "ringkv.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "ringkv.labels" . | nindent 4 }}
spec:
  replicas: {{ .Values.replicas }}
  # Stop the old pod first, so that it releases its Lease and no extra capacity is needed. Recreate
  # would also wait for the old pod to disappear, which never happens on a dead node.
  strategy:
    type: RollingUpdate
    rollingUpdate:
      maxSurge: 0
      maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "ringkv.selector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "ringkv.selector" . | nindent 8 }}
        app.kubernetes.io/part-of: ringkv
        {{- with .Values.podLabels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      annotations:
        kubectl.kubernetes.io/default-container: operator
        {{- if and .Values.watchNamespaces .Values.rbac.readNodes }}
        # The operator checks its permissions only on becoming leader, so a change must restart it.
        ringkv.dev/read-nodes: "true"
        {{- end }}
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      serviceAccountName: {{ include "ringkv.serviceAccount" . }}
      automountServiceAccountToken: true
      enableServiceLinks: false
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      securityContext:
        {{- include "ringkv.securityContext" .Values | nindent 8 }}
      containers:
        - name: operator
          image: {{ include "ringkv.image" . | quote }}
          {{- with .Values.image.pullPolicy }}
          imagePullPolicy: {{ . }}
          {{- end }}
          args:
            - operator
            - --image
            - {{ include "ringkv.image" . | quote }}
            {{- range .Values.watchNamespaces }}
            - --namespace
            - {{ . | quote }}
            {{- end }}
            {{- if gt (int .Values.maxConcurrentUpgrades) 1 }}
            - --max-concurrent-upgrades
            - {{ int .Values.maxConcurrentUpgrades | quote }}
            {{- end }}
            - --http
            - '[::]:8080'
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            - name: RUST_LOG
              value: {{ .Values.logLevel | quote }}
            {{- if eq (.Values.logFormat | default "text") "json" }}
            - name: RINGKV_LOG_FORMAT
              value: json
            {{- end }}
          ports:
            - name: http
              containerPort: 8080
          livenessProbe:
            httpGet:
              path: /healthz
              port: http
            periodSeconds: 10
            failureThreshold: 6
          readinessProbe:
            httpGet:
              path: /readyz
              port: http
            periodSeconds: 5
          resources:
            {{- toYaml .Values.resources | nindent 12 }}
          securityContext:
            {{- include "ringkv.containerSecurityContext" .Values | nindent 12 }}
      {{- with .Values.nodeSelector }}
      nodeSelector:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.tolerations }}
      tolerations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.affinity }}
      affinity:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.topologySpreadConstraints }}
      topologySpreadConstraints:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ . }}
      {{- end }}
