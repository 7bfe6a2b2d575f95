# Six members, two in each of three zones: a whole zone may be lost. A member that finds no place that keeps this waits.
apiVersion: annulus.dev/v1alpha1
kind: StorageCluster
metadata:
  name: zones
spec:
  replicas: 6
  replicationFactor: 3
  topology:
    zoneKey: topology.kubernetes.io/zone
    spread: Required
  storage:
    size: 50Gi
    # Empty: the default class. One that waits for the first consumer makes each volume in its member's zone.
    storageClassName: ""
  # Five minutes after nobody has heard of a member any more, another takes its place.
  replacement:
    afterSeconds: 300
    maxConcurrent: 1
  # Neither members nor volumes go by a slip of the hand.
  deletionProtection: true
  volumeRetention:
    whenScaled: Delete
    whenDeleted: Retain
  security:
    clients: Authenticated
---
# Pods of this namespace with the ServiceAccount `default` can use all keys and locks.
apiVersion: annulus.dev/v1alpha1
kind: StorageAccess
metadata:
  name: zones
spec:
  cluster: zones
  subjects: [{serviceAccount: default}]
  allow:
  - {keys: "", can: [read, write]}
  - {locks: "", can: [hold, inspect]}
