# An Argo CD health check for KvClusters. Apply it as a patch to Argo CD's ConfigMap:
#
#   kubectl --namespace argocd patch configmap argocd-cm --patch-file charts/ringkv/argocd-health.yaml
data:
  resource.customizations.health.ringkv.dev_KvCluster: |
    local status = obj.status or {}
    local conditions = {}
    for _, condition in ipairs(status.conditions or {}) do
      conditions[condition.type] = condition
    end
    local function holds(name)
      return conditions[name] ~= nil and conditions[name].status == "True"
    end

    local ready = conditions.Ready
    if ready == nil or status.observedGeneration ~= obj.metadata.generation then
      return { status = "Progressing", message = "waiting for the operator" }
    elseif ready.reason == "Paused" or ready.reason == "Hibernated" then
      return { status = "Suspended", message = ready.message }
    elseif holds("Stalled") then
      return { status = "Degraded", message = conditions.Stalled.message }
    elseif holds("Ready") then
      return { status = "Healthy", message = ready.message }
    -- The operator of 0.5.0 reports an unreplicated shard as degraded while its pod is updated.
    elseif holds("Progressing") and conditions.Progressing.reason == "Rolling" then
      return { status = "Progressing", message = ready.message }
    -- Replicas that share a node do not block readiness, so they must not fail a sync.
    elseif holds("Degraded") and conditions.Degraded.reason ~= "SharedMachine" then
      return { status = "Degraded", message = conditions.Degraded.message }
    end
    return { status = "Progressing", message = ready.message }
