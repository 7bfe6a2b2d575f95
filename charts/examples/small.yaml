# A small store for a local test cluster such as kind. Deleting it also deletes its volumes.
apiVersion: annulus.dev/v1alpha1
kind: StorageCluster
metadata:
  name: small
spec:
  replicas: 3
  replicationFactor: 3
  partitions: 16
  # The image is loaded into the nodes with `kind load image-archive`, so it must not be pulled from a registry.
  image: annulus/node:dev
  imagePullPolicy: Never
  storage:
    size: 128Mi
  resources:
    requests:
      cpu: 20m
      memory: 48Mi
    limits:
      memory: 256Mi
  settings:
    cacheBytes: 4MiB
  volumeRetention:
    whenDeleted: Delete
  security:
    clients: Authenticated
---
# Pods of this namespace with the ServiceAccount `default` can use all keys and locks.
apiVersion: annulus.dev/v1alpha1
kind: StorageAccess
metadata:
  name: small
spec:
  cluster: small
  subjects: [{serviceAccount: default}]
  allow:
  - {keys: "", can: [read, write]}
  - {locks: "", can: [hold, inspect]}
