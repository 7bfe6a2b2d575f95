apiVersion: annulus.dev/v1alpha1
kind: StorageKeyspace
metadata: {name: patroni}
spec:
  cluster: demo
  quota: 1Gi
