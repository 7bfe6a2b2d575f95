# A new store with five members and the data of backup-schedule.yaml. It has the name of the deleted store, so its
# StorageAccess resources and its schedule apply again.
apiVersion: annulus.dev/v1alpha1
kind: StorageCluster
metadata:
  name: demo
spec:
  replicas: 5
  security:
    clients: Authenticated
  volumeRetention:
    # Ignores the volumes of the deleted store.
    adopt: Never
  restore:
    source:
      url: s3://my-backups/demo
      credentialsSecret: backup-credentials
      encryptionSecret: backup-key
    # Without a time, the newest state is restored.
    # time: "2026-12-01T10:00:00Z"
