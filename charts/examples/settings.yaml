# What members may use and how they behave. A change of any of this rolls them, one after the other.
apiVersion: annulus.dev/v1alpha1
kind: StorageCluster
metadata:
  name: tuned
spec:
  replicas: 5
  replicationFactor: 3
  # As many parts as suit the largest number of members that there will ever be; it can't be changed.
  partitions: 256
  storage:
    size: 100Gi
  resources:
    requests:
      cpu: "2"
      memory: 2Gi
    # No limit of processor time: a leader that is stopped for a moment misses its heartbeats.
    limits:
      memory: 4Gi
  settings:
    maxValueBytes: 1MiB
    maxConnections: 20000
    cacheBytes: 128MiB
    # How fast each member's lanes send replicas when keys move; clients' writes slow them down further by themselves.
    maxMoveRate: 32MiB
    electionTimeout: 1s
    logLevel: info
  podTemplate:
    labels:
      team: storage
    nodeSelector:
      kubernetes.io/os: linux
    tolerations:
    - key: dedicated
      operator: Equal
      value: storage
      effect: NoSchedule
  security:
    clients: Authenticated
---
# Pods of this namespace with the ServiceAccount `default` can use all keys and locks.
apiVersion: annulus.dev/v1alpha1
kind: StorageAccess
metadata:
  name: tuned
spec:
  cluster: tuned
  subjects: [{serviceAccount: default}]
  allow:
  - {keys: "", can: [read, write]}
  - {locks: "", can: [hold, inspect]}
