# A store with three members. Each member has every key, so the store survives the loss of any one member.
apiVersion: annulus.dev/v1alpha1
kind: StorageCluster
metadata:
  name: demo
spec:
  replicas: 3
  replicationFactor: 3
  storage:
    # You can increase the size later if the storage class allows volume expansion.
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
