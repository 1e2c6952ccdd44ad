# helm checks every value against values.schema.json.

image:
  # The image of the operator and of the sidecars. To build it yourself: docker build -t metamaster:0.2.0 .
  repository: metamaster
  # Defaults to the chart's appVersion.
  tag: ""
  # A digest such as sha256:... If set, tag is ignored.
  digest: ""
  pullPolicy: IfNotPresent
# Members, backups and drills get them too. Create Secrets with these names in their namespaces.
imagePullSecrets: []

# The image of the sidecars, unless a MetaMasterCluster sets spec.sidecar.image. Defaults to the operator's image.
# A new value doesn't restart members: they get it when their pods are next replaced.
sidecarImage: ""

# Manage a single namespace. By default the operator manages all namespaces.
# With a single namespace the operator can't read nodes. A failover after the loss of a node then waits for the whole
# lease, and draining a node doesn't move the primary beforehand.
watchNamespace: ""

crds:
  # Install the CustomResourceDefinition and upgrade it with the chart.
  # Uninstalling the chart keeps it, together with all MetaMasterClusters and their data.
  install: true

# One replica is active, the others are on standby. Failover of your clusters doesn't depend on the operator.
replicas: 2
# debug, info, warn or error.
logLevel: info
# Enough for about 1,000 MetaMasterClusters and 5,000 nodes. Raise the memory limit before the metric
# metamaster_operator_cache_used_ratio reaches 1.
resources:
  requests:
    cpu: 50m
    memory: 128Mi
  limits:
    memory: 768Mi

nameOverride: ""
fullnameOverride: ""
podLabels: {}
podAnnotations: {}
nodeSelector: {}
tolerations: []
# By default the replicas prefer different zones.
affinity: {}
priorityClassName: ""
# By default the replicas are spread over nodes if possible.
topologySpreadConstraints: []
extraEnv: []

podDisruptionBudget:
  enabled: true

# Limits who can connect to the operator and to the sidecars: port 8400 serves status and metrics, and
# port 8399 is for other members.
networkPolicy:
  enabled: false
  # The namespaces with MetaMasterClusters. Defaults to watchNamespace.
  memberNamespaces: []
  # Who may read metrics, as in a NetworkPolicy's `from`, for example:
  # - namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: monitoring}}
  metricsFrom: []

tls:
  # A Secret in the release's namespace with tls.crt, tls.key and ca.crt. The operator and
  # Prometheus use this client certificate to read members that set spec.sidecar.tls.
  secretName: ""

serviceAccount:
  create: true
  # Defaults to the full name of the release. Required if create is false.
  name: ""
  annotations: {}

rbac:
  create: true
  # Let users with the ClusterRoles view, edit and admin read or manage MetaMasterClusters.
  aggregate: true

# A ValidatingAdmissionPolicy that limits what the operator's ServiceAccount can write. SECURITY.md says what it prevents.
# Two more refuse changes to a cluster's StatefulSet and old manifests of its Services, in all namespaces.
admissionPolicy:
  enabled: true
  # The operator may write only to namespaces with all of these labels. By default it may write to all but kube-*.
  namespaceLabels: {}

# podMonitor and prometheusRule need the Prometheus operator.
podMonitor:
  enabled: false
  interval: 15s
  # Labels that your Prometheus selects PodMonitors by.
  labels: {}

prometheusRule:
  enabled: false
  # Labels that your Prometheus selects PrometheusRules by.
  labels: {}
  # The URL at which you publish docs/runbooks, without a trailing slash. Used for the runbook_url of the alerts.
  runbookBaseUrl: ""
  # Names of alerts to leave out.
  disabled: []

# A ConfigMap with a Grafana dashboard, for Grafana's dashboard sidecar.
dashboard:
  enabled: false
  labels:
    grafana_dashboard: "1"
  annotations: {}
