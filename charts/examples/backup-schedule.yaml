# Backups of the store `demo`: one every night, and its changes every 10 seconds.
# docs/backups-kubernetes.md shows how to create the two Secrets.
apiVersion: annulus.dev/v1alpha1
kind: StorageBackupSchedule
metadata:
  name: nightly
spec:
  cluster: demo
  destination:
    url: s3://my-backups/demo
    credentialsSecret: backup-credentials
    encryptionSecret: backup-key
  schedule: "0 3 * * *"
  timeZone: Europe/Berlin
  verifySchedule: "0 5 * * 0"
  retention:
    count: 14
    maxAge: 14d
  continuous: true
