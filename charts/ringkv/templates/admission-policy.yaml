{{- if .Values.admissionPolicy.enabled }}
{{- /*
Scaling down the StatefulSet directly stops shards that still hold data, and their keys are
unavailable until the operator reverts the change. The policy does not affect deletion, garbage
collection, the StatefulSet controller or status updates, because none of them updates spec.replicas.
*/}}
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ include "ringkv.clusterName" . }}-replicas
  labels:
    {{- include "ringkv.labels" . | nindent 4 }}
spec:
  failurePolicy: Fail
  matchConstraints:
    {{- with .Values.watchNamespaces }}
    namespaceSelector:
      matchExpressions:
        - key: kubernetes.io/metadata.name
          operator: In
          values:
            {{- toYaml . | nindent 12 }}
    {{- end }}
    resourceRules:
      - apiGroups: [apps]
        apiVersions: ["*"]
        resources: [statefulsets, statefulsets/scale]
        operations: [UPDATE]
  matchConditions:
    # A Scale object omits spec.replicas if it is 0.
    - name: replicas-change
      expression: object.spec.?replicas.orValue(0) != oldObject.spec.?replicas.orValue(0)
    # Match on the selector, which is immutable and is the only identifying field that a Scale has.
    - name: of-a-kvcluster
      expression: >-
        request.?subResource.orValue('') == 'scale'
        ? oldObject.?status.?selector.orValue('').split(',').exists(part,
          part.startsWith('ringkv.dev/cluster='))
        : 'ringkv.dev/cluster' in oldObject.spec.selector.?matchLabels.orValue({})
    - name: not-by-the-operator
      expression: >-
        request.userInfo.username !=
        'system:serviceaccount:{{ .Release.Namespace }}:{{ include "ringkv.serviceAccount" . }}'
  validations:
    # A Scale does not carry the StatefulSet's annotations, so `kubectl scale` is always rejected.
    - expression: >-
        request.?subResource.orValue('') == '' &&
        object.metadata.?annotations[?'ringkv.dev/break-glass'].orValue('') == 'true'
      messageExpression: >-
        'only the operator may scale this StatefulSet, because it must move the data first: use'
        + ' "kubectl --namespace ' + request.namespace + ' scale kvcluster/' + request.name
        + ' --replicas=' + (object.spec.?replicas.orValue(0) == 0 ? 'N' : string(object.spec.replicas))
        + '" instead. To override this in an emergency, set the annotation ringkv.dev/break-glass to'
        + ' "true" on the StatefulSet, and change spec.replicas with "kubectl patch", not with'
        + ' "kubectl scale"'
      reason: Forbidden
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: {{ include "ringkv.clusterName" . }}-replicas
  labels:
    {{- include "ringkv.labels" . | nindent 4 }}
spec:
  policyName: {{ include "ringkv.clusterName" . }}-replicas
  validationActions: [Deny]
{{- end }}
