# A store in a namespace that enforces the `restricted` Pod Security Standard. Members meet this standard without extra
# settings. Only members and the operator can reach the peer and admin ports.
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
