# A standby of the store `demo` of minimal.yaml. It follows the archive of backup-schedule.yaml.
# docs/standby-kubernetes.md shows how to promote it.
apiVersion: annulus.dev/v1alpha1
kind: StorageCluster
metadata:
  name: demo-2
spec:
  replicas: 3
  partitions: 512
  security:
    clients: Authenticated
  # This store gets the access rules and keyspaces that name `demo`, and after its promotion also the applications.
  alias: demo
  standby:
    from:
      url: s3://my-backups/demo
      credentialsSecret: backup-credentials
      encryptionSecret: backup-key
---
# This schedule waits until the store is a primary, and then continues the archive.
apiVersion: annulus.dev/v1alpha1
kind: StorageBackupSchedule
metadata:
  name: nightly-2
spec:
  cluster: demo-2
  destination:
    url: s3://my-backups/demo
    credentialsSecret: backup-credentials
    encryptionSecret: backup-key
  schedule: "0 3 * * *"
  retention:
    count: 14
    maxAge: 14d
  continuous: true
