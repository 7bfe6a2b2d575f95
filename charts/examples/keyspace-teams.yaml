# Two teams have their own etcd in one store. keyspace-clients.yaml has a pod for each. See docs/keyspaces-kubernetes.md.
apiVersion: v1
kind: Namespace
metadata:
  name: platform
---
apiVersion: v1
kind: Namespace
metadata:
  name: team-a
---
apiVersion: v1
kind: Namespace
metadata:
  name: team-b
---
apiVersion: annulus.dev/v1alpha1
kind: StorageCluster
metadata:
  name: shared
  namespace: platform
spec:
  security:
    clients: Authenticated
  tls:
    clients: Required
  access:
    namespaces: [team-a, team-b]
    # The number of keyspaces, and the sum of their quotas. team-a has the default: 8 and 4Gi.
    keyspaces:
      team-b: {count: 2, quota: 2Gi}
---
apiVersion: annulus.dev/v1alpha1
kind: StorageKeyspace
metadata:
  name: config
  namespace: team-a
spec:
  cluster: shared.platform
  quota: 1Gi
---
# It has the same name, and other keys.
apiVersion: annulus.dev/v1alpha1
kind: StorageKeyspace
metadata:
  name: config
  namespace: team-b
spec:
  cluster: shared.platform
  quota: 256Mi
