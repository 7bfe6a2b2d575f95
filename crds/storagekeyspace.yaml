apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: storagekeyspaces.annulus.dev
spec:
  group: annulus.dev
  names:
    kind: StorageKeyspace
    plural: storagekeyspaces
    shortNames:
    - stk
    singular: storagekeyspace
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - description: The store
      jsonPath: .spec.cluster
      name: Cluster
      type: string
    - description: Ready, Pending, Restoring, Failed, Rejected or Deleting
      jsonPath: .status.phase
      name: Status
      type: string
    - description: Number of keys
      jsonPath: .status.keys
      name: Keys
      type: integer
    - description: Size that counts for the quota
      jsonPath: .status.size
      name: Size
      type: string
    - description: Quota in effect
      jsonPath: .status.quota
      name: Quota
      type: string
    - description: Current revision
      jsonPath: .status.revision
      name: Revision
      priority: 1
      type: integer
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    - description: Cause of a wait or a failure, and what to do
      jsonPath: .status.message
      name: Message
      type: string
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: An etcd for one application, in a StorageCluster. The Secret NAME-etcd has its address and its certificate.
        properties:
          spec:
            description: The store and the settings of the keyspace.
            properties:
              cluster:
                description: 'Name of the StorageCluster. For a store in another namespace, write NAME.NAMESPACE. That store must list this namespace in spec.access.namespaces. It can''t be changed later. Example: demo.'
                maxLength: 104
                pattern: ^[a-z]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)?$
                type: string
              deletionPolicy:
                default: Retain
                description: |-
                  Action for the data when this resource is deleted, also with its namespace.

                  - Retain: the data stays in the store, and counts for the limits of this namespace. A resource with the same name finds it again.
                  - Delete: the operator deletes the data.

                  Default: Retain.
                enum:
                - Retain
                - Delete
                type: string
              history:
                description: 'Age at which revisions are compacted. Default: 1h. Range: 10s to 3650d.'
                maxLength: 32
                pattern: ^[0-9]+(ms|s|m|h|d)$
                type: string
              maxRequestSize:
                description: 'Limit on the size of a request, like --max-request-bytes of etcd. Default: 1536Ki. Range: 1536Ki to 32Mi.'
                maxLength: 32
                pattern: ^([0-9]+(\.[0-9]+)?[KMG]iB|[0-9]+(\.[0-9]+)?([kMGT]|[KMGT]i|[eE][0-9]+)?)$
                type: string
              maxTxnOps:
                description: 'Limit on the operations of a transaction, like --max-txn-ops of etcd. Default: 128. Range: 128 to 10000.'
                format: uint16
                maximum: 10000.0
                minimum: 128.0
                nullable: true
                type: integer
              quota:
                description: 'Limit on the size of the current keys and values. A quota below that size deletes no keys. Default: 1Gi. Range: 1Mi to 64Gi.'
                maxLength: 32
                pattern: ^([0-9]+(\.[0-9]+)?[KMG]iB|[0-9]+(\.[0-9]+)?([kMGT]|[KMGT]i|[eE][0-9]+)?)$
                type: string
              restore:
                description: Fills the keyspace from a backup of the store. Each change of this field starts one restore.
                nullable: true
                properties:
                  backup:
                    description: Name of a StorageBackup in the store's namespace, instead of schedule and time.
                    maxLength: 253
                    pattern: ^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$
                    type: string
                  keyspace:
                    description: 'Name of the StorageKeyspace of this namespace whose data is restored. That resource no longer has to exist. Default: this one.'
                    maxLength: 63
                    nullable: true
                    pattern: ^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$
                    type: string
                  replace:
                    default: false
                    description: 'If true, the restore replaces the current data, and later writes are lost. A new resource never replaces the data that it finds. Default: false.'
                    type: boolean
                  schedule:
                    description: 'Name of a StorageBackupSchedule in the store''s namespace. Default: the store''s only schedule, or its only continuous one.'
                    maxLength: 253
                    pattern: ^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$
                    type: string
                  time:
                    description: 'Restores the last state that is not newer than this time. Default: the newest state. Example: 2026-12-01T10:00:00Z.'
                    format: date-time
                    type: string
                type: object
                x-kubernetes-validations:
                - message: backup can't be combined with schedule or time
                  rule: '!has(self.backup) || (!has(self.schedule) && !has(self.time))'
              serviceAccounts:
                description: 'ServiceAccounts of this namespace whose pods can use the keyspace through a sidecar. An empty list allows none. Default: all. Example: ["patroni"].'
                items:
                  maxLength: 253
                  pattern: ^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$
                  type: string
                maxItems: 16
                nullable: true
                type: array
            required:
            - cluster
            type: object
            x-kubernetes-validations:
            - message: 'cluster can''t be changed: create another StorageKeyspace'
              rule: self.cluster == oldSelf.cluster
          status:
            default:
              observedGeneration: 0
            description: The state and the size of the keyspace.
            nullable: true
            properties:
              bytes:
                description: Size that counts for the quota, in bytes.
                format: int64
                nullable: true
                type: integer
              certificateExpires:
                description: Time at which the certificate in the Secret expires. It is renewed after two thirds of its lifetime.
                nullable: true
                type: string
              conditions:
                default: []
                description: |-
                  Conditions of this resource. Each is True in the following case:

                  - Accepted: the spec is valid and within the limits of this namespace.
                  - Ready: the spec is in effect, and clients can use the keyspace.
                  - NearlyFull: the size is at least 80 % of the quota.

                  For causes and remedies, see docs/troubleshooting.md#keyspaces
                items:
                  description: Condition contains details for one aspect of the current state of this API Resource.
                  properties:
                    lastTransitionTime:
                      description: lastTransitionTime is the last time the condition transitioned from one status to another. This should be when the underlying condition changed.  If that is not known, then using the time when the API field changed is acceptable.
                      format: date-time
                      type: string
                    message:
                      description: message is a human readable message indicating details about the transition. This may be an empty string.
                      type: string
                    observedGeneration:
                      description: observedGeneration represents the .metadata.generation that the condition was set based upon. For instance, if .metadata.generation is currently 12, but the .status.conditions[x].observedGeneration is 9, the condition is out of date with respect to the current state of the instance.
                      format: int64
                      type: integer
                    reason:
                      description: reason contains a programmatic identifier indicating the reason for the condition's last transition. Producers of specific condition types may define expected values and meanings for this field, and whether the values are considered a guaranteed API. The value should be a CamelCase string. This field may not be empty.
                      type: string
                    status:
                      description: status of the condition, one of True, False, Unknown.
                      type: string
                    type:
                      description: type of condition in CamelCase or in foo.example.com/CamelCase.
                      type: string
                  required:
                  - lastTransitionTime
                  - message
                  - reason
                  - status
                  - type
                  type: object
                type: array
              keys:
                description: Number of keys.
                format: int64
                nullable: true
                type: integer
              keyspace:
                description: 'Name of the keyspace in the store, for ''kubectl annulus keyspaces'': NAMESPACE.NAME. Absent until it is accepted.'
                nullable: true
                type: string
              measuredAt:
                description: Time of the last change of keys, size or revision in this status. They are updated about twice a minute.
                nullable: true
                type: string
              message:
                default: ''
                description: Cause of a wait or a failure, and what to do.
                type: string
              observedGeneration:
                default: 0
                description: Generation of the spec that this status describes.
                format: int64
                type: integer
              phase:
                default: ''
                description: Ready, Pending, Restoring, Failed, Rejected or Deleting.
                type: string
              quota:
                description: The same quota with a unit.
                nullable: true
                type: string
              quotaBytes:
                description: Quota in effect, in bytes.
                format: int64
                nullable: true
                type: integer
              restore:
                description: Progress of spec.restore.
                nullable: true
                properties:
                  acceptedAt:
                    description: Time at which the operator accepted this spec.restore. A replacement fails unless it is running 10 minutes later.
                    nullable: true
                    type: string
                  message:
                    default: ''
                    description: Explanation of the phase, and what to do.
                    type: string
                  phase:
                    default: ''
                    description: Pending, Running, Failed, Completed or Skipped.
                    type: string
                  reason:
                    default: ''
                    description: Cause of the phase in one word. See docs/troubleshooting.md#keyspaces
                    type: string
                  replacedId:
                    description: Id of the keyspace that the restore replaces. No later keyspace is replaced.
                    nullable: true
                    type: string
                  request:
                    default: ''
                    description: Digest of the spec.restore that this status describes.
                    type: string
                  time:
                    description: Time of the restored state.
                    nullable: true
                    type: string
                type: object
              revision:
                description: Current revision.
                format: int64
                nullable: true
                type: integer
              secretName:
                description: Name of the Secret with the keys endpoints, ca.crt, tls.crt and tls.key.
                nullable: true
                type: string
              size:
                description: The same size with a unit.
                nullable: true
                type: string
            type: object
        required:
        - spec
        title: StorageKeyspace
        type: object
    served: true
    storage: true
    subresources:
      status: {}
