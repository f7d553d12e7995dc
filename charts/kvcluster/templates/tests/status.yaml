{{- $name := include "kvcluster.name" . }}
{{- $host := printf "$(%s_SERVICE_HOST)" (include "kvcluster.httpService" . | upper | replace "-" "_") }}
{{- $own := printf "ghcr.io/ringkv/ringkv:%s" .Chart.AppVersion }}
{{- $hasTls := kindIs "map" .Values.tls }}
{{- $hasPassword := not (include "kvcluster.isAnonymous" .) }}
{{- $secrets := dict }}
{{- if .Values.auth.usersSecret }}
{{- $_ := set $secrets "auth" (printf "%s-user-ringkv-operator" $name) }}
{{- else if $hasPassword }}
{{- $_ := set $secrets "auth" (.Values.auth.existingSecret | default (printf "%s-auth" $name)) }}
{{- end }}
{{- if $hasTls }}
{{- $_ := set $secrets "internal-tls" (printf "%s-internal-tls" $name) }}
{{- end }}
# Requests the cluster's status from the routers. If the Service does not exist yet or no router
# responds, the container fails and restarts with up-to-date Service environment variables.
apiVersion: v1
kind: Pod
metadata:
  name: {{ $name }}-test
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "kvcluster.labels" . | nindent 4 }}
    ringkv.dev/test-of: {{ $name | quote }}
  annotations:
    helm.sh/hook: test
    # Keep the pod until the next test so that its log stays available.
    helm.sh/hook-delete-policy: before-hook-creation
spec:
  restartPolicy: OnFailure
  activeDeadlineSeconds: 120
  automountServiceAccountToken: false
  {{- with .Values.imagePullSecrets }}
  imagePullSecrets:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  securityContext:
    {{- include "kvcluster.securityContext" .Values.router | nindent 4 }}
  containers:
    - name: status
      image: {{ coalesce .Values.tests.image .Values.image $own | quote }}
      {{- with .Values.imagePullPolicy }}
      imagePullPolicy: {{ . }}
      {{- end }}
      args:
        - status
        - --url
        - {{ .Values.tests.url | default (printf "http://%s:5000" $host) | quote }}
        {{- if .Values.auth.usersSecret }}
        # The users file may restrict the single password.
        - --user
        - ringkv-operator
        {{- end }}
        {{- if $hasPassword }}
        - --password-file
        - /etc/ringkv/auth/password
        {{- end }}
      resources:
        requests:
          cpu: 10m
          memory: 16Mi
        limits:
          memory: 64Mi
      securityContext:
        {{- include "kvcluster.containerSecurityContext" .Values.router | nindent 8 }}
      {{- if $hasTls }}
      # Connect as the backup Jobs do, which works by IP address and without a client certificate.
      env:
        - name: RINGKV_INTERNAL_TLS_DIR
          value: /etc/ringkv/internal-tls
      {{- end }}
      {{- with $secrets }}
      volumeMounts:
        {{- range $volume, $_ := . }}
        - name: {{ $volume }}
          mountPath: /etc/ringkv/{{ $volume }}
          readOnly: true
        {{- end }}
  volumes:
    {{- range $volume, $secret := . }}
    - name: {{ $volume }}
      secret:
        secretName: {{ $secret | quote }}
    {{- end }}
      {{- end }}
