# Number of operator pods. One pod is active. If its node is lost, another pod takes over within 15 seconds. Stores keep
# serving requests while no operator is running.
replicas: 2

# Creates a PodDisruptionBudget, so that node drains evict one operator pod at a time. Ignored with fewer than 2
# replicas.
podDisruptionBudget:
  enabled: true

# Extra labels for all objects of this chart.
commonLabels: {}

# Extra objects to install, such as an ExternalSecret. Each item is an object or a string, and may contain templates.
extraObjects: []

# Container image of the operator.
image:
  repository: annulus/operator
  # Defaults to the chart's appVersion. Quote a tag such as "1.10", because YAML reads it as 1.1.
  tag: ""
  # Always, IfNotPresent or Never.
  pullPolicy: IfNotPresent

# Default container image of members, used if a StorageCluster has no spec.image. Changing this value only affects new
# stores. To upgrade an existing store, set its spec.image.
nodeImage:
  repository: annulus/node
  # Defaults to the chart's appVersion.
  tag: ""

# Secrets in the release's namespace for pulling the operator image. Write each as `- registry` or `- name: registry`.
# Pull secrets of members are set in their StorageCluster.
imagePullSecrets: []

# Namespaces in which the operator manages StorageClusters. If empty, it manages all namespaces. Otherwise it gets
# permissions for pods, volumes and other objects only in the listed namespaces, which must exist. Do not let two
# releases manage the same namespace: its stores would reject one of the two operators.
namespaces: []

# Log format: text or json.
logFormat: json

# Log level: error, warn, info, debug or trace. Also accepts filters such as info,annulus_operator=debug.
logLevel: info

# CPU and memory of the operator. There is no CPU limit by default, because it would throttle the operator when stores
# need it. Set `limits.cpu` if a ResourceQuota requires it.
resources:
  requests:
    cpu: 10m
    memory: 32Mi
  limits:
    memory: 64Mi

# User of the operator, the members, the Jobs and the sidecars. Fixed: 65532. Assigned: the pods name no user and no group,
# and the platform assigns them. Auto: Assigned on OpenShift, and Fixed elsewhere.
podUser: Auto

# PriorityClass of the operator pods, such as system-cluster-critical. If empty, the cluster's default is used.
priorityClassName: ""

# Node selector of the operator pods.
nodeSelector: {}

# Tolerations of the operator pods. By default, the pods are evicted from a lost node after 30 seconds.
tolerations: []

# Affinity of the operator pods. If empty, the pods prefer to run on different nodes.
affinity: {}

# Extra labels for the operator pods.
podLabels: {}

# Extra annotations for the operator pods.
podAnnotations: {}

# Creates a NetworkPolicy for the operator pods. It allows ingress from any source, but only to the operator's ports. It
# does not restrict egress.
networkPolicy:
  enabled: false

# Creates a NetworkPolicy for every store, so that only its members and the operator can reach the peer and admin ports.
# The policy opens the client port to all sources, unless another NetworkPolicy selects the members. Disable this if you
# restrict the client port with custom resources of your network plugin.
memberNetworkPolicy:
  enabled: true

# Injects a sidecar that serves the store at 127.0.0.1 into new pods. To request a sidecar, set `annulus.dev/inject:
# CLUSTER` as an annotation on the pod or as a label on its namespace. Pods in kube-system, kube-public, kube-node-lease
# and the release's namespace never get a sidecar.
injection:
  enabled: true
  # Handling of pods that request a sidecar while no operator responds. In a labelled namespace, this affects all pods.
  #   Ignore: the pod starts without a sidecar.
  #   Fail: the pod is rejected, and its controller retries.
  failurePolicy: Ignore
  # Handling of pods that request a StorageCluster that does not exist in their namespace.
  #   refuse: the pod is rejected. The events of its controller show the reason.
  #   allow: the pod starts without a sidecar. Only the client that creates the pod gets a warning.
  missingCluster: refuse
  # Lets pods choose their sidecar image with the annotation annulus.dev/sidecar-image. The operator can't check the
  # version of such a sidecar. A pod could also use it to bypass admission rules that exempt sidecars.
  allowImage: false
  # Default CPU limit of sidecars, such as 100m. If empty, there is no limit. The pod annotation
  # annulus.dev/sidecar-cpu-limit overrides it. Set it if a namespace has a quota for limits.cpu, because the quota
  # rejects pods in which a container has no CPU limit.
  cpuLimit: ""
  # Container image of sidecars.
  image:
    # If empty, the repository and tag of nodeImage are used.
    repository: ""
    # Defaults to the chart's appVersion.
    tag: ""
    # Always, IfNotPresent or Never.
    pullPolicy: IfNotPresent
  certificates:
    # Component that creates and renews the webhook's certificates: operator or cert-manager. cert-manager must already
    # be installed.
    by: operator
    # Issuer for cert-manager. If the name is empty, the chart creates a self-signed Issuer.
    issuer:
      name: ""
      # Issuer or ClusterIssuer.
      kind: Issuer

# Makes the API server reject the deletion of a StorageCluster with `deletionProtection: true`. It does not protect against the deletion of
# the namespace.
deletionProtection:
  enabled: true

# Gives the built-in roles view, edit and admin access to StorageCluster and StorageAccess resources.
aggregateRoles:
  enabled: true

# The operator always serves /metrics on port 8080. serviceMonitor, podMonitor and alerts require the Prometheus
# operator. See docs/monitoring.md.
metrics:
  tls:
    # Name of a Secret with tls.crt, tls.key and ca.crt. If set, the port also accepts HTTPS, and the ServiceMonitor
    # uses HTTPS. The certificate must be valid for the operator's Service, such as annulus-operator.annulus-system.svc.
    secretName: ""
  # Creates a ServiceMonitor, so that Prometheus scrapes the operator.
  serviceMonitor:
    enabled: false
    # Scrape interval.
    interval: 30s
    # Extra labels, to match the serviceMonitorSelector of your Prometheus.
    labels: {}
  # Creates PodMonitors, so that Prometheus scrapes the members of all stores on their client port.
  podMonitor:
    enabled: false
    # Scrape interval.
    interval: 30s
    # Extra labels, to match the podMonitorSelector of your Prometheus.
    labels: {}
    # Stores that require TLS or credentials. Each gets its own PodMonitor in its namespace, which must exist. All other
    # stores are scraped over plain HTTP.
    #   - namespace: shop
    #     name: demo
    #     # Secret in that namespace whose key `token` has the right `metrics`. Omit it if the store is Open.
    #     tokenSecret: prometheus-token
    secureStores: []
    # Relabelling of the members' samples, for example to drop metrics.
    metricRelabelings: []
  # Creates ConfigMaps with dashboards for the stores and the operator. The sidecar of Grafana's chart loads them.
  dashboards:
    enabled: false
    # Namespace of the ConfigMaps. If empty, the release's namespace is used.
    namespace: ""
    # Extra labels. The ConfigMaps also have the label `grafana_dashboard: "1"`, unless you set another value here.
    labels: {}
    # Extra annotations, such as `grafana_folder: Annulus`.
    annotations: {}
  # Creates a PrometheusRule with alerts about stores, the operator and sidecars. See docs/troubleshooting.md#alerts.
  # AnnulusOperatorMissing, AnnulusMembersNotReady and AnnulusMembersLost use kube-state-metrics. The alerts about quotas,
  # limits and faults need podMonitor.
  alerts:
    enabled: false
    # Alert when a certificate expires within this number of hours. It must be less than a third of
    # spec.tls.certificateLifetime of every store.
    certificateExpiryHours: 336
    # Alert when a scheduled backup has not succeeded this number of hours after its time. It must be more than the
    # duration of a backup.
    backupDelayHours: 2
    # Alert when the last point of a standby is this number of seconds older than its delay. The operator reads the point
    # every ten seconds, so the number must be more than that plus the intervals of the archive and of the scrapes.
    standbyLagSeconds: 300
    # URL at which you publish docs/troubleshooting.md, such as https://example.com/annulus/docs/troubleshooting.md. If
    # set, every alert gets a runbook_url annotation that links to its section of that page.
    runbookUrl: ""
    # Extra labels, to match the ruleSelector of your Prometheus.
    labels: {}
