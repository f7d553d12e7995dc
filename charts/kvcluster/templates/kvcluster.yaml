# A rollback of the CRD removes v1, and `helm rollback` then fails for a release that uses it.
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: {{ include "kvcluster.name" . | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "kvcluster.labels" . | nindent 4 }}
    {{- with .Values.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
  {{- with .Values.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- /* If Helm rendered this field, every upgrade would override the autoscaler. */}}
  {{- if and (not .Values.autoscaling.enabled) .Values.replicas }}
  replicas: {{ int .Values.replicas }}
  {{- end }}
  {{- with .Values.copies }}
  copies: {{ int . }}
  {{- end }}
  {{- with .Values.replaceAfterSeconds }}
  replaceAfterSeconds: {{ int . }}
  {{- end }}
  {{- with .Values.virtualNodes }}
  virtualNodes: {{ int . }}
  {{- end }}
  {{- with .Values.placement }}
  placement: {{ . }}
  {{- end }}
  {{- with .Values.hashTags }}
  hashTags: {{ . }}
  {{- end }}
  {{- if kindIs "slice" .Values.colocatedDatabases }}
  colocatedDatabases: {{ toJson .Values.colocatedDatabases }}
  {{- end }}
  {{- with include "kvcluster.omitEmpty" .Values.eviction }}
  eviction:
    {{- . | nindent 4 }}
  {{- end }}
  {{- with include "kvcluster.omitEmpty" (.Values.limits | default dict) }}
  limits:
    {{- . | nindent 4 }}
  {{- end }}
  {{- with .Values.durability }}
  durability: {{ . }}
  {{- end }}
  {{- with .Values.maxValueBytes }}
  maxValueBytes: {{ toJson . }}
  {{- end }}
  {{- $policy := deepCopy (.Values.networkPolicy | default dict) }}
  {{- if kindIs "slice" $policy.clients }}
  {{- /* Admit the pod of `helm test`. */}}
  {{- $test := dict "matchLabels" (dict "ringkv.dev/test-of" (include "kvcluster.name" .)) }}
  {{- $_ := set $policy "clients" (append $policy.clients (dict "podSelector" $test)) }}
  {{- end }}
  {{- with include "kvcluster.omitEmpty" $policy }}
  networkPolicy:
    {{- . | nindent 4 }}
  {{- end }}
  {{- with include "kvcluster.omitEmpty" .Values.storage }}
  storage:
    {{- . | nindent 4 }}
  {{- end }}
  {{- with include "kvcluster.omitEmpty" .Values.pvcRetentionPolicy }}
  pvcRetentionPolicy:
    {{- . | nindent 4 }}
  {{- end }}
  {{- with .Values.image }}
  image: {{ . | quote }}
  {{- end }}
  {{- with .Values.clusterVersion }}
  clusterVersion: {{ . | quote }}
  {{- end }}
  {{- with .Values.imagePullPolicy }}
  imagePullPolicy: {{ . }}
  {{- end }}
  {{- with .Values.imagePullSecrets }}
  imagePullSecrets:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- with include "kvcluster.omitEmpty" .Values.node }}
  node:
    {{- . | nindent 4 }}
  {{- end }}
  router:
    replicas: {{ int .Values.router.replicas }}
    {{- if or .Values.router.autoscaled (.Values.router.autoscaling).enabled }}
    autoscaled: true
    {{- end }}
    service:
      {{- include "kvcluster.omitEmpty" .Values.router.service | nindent 6 }}
    {{- with include "kvcluster.omitEmpty" (omit .Values.router "replicas" "service" "autoscaled" "autoscaling") }}
    {{- . | nindent 4 }}
    {{- end }}
  {{- $auth := include "kvcluster.omitEmpty" (omit .Values.auth "enabled") }}
  {{- if include "kvcluster.isAnonymous" . }}
  {{- if or .Values.auth.enabled .Values.auth.existingSecret .Values.auth.usersSecret }}
  {{- $optOut := ternary "allowAnonymous=true" "auth.enabled=false" (not (empty .Values.allowAnonymous)) }}
  {{- fail (printf "%s lets anyone in, but other auth values require a login: remove it, or them" $optOut) }}
  {{- end }}
  allowAnonymous: true
  {{- else if or .Values.auth.enabled $auth }}
  auth:
    {{- $auth | default "{}" | nindent 4 }}
  {{- end }}
  {{- /* An empty map is false in a template, and `allowPlaintext: false` must be rendered. */}}
  {{- if kindIs "map" .Values.tls }}
  tls:
    {{- toYaml .Values.tls | nindent 4 }}
  {{- end }}
  {{- $isAuto := kindIs "map" .Values.rebalance.auto }}
  {{- $hasPause := not (kindIs "invalid" .Values.rebalance.autoscalerPauseSeconds) }}
  {{- $pauses := or $hasPause .Values.autoscaling.enabled }}
  {{- $windows := dict }}
  {{- $given := dict "Up" .Values.rebalance.autoscalerUpWindowSeconds "Down" .Values.rebalance.autoscalerDownWindowSeconds }}
  {{- range $direction, $seconds := $given }}
  {{- if and (kindIs "invalid" $seconds) $.Values.autoscaling.enabled }}
  {{- $seconds = dig "behavior" (print "scale" $direction) "stabilizationWindowSeconds" nil $.Values.autoscaling }}
  {{- end }}
  {{- if not (kindIs "invalid" $seconds) }}
  {{- $_ := set $windows (printf "autoscaler%sWindowSeconds" $direction) (int $seconds) }}
  {{- end }}
  {{- end }}
  {{- if or .Values.rebalance.maxBytesPerSecond .Values.rebalance.parallelHandoffs $isAuto $pauses $windows }}
  rebalance:
    {{- with $windows }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
    {{- with .Values.rebalance.maxBytesPerSecond }}
    maxBytesPerSecond: {{ toJson . }}
    {{- end }}
    {{- with .Values.rebalance.parallelHandoffs }}
    parallelHandoffs: {{ int . }}
    {{- end }}
    {{- if $isAuto }}
    auto: {{ toJson .Values.rebalance.auto }}
    {{- end }}
    {{- if $pauses }}
    autoscalerPauseSeconds: {{ ternary (int .Values.rebalance.autoscalerPauseSeconds) 120 $hasPause }}
    {{- end }}
  {{- end }}
  {{- range $section := list "backup" "restore" }}
  {{- with include "kvcluster.omitEmpty" (get $.Values $section | default dict) }}
  {{ $section }}:
    {{- . | nindent 4 }}
  {{- end }}
  {{- end }}
  {{- /* Rendering false would make Helm 4 own the field and conflict with `kubectl patch`. */}}
  {{- if .Values.paused }}
  paused: true
  {{- end }}
  {{- if .Values.hibernated }}
  hibernated: true
  {{- end }}
