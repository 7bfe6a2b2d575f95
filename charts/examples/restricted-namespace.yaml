# A namespace that admits only pods of the strictest Pod Security Standard, and a store in it whose members' own ports only
# members and the operator reach. Members meet that standard always; nothing has to be set for it.
apiVersion: v1
kind: Namespace
metadata:
  name: stores
  labels:
    pod-security.kubernetes.io/enforce: restricted
    pod-security.kubernetes.io/enforce-version: latest
    pod-security.kubernetes.io/warn: restricted
---
apiVersion: annulus.dev/v1alpha1
kind: StorageCluster
metadata:
  name: guarded
  namespace: stores
spec:
  replicas: 3
  replicationFactor: 3
  storage:
    size: 10Gi
  networkPolicy:
    enabled: true
  deletionProtection: true
  security:
    clients: Authenticated
---
# Pods of this namespace with the ServiceAccount `default` can use all keys and locks.
apiVersion: annulus.dev/v1alpha1
kind: StorageAccess
metadata:
  name: guarded
  namespace: stores
spec:
  cluster: guarded
  subjects: [{serviceAccount: default}]
  allow:
  - {keys: "", can: [read, write]}
  - {locks: "", can: [hold, inspect]}
