# A second keyspace with the earlier state of the one in keyspace.yaml. The store needs the backups of backup-schedule.yaml.
apiVersion: annulus.dev/v1alpha1
kind: StorageKeyspace
metadata:
  name: patroni-before
spec:
  cluster: demo
  quota: 1Gi
  deletionPolicy: Delete
  restore:
    keyspace: patroni
    time: "2030-01-31T09:15:00Z"
