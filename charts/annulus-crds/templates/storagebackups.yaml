apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  annotations:
    helm.sh/resource-policy: keep
  name: storagebackups.annulus.dev
spec:
  group: annulus.dev
  names:
    kind: StorageBackup
    plural: storagebackups
    shortNames:
    - stb
    singular: storagebackup
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - description: The store
      jsonPath: .spec.cluster
      name: Cluster
      type: string
    - description: Pending, Running, Completed, Failed or Deleting
      jsonPath: .status.phase
      name: Status
      type: string
    - description: Time of the state that the backup contains
      jsonPath: .status.time
      name: Time
      type: string
    - description: Number of keys
      jsonPath: .status.keys
      name: Keys
      type: integer
    - description: Size of the keys and values
      jsonPath: .status.size
      name: Size
      type: string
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
        description: A backup of all keys of a StorageCluster at one moment. It remains when the store is deleted.
        properties:
          spec:
            description: The store and the destination of the backup.
            properties:
              cluster:
                description: 'Name of a StorageCluster in this namespace. It can''t be changed later. Example: demo.'
                maxLength: 40
                pattern: ^[a-z]([-a-z0-9]*[a-z0-9])?$
                type: string
              deletionPolicy:
                default: Retain
                description: |-
                  Action for the data when this resource is deleted.

                  - Retain: the data stays in the destination.
                  - Delete: the operator deletes the data, unless the whole namespace is deleted.

                  Default: Retain.
                enum:
                - Retain
                - Delete
                type: string
              destination:
                description: Location to write the backup to. Its url and volume can't be changed later.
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
            required:
            - cluster
            - destination
            type: object
            x-kubernetes-validations:
            - message: 'cluster can''t be changed: create another StorageBackup'
              rule: self.cluster == oldSelf.cluster
            - message: 'destination.url and destination.volume can''t be changed: create another StorageBackup'
              rule: 'has(self.destination.url) ? (has(oldSelf.destination.url) && self.destination.url == oldSelf.destination.url) : (has(self.destination.volume) && has(oldSelf.destination.volume) && self.destination.volume == oldSelf.destination.volume)'
          status:
            default:
              observedGeneration: 0
            description: Progress and result of the backup.
            nullable: true
            properties:
              backupName:
                description: Name of the backup in its destination, for 'annulus backup'. Absent until the backup starts.
                nullable: true
                type: string
              bytes:
                description: Size of the keys and values in bytes.
                format: int64
                nullable: true
                type: integer
              clusterId:
                description: Unique id of the store, as in the status of its StorageCluster.
                nullable: true
                type: string
              conditions:
                default: []
                description: |-
                  Conditions of the backup. Each is True in the following case:

                  - Complete: the backup has succeeded.
                  - DataRemoved: the data of a failed or deleted backup is no longer in the destination.
                  - Reconciling: the backup has not ended. Absent otherwise.
                  - Stalled: the backup has failed. Absent otherwise.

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
              finishedAt:
                description: Time at which the backup completed or failed.
                nullable: true
                type: string
              image:
                description: Image that wrote the backup. It deletes the data if the store no longer exists.
                nullable: true
                type: string
              imagePullSecrets:
                description: Secrets with credentials for the registry of that image.
                items:
                  type: string
                type: array
              job:
                description: Name of the Job that writes or deletes the data. Absent if there is none.
                nullable: true
                type: string
              keys:
                description: Number of keys in the backup.
                format: int64
                nullable: true
                type: integer
              message:
                default: ''
                description: Cause of a wait or a failure, and what to do.
                type: string
              observedGeneration:
                default: 0
                description: Generation of the spec that this status describes.
                format: int64
                type: integer
              pendingSince:
                description: Time since which the backup is Pending.
                nullable: true
                type: string
              phase:
                default: ''
                description: |-
                  State of the backup.

                  - Pending: the backup can't start or continue yet. It fails after 10 minutes in this state.
                  - Running: a pod is writing the backup.
                  - Completed: the backup can be restored.
                  - Failed: the backup is not repeated. The operator removes its partial data.
                  - Deleting: the operator is deleting the data.
                type: string
              size:
                description: The same size with a unit, such as 1.5 GiB.
                nullable: true
                type: string
              startedAt:
                description: Time at which the operator started the backup.
                nullable: true
                type: string
              storedBytes:
                description: Size in bytes after compression, including the data that the backup shares with others.
                format: int64
                nullable: true
                type: integer
              time:
                description: Time of the state that the backup contains.
                nullable: true
                type: string
              uploadedBytes:
                description: Bytes that the destination did not have yet.
                format: int64
                nullable: true
                type: integer
            type: object
        required:
        - spec
        title: StorageBackup
        type: object
    served: true
    storage: true
    subresources:
      status: {}
