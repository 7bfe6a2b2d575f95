apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: storagebackupschedules.annulus.dev
spec:
  group: annulus.dev
  names:
    kind: StorageBackupSchedule
    plural: storagebackupschedules
    shortNames:
    - stbs
    singular: storagebackupschedule
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - description: The store
      jsonPath: .spec.cluster
      name: Cluster
      type: string
    - description: Times of the backups
      jsonPath: .spec.schedule
      name: Schedule
      type: string
    - description: Age of the newest complete backup
      jsonPath: .status.lastSuccessAt
      name: Last success
      type: date
    - description: Time of the next backup
      jsonPath: .status.nextBackupAt
      name: Next
      type: string
    - description: Whether changes are being archived
      jsonPath: .status.conditions[?(@.type=="Archiving")].status
      name: Archiving
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    - description: Current problem, and what to do
      jsonPath: .status.message
      name: Message
      type: string
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: Creates StorageBackups at regular times, and deletes old ones. Its backups remain when it is deleted.
        properties:
          spec:
            description: The store, the destination, the times and the retention of the backups.
            properties:
              cluster:
                description: 'Name of a StorageCluster in this namespace. It can''t be changed later. Example: demo.'
                maxLength: 40
                pattern: ^[a-z]([-a-z0-9]*[a-z0-9])?$
                type: string
              continuous:
                default: false
                description: 'If true, a pod also archives all changes every 10 seconds. A restore can then use any time within retention.maxAge, or within 7 days if that is not set. Default: false.'
                type: boolean
              destination:
                description: Location to write the backups to.
                properties:
                  caBundle:
                    description: 'Certificates of the private CAs that have signed the certificate of the storage. Default: only public CAs.'
                    nullable: true
                    properties:
                      configMap:
                        description: Name of a ConfigMap.
                        maxLength: 253
                        pattern: ^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$
                        type: string
                      key:
                        description: 'Key with the certificates. Default: ca.crt.'
                        maxLength: 253
                        nullable: true
                        pattern: ^[-A-Za-z0-9._]+$
                        type: string
                      secret:
                        description: Name of a Secret, instead of configMap.
                        maxLength: 253
                        pattern: ^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$
                        type: string
                    type: object
                    x-kubernetes-validations:
                    - message: set either configMap or secret, but not both
                      rule: has(self.configMap) != has(self.secret)
                  credentialsSecret:
                    description: Name of a Secret whose keys become environment variables, such as AWS_ACCESS_KEY_ID. Without it, the pods use their own identity. For the variables, see docs/backups.md
                    maxLength: 253
                    pattern: ^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$
                    type: string
                  encryptionSecret:
                    description: 'Name of a Secret whose key ''key'' has at least 32 random bytes. They encrypt the backups. Keep a copy outside Kubernetes, because a restore needs it. Default: no encryption.'
                    maxLength: 253
                    pattern: ^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$
                    type: string
                  env:
                    description: Additional environment variables of the pods that access the backups, such as AZURE_STORAGE_ACCOUNT_NAME. They replace those of credentialsSecret.
                    items:
                      description: EnvVar represents an environment variable present in a Container.
                      properties:
                        name:
                          description: Name of the environment variable.
                          type: string
                        value:
                          description: Variable references $(VAR_NAME) are expanded using the previously defined environment variables in the container and any service environment variables.
                          type: string
                        valueFrom:
                          description: Source for the environment variable's value.
                          properties:
                            configMapKeyRef:
                              description: Selects a key of a ConfigMap.
                              properties:
                                key:
                                  description: The key to select.
                                  type: string
                                name:
                                  description: Name of the referent.
                                  type: string
                                optional:
                                  description: Specify whether the ConfigMap or its key must be defined
                                  type: boolean
                              required:
                              - key
                              - name
                              type: object
                            fieldRef:
                              description: 'Selects a field of the pod: supports metadata.name, metadata.namespace, ''metadata.labels[''<KEY>'']'', ''metadata.annotations[''<KEY>'']'', spec.nodeName, spec.serviceAccountName, status.hostIP, status.podIP, status.podIPs.'
                              properties:
                                apiVersion:
                                  description: Version of the schema the FieldPath is written in terms of, defaults to "v1".
                                  type: string
                                fieldPath:
                                  description: Path of the field to select in the specified API version.
                                  type: string
                              required:
                              - fieldPath
                              type: object
                            resourceFieldRef:
                              description: 'Selects a resource of the container: only resources limits and requests (limits.cpu, limits.memory, limits.ephemeral-storage, requests.cpu, requests.memory and requests.ephemeral-storage) are currently supported.'
                              properties:
                                containerName:
                                  description: 'Container name: required for volumes, optional for env vars'
                                  type: string
                                divisor:
                                  description: Specifies the output format of the exposed resources, defaults to "1"
                                  nullable: true
                                  x-kubernetes-int-or-string: true
                                resource:
                                  description: 'Required: resource to select'
                                  type: string
                              required:
                              - resource
                              type: object
                            secretKeyRef:
                              description: Selects a key of a secret in the pod's namespace
                              properties:
                                key:
                                  description: The key of the secret to select from.
                                  type: string
                                name:
                                  description: Name of the referent.
                                  type: string
                                optional:
                                  description: Specify whether the Secret or its key must be defined
                                  type: boolean
                              required:
                              - key
                              - name
                              type: object
                          type: object
                      required:
                      - name
                      type: object
                    maxItems: 64
                    type: array
                  podAnnotations:
                    additionalProperties:
                      type: string
                    description: 'Additional annotations of these pods. Example: {"sidecar.istio.io/inject": "false"}.'
                    type: object
                  podLabels:
                    additionalProperties:
                      type: string
                    description: 'Additional labels of these pods. Example: {"azure.workload.identity/use": "true"}.'
                    type: object
                  resources:
                    description: 'CPU and memory of these pods, as in a container. Default: requests of 50m and 64Mi, and no limits.'
                    nullable: true
                    properties:
                      claims:
                        description: Claims lists the names of resources, defined in spec.resourceClaims, that are used by this container.
                        items:
                          description: ResourceClaim references one entry in PodSpec.ResourceClaims.
                          properties:
                            name:
                              description: Name must match the name of one entry in pod.spec.resourceClaims of the Pod where this field is used.
                              type: string
                            request:
                              description: Request is the name chosen for a request in the referenced claim.
                              type: string
                          required:
                          - name
                          type: object
                        type: array
                      limits:
                        additionalProperties:
                          description: Quantity is a fixed-point representation of a number.
                          x-kubernetes-int-or-string: true
                        description: Limits describes the maximum amount of compute resources allowed.
                        type: object
                      requests:
                        additionalProperties:
                          description: Quantity is a fixed-point representation of a number.
                          x-kubernetes-int-or-string: true
                        description: Requests describes the minimum amount of compute resources required.
                        type: object
                    type: object
                  securityContext:
                    description: 'User and groups of these pods, for a shared volume that ignores fsGroup. Default: those of the members.'
                    nullable: true
                    properties:
                      runAsGroup:
                        description: 'Id of the primary group. Range: 0 to 2147483647.'
                        format: int64
                        maximum: 2147483647.0
                        minimum: 0.0
                        nullable: true
                        type: integer
                      runAsUser:
                        description: 'Id of the user. Range: 1 to 2147483647.'
                        format: int64
                        maximum: 2147483647.0
                        minimum: 1.0
                        nullable: true
                        type: integer
                      supplementalGroups:
                        description: 'Ids of additional groups. Example: ''[2000]''.'
                        items:
                          format: int64
                          type: integer
                        maxItems: 16
                        type: array
                    type: object
                  serviceAccountName:
                    description: 'ServiceAccount of the pods that access the backups, for a cloud identity. A StorageAccess must grant it the right admin. Default: the store''s ServiceAccount NAME-admin.'
                    maxLength: 253
                    pattern: ^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$
                    type: string
                  url:
                    description: 'Bucket and path in S3 (s3://), Google Cloud Storage (gs://) or Azure (az://). Use one path for each store. Example: s3://backups/demo.'
                    maxLength: 1024
                    nullable: true
                    type: string
                  volume:
                    description: Folder on a volume, instead of url.
                    nullable: true
                    properties:
                      claimName:
                        description: Name of a PersistentVolumeClaim in this namespace.
                        maxLength: 253
                        pattern: ^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$
                        type: string
                      path:
                        description: 'Path within the volume. Default: annulus. Example: stores/demo.'
                        maxLength: 256
                        nullable: true
                        type: string
                    required:
                    - claimName
                    type: object
                    x-kubernetes-validations:
                    - message: path must be relative, such as stores/demo, and its parts must not begin with a dot
                      rule: '!has(self.path) || self.path.matches(''^[A-Za-z0-9_][-A-Za-z0-9._]*(/[A-Za-z0-9_][-A-Za-z0-9._]*)*$'')'
                type: object
                x-kubernetes-validations:
                - message: set either url or volume, but not both
                  rule: has(self.url) != has(self.volume)
                - message: url must be s3://BUCKET/PATH, gs://BUCKET/PATH or az://CONTAINER/PATH; for a folder, set volume
                  rule: '!has(self.url) || self.url.matches(''^(s3|gs|az)://[^/@]+(/.*)?$'')'
              immediate:
                default: true
                description: 'If true, the first backup does not wait for a time of schedule. Default: true.'
                type: boolean
              retention:
                description: Limits for old backups. The operator deletes a backup and its data if it exceeds one of them. It never deletes the newest complete backup of a store.
                properties:
                  count:
                    description: 'Number of complete backups to keep. Default: no limit. Range: 1 to 1000.'
                    format: int32
                    maximum: 1000.0
                    minimum: 1.0
                    nullable: true
                    type: integer
                  maxAge:
                    description: 'Age at which a backup is deleted, in hours (h) or days (d). Default: no limit. Example: 30d.'
                    nullable: true
                    pattern: ^[1-9][0-9]{0,4}(h|d)$
                    type: string
                type: object
                x-kubernetes-validations:
                - message: retention needs count, maxAge or both
                  rule: has(self.count) || has(self.maxAge)
              schedule:
                description: 'Times of the backups in cron format: minute, hour, day, month and day of the week. Backups never overlap. After missed times, the operator makes one backup. Example: 0 3 * * *.'
                maxLength: 256
                type: string
              suspend:
                default: false
                description: 'If true, the operator starts no backups, deletes none, and stops archiving changes. Default: false.'
                type: boolean
              timeZone:
                description: 'Time zone of schedule and verifySchedule. Default: UTC. Example: Europe/Berlin.'
                maxLength: 64
                minLength: 1
                nullable: true
                type: string
              verifySchedule:
                description: 'Times at which a pod reads all backups and checks them, in the format of schedule. Default: never. Example: 0 5 * * 0.'
                maxLength: 256
                nullable: true
                type: string
            required:
            - cluster
            - destination
            - retention
            - schedule
            type: object
            x-kubernetes-validations:
            - message: 'cluster can''t be changed: create another StorageBackupSchedule'
              rule: self.cluster == oldSelf.cluster
            - message: schedule must have five fields (minute, hour, day, month, day of the week), such as '0 3 * * *', or be @hourly, @daily, @weekly, @monthly or @yearly
              rule: self.schedule.matches('^(@(hourly|daily|weekly|monthly|yearly|annually|midnight)|[^ ]+( +[^ ]+){4})$')
          status:
            default:
              observedGeneration: 0
            description: The latest results, and the time of the next backup.
            nullable: true
            properties:
              conditions:
                default: []
                description: |-
                  Conditions of the schedule. Each is True in the following case:

                  - Ready: the next backup can start and the last one has not failed, or the schedule is suspended.
                  - Stalled: the spec is invalid. Absent otherwise.
                  - Verified: the last check has found no damage. Only with spec.verifySchedule.
                  - Archiving: the archive has a state that is less than a minute old. Only with spec.continuous.

                  For causes and remedies, see docs/troubleshooting.md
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
              lastFailure:
                description: Name and error of the last StorageBackup that failed.
                nullable: true
                type: string
              lastFailureAt:
                description: Time at which that backup failed.
                nullable: true
                type: string
              lastScheduledAt:
                description: Time of spec.schedule for which the last backup was created.
                nullable: true
                type: string
              lastSkippedAt:
                description: Time of the backup that followed the last skipped time.
                nullable: true
                type: string
              lastSuccess:
                description: Name of the newest complete StorageBackup.
                nullable: true
                type: string
              lastSuccessAt:
                description: Time of the state that this backup contains.
                nullable: true
                type: string
              lastVerifiedAt:
                description: Time at which the last check of spec.verifySchedule ended. The condition Verified has its result.
                nullable: true
                type: string
              message:
                default: ''
                description: Current problem, and what to do. Empty if there is none.
                type: string
              nextBackupAt:
                description: Next time of spec.schedule. Absent if the schedule is suspended or invalid.
                nullable: true
                type: string
              observedGeneration:
                default: 0
                description: Generation of the spec that this status describes.
                format: int64
                type: integer
              periods:
                description: The newest periods that can be restored to any time, as the archiving pod has last reported them. It is updated about once per minute.
                items:
                  description: A period in which all changes of a store are archived.
                  properties:
                    from:
                      default: ''
                      description: Time of the first state.
                      type: string
                    store:
                      default: ''
                      description: Unique id of the store.
                      type: string
                    to:
                      default: ''
                      description: Time of the last state.
                      type: string
                  type: object
                type: array
              skippedRuns:
                default: 0
                description: Number of times of spec.schedule that got no backup of their own.
                format: int64
                type: integer
            type: object
        required:
        - spec
        title: StorageBackupSchedule
        type: object
        x-kubernetes-validations:
        - message: metadata.name must have at most 63 characters, because it is a label of the backups
          rule: self.metadata.name.size() <= 63
    served: true
    storage: true
    subresources:
      status: {}
