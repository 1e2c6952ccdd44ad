# Argo CD's health check for a MetaMasterCluster:
#   kubectl patch configmap argocd-cm -n argocd --patch-file argocd-cm.yaml
data:
  resource.customizations.health.metamaster.io_MetaMasterCluster: |
    local status = obj.status or {}
    local found = {}
    for _, condition in ipairs(status.conditions or {}) do found[condition.type] = condition end
    local function health(word, from) return { status = word, message = from.message } end
    if status.observedGeneration ~= obj.metadata.generation or status.phase == nil then
      return { status = "Progressing", message = "Waiting for the operator." }
    end
    if found.Stalled then return health("Degraded", found.Stalled) end
    local words = {
      Healthy = "Healthy", RecentFailover = "Healthy",
      Starting = "Progressing", Updating = "Progressing", SwitchingOver = "Progressing",
      Deleting = "Progressing", WaitingForUser = "Suspended", ScaledToZero = "Suspended",
    }
    return { status = words[status.phase] or "Degraded", message = status.phase }
