# The settings of the operator's chart. Helm checks every value against values.schema.json.

image:
  # The image of the operator and of the sidecars. To build it yourself: docker build -t metamaster:0.5.0 .
  repository: metamaster
  # Defaults to the chart's appVersion.
  tag: ""
  # A digest such as sha256:... If set, tag is ignored.
  digest: ""
  pullPolicy: IfNotPresent
# The Secrets for pulling the image. The pods of members, backups and drills use the same names,
# so also create these Secrets in each namespace that has a MetaMasterCluster.
imagePullSecrets: []

# The image of the sidecars, unless a MetaMasterCluster sets spec.sidecar.image. Defaults to the operator's image.
# A new value doesn't restart members. They get the new image when their pods are next replaced.
sidecarImage: ""

# Manage a single namespace. By default the operator manages all namespaces.
# With a single namespace, neither the operator nor the members can read nodes. The operator then notices a failed
# node later, and doesn't switch over before a node drain. Without a successor, some failovers also take longer.
watchNamespace: ""

crds:
  # Install the CustomResourceDefinition and upgrade it with the chart.
  # Uninstalling the chart keeps the definition, all MetaMasterClusters and their data.
  install: true

# The number of operator pods. One is active, and the others wait to replace it.
# Failover of your clusters doesn't depend on the operator.
replicas: 2
# debug, info, warn or error.
logLevel: info
# The operator's resources. The defaults are enough for about 1,000 MetaMasterClusters and 5,000 nodes.
# Raise the memory limit before the metric metamaster_operator_cache_used_ratio reaches 1.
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

# NetworkPolicies that limit who can connect to the operator and to the members. A sidecar serves its
# status and metrics on port 8400, and accepts connections from other members on port 8399.
networkPolicy:
  enabled: false
  # The namespaces with MetaMasterClusters. Defaults to watchNamespace.
  memberNamespaces: []
  # Who may read metrics, as in a NetworkPolicy's `from`, for example:
  # - namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: monitoring}}
  metricsFrom: []
  # Who may connect to the masters, in the same form. Required if there are member namespaces. With [],
  # only the clients that your own NetworkPolicies admit can connect.
  clientsFrom: null

tls:
  # A Secret in the release's namespace with tls.crt, tls.key and ca.crt. The operator and
  # Prometheus use this client certificate to connect to the members of clusters that set spec.sidecar.tls.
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

# Installs three ValidatingAdmissionPolicies. The last two apply in all namespaces.
# - One limits what the operator's ServiceAccount can write. SECURITY.md says what it prevents.
# - One rejects your changes to a cluster's StatefulSet, because the operator would undo them.
# - One rejects Service manifests from before an adoption, because they could route clients around the sidecar.
admissionPolicy:
  enabled: true
  # The operator may write only to namespaces with all of these labels.
  # By default it may write to every namespace whose name doesn't start with kube-.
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
  # The URL at which you publish docs/runbooks, without a trailing slash. It must show that folder's README.md.
  # Each alert's runbook_url is this URL with the alert's name in lower case as the anchor.
  runbookBaseUrl: ""
  # Names of alerts to leave out.
  disabled: []

# A ConfigMap with a Grafana dashboard, for Grafana's dashboard sidecar.
dashboard:
  enabled: false
  labels:
    grafana_dashboard: "1"
  annotations: {}
