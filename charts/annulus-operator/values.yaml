# Number of the operator's pods. One of them works. Another one takes over within 15 seconds if its node is lost. Stores serve
# without any of them.
replicas: 2

# Lets the drain of a node evict one of several pods of the operator at a time.
podDisruptionBudget:
  enabled: true

# Labels of all objects of this chart, besides its own.
commonLabels: {}

# More objects to install, such as an ExternalSecret: as YAML, or as text. Both may contain templates.
extraObjects: []

# The image of the operator.
image:
  repository: annulus/operator
  # Empty: the chart's appVersion. A tag such as "1.10" needs quotes, because YAML would read it as 1.1.
  tag: ""
  # Always, IfNotPresent or Never.
  pullPolicy: IfNotPresent

# The image of members whose StorageCluster names none. A store keeps the image that it was created with, also if this value changes. Its
# spec.image changes it.
nodeImage:
  repository: annulus/node
  # Empty: the chart's appVersion.
  tag: ""

# Secrets of this namespace with which the operator's image is pulled, as names or as in a pod (`- name: registry`). Members have theirs in
# their StorageCluster.
imagePullSecrets: []

# The namespaces whose StorageClusters the operator serves. Empty: all. With a list, it has permissions for pods, volumes and so on only in
# these namespaces, which must exist. Two releases must not serve the same namespace: the stores there reject one of them.
namespaces: []

# text or json.
logFormat: json

# error, warn, info, debug or trace, or directives such as info,annulus_operator=debug.
logLevel: info

# Resources of the operator. It has no limit of processor time, because that would delay it when stores need it. Set `limits.cpu` if a
# quota of the namespace requires one.
resources:
  requests:
    cpu: 10m
    memory: 32Mi
  limits:
    memory: 64Mi

# The priority class of the operator's pods, such as system-cluster-critical. Empty: the cluster's default.
priorityClassName: ""

# Labels of the nodes that the operator may run on.
nodeSelector: {}

# Taints of nodes that the operator tolerates. Besides these, its pods leave a lost node after 30 seconds.
tolerations: []

# Affinity of the operator's pods. Empty: they prefer different nodes.
affinity: {}

# Labels of the operator's pods, besides the chart's own.
podLabels: {}

# Annotations of the operator's pods.
podAnnotations: {}

# Creates a NetworkPolicy that allows only connections to the ports that the operator serves, from everywhere. Its own connections are not
# limited.
networkPolicy:
  enabled: false

# Gives every store a NetworkPolicy that allows its peer and admin ports only to its members and the operator. The policy allows the client
# port to all sources, unless another NetworkPolicy selects the members. Turn it off if custom resources of your network plugin restrict
# that port.
memberNetworkPolicy:
  enabled: true

# Adds a sidecar that serves the store at 127.0.0.1 to new pods with the annotation annulus.dev/inject: CLUSTER, and to those whose namespace has
# a label of that name and value. Pods of kube-system, kube-public, kube-node-lease and of this release's namespace get none.
injection:
  enabled: true
  # What happens to pods that ask for a sidecar while no operator responds. Ignore: they start without one. Fail: they are rejected, and their
  # controller tries again. In namespaces with the label, that concerns all pods.
  failurePolicy: Ignore
  # What happens to pods that name a StorageCluster that their namespace does not have. refuse: they are rejected, with the reason in the events
  # of their controller. allow: they start without a sidecar. Only `kubectl` shows the warning.
  missingCluster: refuse
  # Allows pods to choose the image of their sidecar with the annotation annulus.dev/sidecar-image. The version of such a sidecar is not known.
  # Admission rules that exempt sidecars would then exempt any image.
  allowImage: false
  # The limit of processor time of sidecars whose pod has no annotation annulus.dev/sidecar-cpu-limit, such as 100m. Empty: there is none.
  # Set it if namespaces have a quota for limits.cpu: it rejects pods with a container without such a limit.
  cpuLimit: ""
  # The image of sidecars.
  image:
    # Empty: nodeImage's, with its tag.
    repository: ""
    # Empty: the chart's appVersion.
    tag: ""
    # Always, IfNotPresent or Never.
    pullPolicy: IfNotPresent
  certificates:
    # operator: the operator creates and renews the certificates of its webhook. cert-manager: cert-manager does, and must be installed.
    by: operator
    # The issuer for cert-manager. Empty: a self-signed Issuer of this release.
    issuer:
      name: ""
      # Issuer or ClusterIssuer.
      kind: Issuer

# Makes the API server reject the deletion of a StorageCluster with `deletionProtection: true`. It does not protect against the deletion of
# the namespace.
deletionProtection:
  enabled: true

# Extends the roles view, edit and admin of a namespace to its StorageClusters and StorageAccess resources.
aggregateRoles:
  enabled: true

# The operator always serves metrics at port 8080 under /metrics. serviceMonitor and alerts need the Prometheus operator.
metrics:
  tls:
    # A Secret with tls.crt, tls.key and ca.crt. With it, the port also accepts https, and the ServiceMonitor uses that. The certificate
    # needs the name of the operator's Service, such as annulus-operator.annulus-system.svc.
    secretName: ""
  # Makes Prometheus collect the metrics.
  serviceMonitor:
    enabled: false
    # Time between two collections.
    interval: 30s
    # Labels by which Prometheus finds the ServiceMonitor.
    labels: {}
  # Alerts for stores that are not available or may soon not be, for an operator that fails or does not run, and for missing or old sidecars.
  # Those that also work without the operator need kube-state-metrics.
  alerts:
    enabled: false
    # Alerts when a certificate expires within this time. It must be less than a third of spec.tls.certificateLifetime of every store.
    certificateExpiryHours: 336
    # Labels by which Prometheus finds the rules.
    labels: {}
