# Two teams share one store. Neither can read or change the keys and locks of the other.
#
# A pod of a team needs only the annotation `annulus.dev/inject: shared.platform`.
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
    # The rights that a team may grant. team-a has the default: all rights on keys and locks under team-a/.
    limits:
      team-b:
      - {keys: team-b/, can: [read, write]}
      - {locks: team-b/, can: [hold, inspect]}
      - {keys: catalog/, can: [read]}
    # A team has these limits, also if its StorageAccess resources have none.
    ceilings:
      team-a:
        requestsPerSecond: 2000
        quotas: [{keys: team-a/, maxBytes: 2Gi}]
      team-b:
        requestsPerSecond: 2000
        quotas: [{keys: team-b/, maxBytes: 2Gi}]
  # Pods of other namespaces can't connect.
  networkPolicy:
    enabled: true
---
apiVersion: annulus.dev/v1alpha1
kind: StorageAccess
metadata:
  name: orders
  namespace: team-a
spec:
  cluster: shared.platform
  subjects: [{serviceAccount: default}]
  allow:
  - {keys: team-a/orders/, can: [read, write]}
  - {locks: team-a/, can: [hold, inspect]}
  limits:
    quotas: [{keys: team-a/orders/, maxKeys: 100000}]
---
apiVersion: annulus.dev/v1alpha1
kind: StorageAccess
metadata:
  name: billing
  namespace: team-b
spec:
  cluster: shared.platform
  subjects: [{serviceAccount: default}]
  allow:
  - {keys: team-b/, can: [read, write]}
  - {keys: catalog/, can: [read]}
