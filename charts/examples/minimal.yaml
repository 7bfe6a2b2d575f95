# A store of three members, each key on all of them: any one may be lost.
apiVersion: annulus.dev/v1alpha1
kind: StorageCluster
metadata:
  name: demo
spec:
  replicas: 3
  replicationFactor: 3
  storage:
    # It may grow later, if the storage class lets it.
    size: 10Gi
  security:
    clients: Authenticated
---
# Pods of this namespace with the ServiceAccount `default` can use all keys and locks.
apiVersion: annulus.dev/v1alpha1
kind: StorageAccess
metadata:
  name: demo
spec:
  cluster: demo
  subjects: [{serviceAccount: default}]
  allow:
  - {keys: "", can: [read, write]}
  - {locks: "", can: [hold, inspect]}
