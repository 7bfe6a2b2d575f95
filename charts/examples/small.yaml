# For trying things out on a cluster on one machine, such as kind: little of everything, and nothing stays when it is deleted.
apiVersion: annulus.dev/v1alpha1
kind: StorageCluster
metadata:
  name: small
spec:
  replicas: 3
  replicationFactor: 3
  partitions: 16
  # An image that was loaded into the nodes, as by `kind load image-archive`, is not to be asked of a registry.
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
