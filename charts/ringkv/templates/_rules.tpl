{{/*
The operator's permissions in the namespaces that it watches. Garbage collection removes a cluster's
objects, so delete is granted only for resources that the operator deletes or adopts.
*/}}
{{- define "ringkv.rules" -}}
- apiGroups: [ringkv.dev]
  resources: [kvclusters]
  verbs: [get, list, watch]
- apiGroups: [ringkv.dev]
  resources: [kvclusters/status]
  verbs: [get, patch]
# Needed to set blockOwnerDeletion if owner reference permissions are enforced, as on OpenShift.
- apiGroups: [ringkv.dev]
  resources: [kvclusters/finalizers]
  verbs: [update]
- apiGroups: [apps]
  resources: [statefulsets, deployments]
  verbs: [get, list, watch, create, patch]
# The PVC template is immutable, so a new class or size takes a new StatefulSet. The pods stay.
# The archiver's Deployment is removed with spec.backup.continuous.
- apiGroups: [apps]
  resources: [statefulsets, deployments]
  verbs: [delete]
# delete: to remove the CronJob with spec.backup, and to replace or clean up the restore Job.
- apiGroups: [batch]
  resources: [cronjobs, jobs]
  verbs: [get, list, watch, create, patch, delete]
# delete: rolling updates replace pods one at a time. patch: a new annotation makes the kubelet
# refresh a pod's Secret volumes at once, and a deadline stops the sidecars of a Job's pod.
- apiGroups: [""]
  resources: [pods]
  verbs: [get, list, watch, patch, delete]
# The pods of a replicated cluster are evicted instead, which respects their disruption budget.
- apiGroups: [""]
  resources: [pods/eviction]
  verbs: [create]
# patch: to expand volumes and apply the retention policy. delete: to remove the PVC of a shard that
# has left the ring, or a PVC that is being replaced.
- apiGroups: [""]
  resources: [persistentvolumeclaims]
  verbs: [get, list, watch, patch, delete]
- apiGroups: [""]
  resources: [services, serviceaccounts]
  verbs: [get, list, watch, create, patch]
# To remove the Service for the HTTP port once the client Service has that port again.
- apiGroups: [""]
  resources: [services]
  verbs: [delete]
# For each cluster's own Secrets, and to check those that its spec names. The operator lists only
# Secrets with its own label, but RBAC cannot express that. Use watchNamespaces to narrow this
# access. delete: to remove the Secret of a user that no longer exists.
- apiGroups: [""]
  resources: [secrets]
  verbs: [get, list, watch, create, patch, delete]
- apiGroups: [policy]
  resources: [poddisruptionbudgets]
  verbs: [get, list, watch, create, patch]
# delete: to remove them if spec.networkPolicy.enabled is false.
- apiGroups: [networking.k8s.io]
  resources: [networkpolicies]
  verbs: [get, list, watch, create, patch, delete]
# To create the Roles of storage pods and routers. RBAC lets the operator grant only permissions
# that it holds, so those Roles are subsets of the kvclusters and endpointslices rules.
- apiGroups: [rbac.authorization.k8s.io]
  resources: [roles, rolebindings]
  verbs: [get, list, watch, create, patch]
# To adopt restored objects. Where owner reference permissions are enforced, as on OpenShift, only
# those who may delete an object may change its owner.
- apiGroups: [""]
  resources: [serviceaccounts]
  verbs: [delete]
- apiGroups: [policy]
  resources: [poddisruptionbudgets]
  verbs: [delete]
- apiGroups: [rbac.authorization.k8s.io]
  resources: [roles, rolebindings]
  verbs: [delete]
- apiGroups: [discovery.k8s.io]
  resources: [endpointslices]
  verbs: [get, list, watch]
# events: only they tell why a StatefulSet or a Job cannot create a pod. resourcequotas and
# limitranges: a storage pod is not restarted if they would refuse its successor.
- apiGroups: [""]
  resources: [events, resourcequotas, limitranges]
  verbs: [list]
- apiGroups: [events.k8s.io]
  resources: [events]
  verbs: [create, patch]
{{- end -}}

{{/* Cluster-wide read access. Without it, the operator never deletes the PVC of a dead node. */}}
{{- define "ringkv.nodeRules" -}}
# To spread replicas across nodes and zones, and to detect dead nodes.
- apiGroups: [""]
  resources: [nodes]
  verbs: [get, list, watch]
# Evidence that a volume is unreachable: the nodes that it is bound to, and attachment errors.
- apiGroups: [""]
  resources: [persistentvolumes]
  verbs: [list, watch]
- apiGroups: [storage.k8s.io]
  resources: [volumeattachments]
  verbs: [list, watch]
# To check that a new storage class exists before any volume is replaced.
- apiGroups: [storage.k8s.io]
  resources: [storageclasses]
  verbs: [list, watch]
# To check whether a node has capacity for a replacement pod.
- apiGroups: [""]
  resources: [pods]
  verbs: [list]
{{- end -}}

{{- define "ringkv.subject" -}}
- kind: ServiceAccount
  name: {{ include "ringkv.serviceAccount" . }}
  namespace: {{ .Release.Namespace | quote }}
{{- end -}}
