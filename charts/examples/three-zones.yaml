# Six members, two in each of three zones. The store survives the loss of a whole zone. A member stays pending if
# scheduling it would break this spread.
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
    # If empty, the default class is used. A class with WaitForFirstConsumer creates each volume in the zone of its
    # member.
    storageClassName: ""
  # Replace a member after it has been unreachable for five minutes.
  replacement:
    afterSeconds: 300
    maxConcurrent: 1
  # Protect the store and its volumes from accidental deletion.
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
