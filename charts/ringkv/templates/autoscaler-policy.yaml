{{/* Matches the changes that a HorizontalPodAutoscaler makes to a KvCluster of any API version. */}}
{{- define "ringkv.autoscalerRequests" -}}
matchConstraints:
  {{- with .Values.watchNamespaces }}
  namespaceSelector:
    matchExpressions:
      - key: kubernetes.io/metadata.name
        operator: In
        values:
          {{- toYaml . | nindent 10 }}
  {{- end }}
  resourceRules:
    - apiGroups: [ringkv.dev]
      apiVersions: ["*"]
      resources: [kvclusters/scale]
      operations: [UPDATE]
matchConditions:
  - name: by-the-autoscaler
    expression: >-
      request.userInfo.username in ['system:kube-controller-manager',
      'system:serviceaccount:kube-system:horizontal-pod-autoscaler']
{{- end -}}

{{- if .Values.admissionPolicy.enabled }}
{{- /*
A pause empties an autoscaler's stabilization windows, so its first sample afterwards could add or
remove shards. The operator marks the selector until the windows have filled again. The autoscaler
records each recommendation before it writes, so a refused change still counts as a sample.
*/}}
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ include "ringkv.clusterName" . }}-autoscaler
  labels:
    {{- include "ringkv.labels" . | nindent 4 }}
spec:
  failurePolicy: Ignore
  {{- include "ringkv.autoscalerRequests" . | nindent 2 }}
  variables:
    - name: direction
      expression: "object.spec.?replicas.orValue(0) > oldObject.spec.replicas ? 'up' : 'down'"
  validations:
    - expression: >-
        !('ringkv.dev/autoscaling!=' + variables.direction in
        oldObject.?status.?selector.orValue('').split(','))
      messageExpression: >-
        'the autoscaler may scale ' + variables.direction + ' once its stabilization window has'
        + ' filled again after a pause; no action is needed, and kubectl scale works at once'
      reason: Forbidden
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: {{ include "ringkv.clusterName" . }}-autoscaler
  labels:
    {{- include "ringkv.labels" . | nindent 4 }}
spec:
  policyName: {{ include "ringkv.clusterName" . }}-autoscaler
  validationActions: [Deny]
---
{{- /*
A cluster without spec.copies gives up replication below three pods, which only a person may decide.
A Scale does not have that field, so the namespace's KvClusters are the policy's parameters. With
the failure policy Fail, every kubectl scale would be refused until the API server knows their CRD.
*/}}
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ include "ringkv.clusterName" . }}-replication
  labels:
    {{- include "ringkv.labels" . | nindent 4 }}
spec:
  failurePolicy: Ignore
  paramKind:
    apiVersion: ringkv.dev/v1alpha1
    kind: KvCluster
  {{- include "ringkv.autoscalerRequests" . | nindent 2 }}
    - name: of-this-cluster
      expression: params.metadata.name == request.name
    - name: below-three-pods
      expression: oldObject.spec.replicas >= 3 && object.spec.?replicas.orValue(0) < 3
  validations:
    # Volumes below 1Gi have no replicas to lose, and neither has a cluster of an earlier release.
    - expression: >-
        has(params.spec.copies) || !params.?status.?copies.orValue('').endsWith('/3') &&
        (quantity(params.spec.storage.size).isLessThan(quantity('1Gi')) ||
        params.?status.?version.?current.orValue('0.6') != '0.6')
      message: >-
        with fewer than three pods, the cluster would give up replication: set the autoscaler's
        minReplicas to 3, or set spec.copies to 1
      reason: Forbidden
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: {{ include "ringkv.clusterName" . }}-replication
  labels:
    {{- include "ringkv.labels" . | nindent 4 }}
spec:
  policyName: {{ include "ringkv.clusterName" . }}-replication
  paramRef:
    selector: {}
    parameterNotFoundAction: Allow
  validationActions: [Deny]
{{- end }}
