# Resources and settings of members. Changing them restarts the members one at a time.
apiVersion: annulus.dev/v1alpha1
kind: StorageCluster
metadata:
  name: tuned
spec:
  replicas: 5
  replicationFactor: 3
  # Choose this for the largest number of members that you expect. It can't be changed later.
  partitions: 256
  storage:
    size: 100Gi
  resources:
    requests:
      cpu: "2"
      memory: 2Gi
    # No CPU limit, because a throttled leader misses its heartbeats.
    limits:
      memory: 4Gi
  settings:
    maxValueBytes: 1MiB
    maxConnections: 20000
    cacheBytes: 128MiB
    # Bytes per second that each lane sends when replicas move. Moves automatically slow down further while clients
    # write.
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
