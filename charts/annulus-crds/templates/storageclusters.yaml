apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  annotations:
    helm.sh/resource-policy: keep
  name: storageclusters.annulus.dev
spec:
  group: annulus.dev
  names:
    categories:
    - all
    kind: StorageCluster
    plural: storageclusters
    shortNames:
    - stc
    singular: storagecluster
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - description: Desired number of members
      jsonPath: .spec.replicas
      name: Members
      type: integer
    - description: Number of members that are ready
      jsonPath: .status.readyReplicas
      name: Ready
      type: integer
    - description: 'Whether all moves have finished: Balanced, Moving or Unknown'
      jsonPath: .status.ring
      name: Ring
      type: string
    - description: Version of the list of members and assignments
      jsonPath: .status.mapEpoch
      name: Epoch
      type: integer
    - description: Current activity of the operator
      jsonPath: .status.phase
      name: Status
      type: string
    - description: Whether the store serves all keys
      jsonPath: .status.conditions[?(@.type=="Available")].status
      name: Available
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    - description: Whether the store is a primary or a standby
      jsonPath: .status.role.name
      name: Role
      type: string
    - description: Age of a standby's last point
      jsonPath: .status.role.lastPoint
      name: Lag
      type: date
    - description: Reason why the next step waits
      jsonPath: .status.plan.gate
      name: Waits for
      priority: 1
      type: string
    - description: Explanation of the current step or wait, and what to do
      jsonPath: .status.plan.message
      name: Message
      priority: 1
      type: string
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: A distributed key-value store. Each of its members is a pod with a volume.
        properties:
          spec:
            description: Desired state of the store.
            properties:
              access:
                description: Other namespaces that share the store.
                properties:
                  ceilings:
                    additionalProperties:
                      description: A request rate, quotas, or both.
                      properties:
                        quotas:
                          description: 'Limits on all keys under a prefix, for every subject that writes them. Beyond a quota, reads and deletes continue. Example: [{"keys": "orders/", "maxBytes": "1Gi"}].'
                          items:
                            description: Limits on the keys under a prefix. It needs maxBytes, maxKeys or both.
                            minProperties: 2
                            properties:
                              keys:
                                description: 'Key prefix. "" matches all keys outside of keyspaces. Example: orders/.'
                                maxLength: 1024
                                type: string
                              maxBytes:
                                description: 'Maximum size of the keys and their values, without replication. Example: 1Gi.'
                                maxLength: 32
                                pattern: ^([0-9]+(\.[0-9]+)?[KMG]iB|[0-9]+(\.[0-9]+)?([kMGT]|[KMGT]i|[eE][0-9]+)?)$
                                type: string
                              maxKeys:
                                description: 'Maximum number of keys. Example: 100000.'
                                format: int64
                                minimum: 0.0
                                nullable: true
                                type: integer
                            required:
                            - keys
                            type: object
                          maxItems: 64
                          type: array
                        requestsPerSecond:
                          description: 'Maximum requests per second. It applies only to clients with credentials. Range: 1 to 1000000000. Example: 500.'
                          format: int32
                          maximum: 1000000000.0
                          minimum: 1.0
                          nullable: true
                          type: integer
                      type: object
                    description: 'Request rate and quotas of each listed namespace. They apply also if its StorageAccess resources have no limits. The ServiceAccounts that these resources name share requestsPerSecond. With quotas, the namespace can grant write only under their prefixes. A namespace without an entry has no ceiling. Changing them does not restart members. Example: {"team-a": {"requestsPerSecond": 2000, "quotas": [{"keys": "team-a/", "maxBytes": "10Gi"}]}}.'
                    maxProperties: 128
                    type: object
                  keyspaces:
                    additionalProperties:
                      description: Limits on the keyspaces of one namespace.
                      properties:
                        count:
                          default: 8
                          description: 'Maximum number of keyspaces. Default: 8. Range: 0 to 1024.'
                          format: uint16
                          maximum: 1024.0
                          minimum: 0.0
                          type: integer
                        maxRequestSize:
                          description: 'Highest maxRequestSize of a keyspace. Default: 1536Ki.'
                          maxLength: 32
                          pattern: ^([0-9]+(\.[0-9]+)?[KMG]iB|[0-9]+(\.[0-9]+)?([kMGT]|[KMGT]i|[eE][0-9]+)?)$
                          type: string
                        maxTxnOps:
                          description: 'Highest maxTxnOps of a keyspace. Default: 128. Range: 128 to 10000.'
                          format: uint16
                          maximum: 10000.0
                          minimum: 128.0
                          nullable: true
                          type: integer
                        quota:
                          default: 4Gi
                          description: 'Maximum sum of their quotas. Default: 4Gi.'
                          maxLength: 32
                          pattern: ^([0-9]+(\.[0-9]+)?[KMG]iB|[0-9]+(\.[0-9]+)?([kMGT]|[KMGT]i|[eE][0-9]+)?)$
                          type: string
                      type: object
                    description: 'Limits on the StorageKeyspace resources of each namespace. They include the retained data of deleted resources. A listed namespace without an entry has the defaults, and the store''s own namespace has no limits. Lower limits shrink no keyspace. Example: {"team-a": {"count": 2, "quota": "16Gi"}}.'
                    maxProperties: 129
                    type: object
                  limits:
                    additionalProperties:
                      items:
                        description: Rights on keys, on locks, on all keyspaces, or on the store.
                        properties:
                          can:
                            description: |-
                              Allowed operations.

                              - With 'keys': read (get and list keys, use them in conditions) and write (put and delete keys).
                              - With 'locks': hold (acquire, renew and release locks, use them as fences) and inspect (see holders and queues).
                              - With 'keyspace': read, or read and write.
                              - With none of these: admin (use the admin port) and metrics (read metrics).
                            items:
                              description: An operation that a grant allows.
                              enum:
                              - read
                              - write
                              - hold
                              - inspect
                              - admin
                              - metrics
                              type: string
                            maxItems: 6
                            minItems: 1
                            type: array
                          keys:
                            description: 'Key prefix that the rights apply to. "" matches all keys. Wildcards are not supported. Example: orders/.'
                            maxLength: 1024
                            nullable: true
                            type: string
                          keyspace:
                            description: 'The only value is "*": all keyspaces, for calls that name theirs, such as ''annulus get --keyspace''. Only a StorageAccess in the store''s namespace can grant it, and only together with another entry. Example: *.'
                            maxLength: 1
                            nullable: true
                            pattern: ^\*$
                            type: string
                          locks:
                            description: 'Lock name prefix that the rights apply to. "" matches all locks. Example: orders-.'
                            maxLength: 1024
                            nullable: true
                            type: string
                        required:
                        - can
                        type: object
                        x-kubernetes-validations:
                        - message: 'an entry can have either keys or locks: use two entries to grant both'
                          rule: '!has(self.keys) || !has(self.locks)'
                        - message: the only rights on keys are read and write
                          rule: '!has(self.keys) || self.can.all(it, it in [''read'', ''write''])'
                        - message: the only rights on locks are hold and inspect
                          rule: '!has(self.locks) || self.can.all(it, it in [''hold'', ''inspect''])'
                        - message: an entry with keyspace has neither keys nor locks, and its rights are [read] or [read, write]
                          rule: '!has(self.keyspace) || (!has(self.keys) && !has(self.locks) && ''read'' in self.can && self.can.all(it, it in [''read'', ''write'']))'
                        - message: read and write require a prefix in keys, and hold and inspect require a prefix in locks; an empty prefix matches everything
                          rule: has(self.keys) || has(self.locks) || has(self.keyspace) || self.can.all(it, it in ['admin', 'metrics'])
                      maxItems: 64
                      type: array
                    description: 'Maximum rights that the StorageAccess resources in each listed namespace can grant. They can never grant admin. A namespace without an entry can grant all rights on keys and locks that start with its name and a slash. Example: {"team-a": [{"keys": "a/", "can": ["read"]}]}.'
                    maxProperties: 128
                    type: object
                  namespaces:
                    description: 'Namespaces whose pods, StorageAccess and StorageKeyspace resources may refer to this store, as NAME.NAMESPACE. Each gets a ConfigMap with the CA bundle. A namespace that is created again needs a confirmation: see status.security.unconfirmedNamespaces. Example: ["team-a"].'
                    items:
                      maxLength: 63
                      pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                      type: string
                    maxItems: 128
                    type: array
                type: object
              alias:
                description: 'Name by which applications know the primary in this namespace: its own alias, or else its name. This store gets its CA, and the StorageAccess and StorageKeyspace resources with that name. After a promotion, it also gets that Service. Keep the field while any manifest has that name. Example: demo.'
                maxLength: 40
                pattern: ^[a-z]([-a-z0-9]*[a-z0-9])?$
                type: string
              deletionProtection:
                default: false
                description: 'Protects this resource from deletion. The admission policy of the operator''s chart makes the API server reject the deletion. If that policy is not installed, the deletion stays pending, and the store keeps running until you set this field to false. Default: false.'
                type: boolean
              finalBackup:
                description: Creates a StorageBackup when this resource is deleted. The store keeps running until the backup is complete, or until you remove this field. Deleting the whole namespace makes no backup.
                nullable: true
                properties:
                  destination:
                    description: Location to write the backup to.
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
                - destination
                type: object
              handOver:
                description: 'Stops all writes, and archives a last point for a standby with promote: Planned. Until that promotion, removing the field opens the store again.'
                nullable: true
                properties:
                  schedule:
                    description: Name of this store's continuous StorageBackupSchedule that the standby follows.
                    maxLength: 253
                    pattern: ^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$
                    type: string
                required:
                - schedule
                type: object
              hibernate:
                description: 'If true, the operator stops all pods and keeps their volumes. Clients can''t use the store, and its backup schedules are suspended. Set it to false to start the store again with its data. Default: false.'
                type: boolean
              image:
                description: 'Container image of the members. Changing it restarts the members one at a time. Upgrading the operator does not change the image of an existing store. Default: the chart value nodeImage when the store is created. Example: registry.example/annulus/node:1.2.0.'
                maxLength: 512
                minLength: 1
                nullable: true
                type: string
              imagePullPolicy:
                description: 'Pull policy of the image. Default: Always for the tag latest, otherwise IfNotPresent.'
                enum:
                - Always
                - IfNotPresent
                - Never
                nullable: true
                type: string
              networkPolicy:
                default:
                  enabled: false
                description: NetworkPolicy of the members. With the default chart values, only members and the operator can reach the peer and admin ports, and any client can reach the client port.
                properties:
                  enabled:
                    default: false
                    description: 'If true, only pods in this namespace and in access.namespaces can reach the client port. Default: false.'
                    type: boolean
                type: object
              partitions:
                default: 128
                description: 'Number of partitions that the keys are divided into. It must be a power of two, and only a move to a standby changes it. Choose several times the largest number of members that you expect. Default: 128. Range: 1 to 4096.'
                format: int32
                maximum: 4096.0
                minimum: 1.0
                type: integer
                x-kubernetes-validations:
                - message: 'partitions can''t be changed after the StorageCluster is created: move to a standby with the new number, see docs/standby-kubernetes.md'
                  rule: self == oldSelf
                - message: partitions must be a power of two from 1 to 4096
                  rule: self in [1, 2, 4, 8, 16, 32, 64, 128, 256, 512, 1024, 2048, 4096]
              paused:
                default: false
                description: 'If true, the operator makes no changes to the store. It still updates the status, certificates, tokens and access rules. Moves that are in progress continue. Deleting this resource waits until the field is false, unless the whole namespace is deleted. Default: false.'
                type: boolean
              podTemplate:
                default: {}
                description: Extra metadata and scheduling settings for the member pods. Changing them restarts the members one at a time.
                properties:
                  affinity:
                    description: Affinity, as in a pod. The operator adds an anti-affinity between members. topology.spread makes it preferred or required.
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                  annotations:
                    additionalProperties:
                      type: string
                    description: 'Additional annotations. Example: {"prometheus.io/scrape": "true"}.'
                    type: object
                  env:
                    description: Additional environment variables. Names that start with ANNULUS_ are ignored. Use spec.settings for those.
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
                  imagePullSecrets:
                    description: 'Names of Secrets with credentials for the image''s registry. Example: ["registry-login"].'
                    items:
                      type: string
                    maxItems: 16
                    type: array
                  labels:
                    additionalProperties:
                      type: string
                    description: 'Additional labels. Example: {"team": "platform"}.'
                    type: object
                  nodeSelector:
                    additionalProperties:
                      type: string
                    description: 'Labels that a node needs to run a member. Example: {"disk": "ssd"}.'
                    type: object
                  priorityClassName:
                    description: PriorityClass of the pods. If not set, the default of the Kubernetes cluster is used.
                    nullable: true
                    type: string
                  tolerations:
                    description: Tolerations, as in a pod.
                    items:
                      description: The pod this Toleration is attached to tolerates any taint that matches the triple <key,value,effect> using the matching operator <operator>.
                      properties:
                        effect:
                          description: Effect indicates the taint effect to match. Empty means match all taint effects. When specified, allowed values are NoSchedule, PreferNoSchedule and NoExecute.
                          type: string
                        key:
                          description: Key is the taint key that the toleration applies to. Empty means match all taint keys. If the key is empty, operator must be Exists; this combination means to match all values and all keys.
                          type: string
                        operator:
                          description: Operator represents a key's relationship to the value. Valid operators are Exists and Equal. Defaults to Equal. Exists is equivalent to wildcard for value, so that a pod can tolerate all taints of a particular category.
                          type: string
                        tolerationSeconds:
                          description: TolerationSeconds represents the period of time the toleration (which must be of effect NoExecute, otherwise this field is ignored) tolerates the taint. By default, it is not set, which means tolerate the taint forever (do not evict). Zero and negative values will be treated as 0 (evict immediately) by the system.
                          format: int64
                          type: integer
                        value:
                          description: Value is the taint value the toleration matches to. If the operator is Exists, the value should be empty, otherwise just a regular string.
                          type: string
                      type: object
                    maxItems: 64
                    type: array
                type: object
              replacement:
                default:
                  afterSeconds: 600
                  maxConcurrent: 1
                description: Automatic replacement of lost members.
                properties:
                  afterSeconds:
                    default: 600
                    description: 'Number of seconds that a member must be unreachable, or its disk hung, before the operator replaces it. Default: 600. Range: 10 to 604800.'
                    format: int32
                    maximum: 604800.0
                    minimum: 10.0
                    type: integer
                  maxConcurrent:
                    default: 1
                    description: 'Maximum number of members that are replaced at the same time. 0 disables replacement. Default: 1. Range: 0 to 100.'
                    format: int32
                    maximum: 100.0
                    minimum: 0.0
                    type: integer
                type: object
              replicas:
                default: 3
                description: 'Number of members (pods). It must be at least replicationFactor. The store stays available while it scales. Default: 3. Range: 1 to 1000. Example: 5.'
                format: int32
                maximum: 1000.0
                minimum: 1.0
                type: integer
              replicationFactor:
                default: 3
                description: 'Number of replicas of each key, each on a different member. A majority of the replicas must acknowledge every write. With 3 replicas, the store survives the loss of any one member. With 5, it survives the loss of any two. The store stays available while the number changes. Default: 3. Range: 1, 3, 5 or 7.'
                format: int32
                maximum: 7.0
                minimum: 1.0
                type: integer
                x-kubernetes-validations:
                - message: 'replicationFactor must be odd (1, 3, 5 or 7): an even number uses an extra replica without tolerating an extra failure'
                  rule: self % 2 == 1
              resources:
                description: 'CPU and memory requests and limits of each member, as in a container. To limit memory, set limits.memory. The default of settings.cacheBytes follows that limit. Without limits, a member can use all resources of its node. Members of a new store request 100m of CPU and 128Mi of memory, unless this field or a LimitRange sets that resource. A change restarts the members one at a time. Example: {"requests": {"cpu": "500m", "memory": "256Mi"}, "limits": {"memory": "1Gi"}}.'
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
              restore:
                description: Fills a new store from a backup. The store rejects clients until the restore has finished. You can correct the field until then, and remove it afterwards, but you can't add it later. See docs/backups-kubernetes.md
                nullable: true
                properties:
                  backup:
                    description: Name of a StorageBackup in this namespace.
                    maxLength: 253
                    pattern: ^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$
                    type: string
                  name:
                    description: Name of a backup in source, as in status.backupName of a StorageBackup.
                    maxLength: 253
                    nullable: true
                    pattern: ^[-A-Za-z0-9._]+$
                    type: string
                  source:
                    description: Location of the backups, instead of backup. Without name and time, the newest state there is restored.
                    nullable: true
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
                  store:
                    description: 'Start of the id of the store whose backups count, if source has several. The id is in status.clusterId of a StorageBackup. Default: all stores.'
                    maxLength: 36
                    nullable: true
                    pattern: ^[-0-9a-f]+$
                    type: string
                  time:
                    description: 'Restores the last state in source that is not newer than this time. Example: 2026-12-01T10:00:00Z.'
                    format: date-time
                    type: string
                type: object
                x-kubernetes-validations:
                - message: set either backup or source, but not both
                  rule: has(self.backup) != has(self.source)
                - message: name and time need source
                  rule: has(self.source) || (!has(self.name) && !has(self.time))
                - message: set either name or time, but not both
                  rule: '!has(self.name) || !has(self.time)'
                - message: store needs source, and no name
                  rule: '!has(self.store) || (has(self.source) && !has(self.name))'
              security:
                description: Authentication of clients, and the audit log.
                properties:
                  audit:
                    default: false
                    description: 'If true, members log rejected requests and admin actions to standard output as JSON lines. Changing it restarts the members one at a time. Default: false.'
                    type: boolean
                  auditedPrefixes:
                    description: 'Prefixes for which the store records who writes and deletes keys, at most 1024. ''kubectl annulus audit'' shows the records. Changing them does not restart members. Example: {"keys": ["config/"]}.'
                    nullable: true
                    properties:
                      keys:
                        description: 'Prefixes of keys outside of keyspaces. "" matches all. Example: ["config/"].'
                        items:
                          maxLength: 1024
                          type: string
                        maxItems: 1024
                        type: array
                      keyspaces:
                        additionalProperties:
                          items:
                            type: string
                          type: array
                        description: 'Prefixes in each keyspace. The keyspace of a StorageKeyspace has the name NAMESPACE.NAME. Example: {"shop.orders": ["/config/"]}.'
                        maxProperties: 1024
                        type: object
                    type: object
                  clients:
                    description: |-
                      Whether clients must authenticate. Changing it does not restart members.

                      - Open: any client that can reach the store can read and change all keys and locks.
                      - Authenticated: a client needs an identity, and a StorageAccess that allows its request.

                      If it is not set, an existing store stays as it is. A new one is Authenticated, and all ServiceAccounts of its namespace can use all keys and locks until the first StorageAccess is created.
                    enum:
                    - Open
                    - Authenticated
                    type: string
                  tokens:
                    description: 'Tokens for clients outside Kubernetes. Example: [{"user": "alice", "secretName": "alice-token"}].'
                    items:
                      description: The token of a user.
                      properties:
                        secretName:
                          description: Name of a Secret in this namespace. Its key 'token' must contain at least 16 random characters. To rotate the token, keep the old one in the key 'previous'. Changes to the Secret take effect within 90 seconds.
                          maxLength: 253
                          pattern: ^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$
                          type: string
                        user:
                          description: 'Name of the user in the subjects of a StorageAccess. Example: alice.'
                          maxLength: 253
                          minLength: 1
                          type: string
                      required:
                      - secretName
                      - user
                      type: object
                    maxItems: 64
                    type: array
                type: object
              settings:
                default: {}
                description: Configuration of the members. Changing it restarts the members one at a time. For valid ranges, see docs/configuration.md
                properties:
                  allowedOrigins:
                    description: 'Origins whose pages may read watches in a browser, or * for all. Default: none. Example: ''https://app.example.com''.'
                    items:
                      maxLength: 256
                      pattern: ^(\*|https?://([A-Za-z0-9.-]+|\[[0-9A-Fa-f:]+\])(:[0-9]{1,5})?)$
                      type: string
                    maxItems: 32
                    nullable: true
                    type: array
                  cacheBytes:
                    description: 'Memory for the storage cache, per lane. A lane is a worker that stores some of a member''s replicas. Default: 1/32 of the container''s memory limit, between 4MiB and 64MiB. Example: 32MiB.'
                    maxLength: 32
                    pattern: ^([0-9]+(\.[0-9]+)?[KMG]iB|[0-9]+(\.[0-9]+)?([kMGT]|[KMGT]i|[eE][0-9]+)?)$
                    type: string
                  checkInterval:
                    description: 'Time in which the store verifies and compares all replicas once. 0s turns these checks off. Default: 24h. Example: 7d.'
                    maxLength: 32
                    pattern: ^[0-9]+(ms|s|m|h|d)$
                    type: string
                  checkRate:
                    description: 'Maximum bytes per second that are read for these checks. ''kubectl annulus check'' reads 16 times as fast. Default: 4MiB. Example: 16MiB.'
                    maxLength: 32
                    pattern: ^([0-9]+(\.[0-9]+)?[KMG]iB|[0-9]+(\.[0-9]+)?([kMGT]|[KMGT]i|[eE][0-9]+)?)$
                    type: string
                  console:
                    description: 'Whether members serve the web console at /ui. Default: true.'
                    nullable: true
                    type: boolean
                  electionTimeout:
                    description: 'Time that a replica waits for its leader before it starts an election. Default: 500ms. Example: 2s.'
                    maxLength: 32
                    pattern: ^[0-9]+(ms|s|m|h|d)$
                    type: string
                  logLevel:
                    description: 'Log level (error, warn, info, debug, trace or off), or a comma-separated list of filters. Default: info. Example: info,annulus_node=debug.'
                    maxLength: 256
                    minLength: 1
                    nullable: true
                    type: string
                  maxConnections:
                    description: 'Maximum number of client connections per member. Default: 4096. Range: 1 to 1000000.'
                    format: int32
                    maximum: 1000000.0
                    minimum: 1.0
                    nullable: true
                    type: integer
                  maxMoveRate:
                    description: 'Maximum bytes per second that each lane sends when replicas move to other members. Default: 4GiB. Example: 64MiB.'
                    maxLength: 32
                    pattern: ^([0-9]+(\.[0-9]+)?[KMG]iB|[0-9]+(\.[0-9]+)?([kMGT]|[KMGT]i|[eE][0-9]+)?)$
                    type: string
                  maxValueBytes:
                    description: 'Maximum size of a value. Default: 1MiB. Example: 512KiB.'
                    maxLength: 32
                    pattern: ^([0-9]+(\.[0-9]+)?[KMG]iB|[0-9]+(\.[0-9]+)?([kMGT]|[KMGT]i|[eE][0-9]+)?)$
                    type: string
                  slowRequestThreshold:
                    description: 'Duration from which a request is in the log of slow requests. Default: 200ms. Range: 1ms to 60s.'
                    maxLength: 32
                    pattern: ^[0-9]+(ms|s|m|h|d)$
                    type: string
                type: object
              standby:
                description: 'Makes the store a standby: it follows the archive of another store, and rejects writes until it is promoted. Removing the field stops the following, and promotes nothing. See docs/standby-kubernetes.md'
                nullable: true
                properties:
                  delay:
                    description: 'Keeps the standby behind by this time, so that you can promote it before a mistake arrives. It does not apply with promote: Planned. Default: no delay. Example: 4h.'
                    maxLength: 32
                    pattern: ^[0-9]+(ms|s|m|h|d)$
                    type: string
                  discardWrites:
                    description: Lets a store follow although it has writes that the archive lacks, and deletes them. status.standby.message names the number. It is valid until the store's next promotion.
                    format: int64
                    minimum: 0.0
                    nullable: true
                    type: integer
                  from:
                    description: 'Location of the primary''s archive: the destination of its continuous StorageBackupSchedule.'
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
                  promote:
                    description: |-
                      Makes the standby a primary. Afterwards, you can remove spec.standby.

                      - Planned: waits until the primary has handed over, and loses no write. See spec.handOver.
                      - Forced: starts from status.role.lastPoint. All later writes are lost, and the old primary stops. The store must first have followed without this value.
                      - Separate: starts from status.role.lastPoint as a copy, for example for a drill. The primary continues.

                      Default: the store stays a standby.
                    enum:
                    - Planned
                    - Forced
                    - Separate
                    nullable: true
                    type: string
                  store:
                    description: 'Start of the id of the primary, if the archive has backups of several stores. The id is in its status.clusterId. Default: the only store.'
                    maxLength: 36
                    nullable: true
                    pattern: ^[-0-9a-f]+$
                    type: string
                required:
                - from
                type: object
              storage:
                default:
                  size: 10Gi
                  storageClassName: ''
                description: Size and storage class of the members' volumes.
                properties:
                  autoGrow:
                    description: 'Enlarges all volumes before one of them is full. The storage class must allow volume expansion. The field size stays unchanged, and status.volumeSize has the current size. Example: {"maxSize": "200Gi"}.'
                    nullable: true
                    properties:
                      maxSize:
                        description: 'Size beyond which the volumes do not grow. It must be at least storage.size, and at most 1Pi. Example: 200Gi.'
                        maxLength: 32
                        pattern: ^\+?([0-9]+(\.[0-9]*)?|\.[0-9]+)([numkMGTPE]|[KMGTPE]i|[eE][-+]?[0-9]+)?$
                        type: string
                      step:
                        default: 50%
                        description: 'Size that each growth adds, as a percentage of the current size or with one of the units Mi, Gi and Ti. Default: 50%. Example: 20Gi.'
                        maxLength: 16
                        pattern: ^([1-9][0-9]{0,2}%|[1-9][0-9]{0,5}[MGT]i)$
                        type: string
                      thresholdPercent:
                        default: 70
                        description: 'Use of a member''s disk, in percent, at which all volumes grow. Default: 70. Range: 10 to 95.'
                        format: int32
                        maximum: 95.0
                        minimum: 10.0
                        type: integer
                    required:
                    - maxSize
                    type: object
                  size:
                    default: 10Gi
                    description: 'Size of each member''s volume. A higher size expands the volumes, if their storage class allows that. Otherwise, and for a lower size, the operator replaces the members one at a time, if the data fits. Default: 10Gi. Range: 64Mi to 1Pi. Example: 50Gi.'
                    maxLength: 32
                    pattern: ^\+?([0-9]+(\.[0-9]*)?|\.[0-9]+)([numkMGTPE]|[KMGTPE]i|[eE][-+]?[0-9]+)?$
                    type: string
                  storageClassName:
                    default: ''
                    description: 'Storage class of the volumes. Changing it replaces the members one at a time. If empty, the default class of the Kubernetes cluster is used. Use "-" for manually provisioned volumes without a class. Default: empty. Example: fast-ssd.'
                    maxLength: 253
                    type: string
                type: object
                x-kubernetes-validations:
                - message: storage.size must be at least 64Mi
                  rule: quantity(self.size).compareTo(quantity('64Mi')) >= 0
                - message: storage.size must be at most 1Pi
                  rule: quantity(self.size).compareTo(quantity('1Pi')) <= 0
                - message: storage.autoGrow.maxSize must be at least storage.size, and at most 1Pi
                  rule: '!has(self.autoGrow) || (quantity(self.autoGrow.maxSize).compareTo(quantity(self.size)) >= 0 && quantity(self.autoGrow.maxSize).compareTo(quantity(''1Pi'')) <= 0)'
              tls:
                description: Encryption and certificates. Changing them does not restart members.
                properties:
                  caLifetime:
                    description: 'Lifetime of the CA that the operator creates for this store. The CA is rotated after two thirds of this time. Both CAs are trusted during the rotation. Default: 3650d. Range: 30m to 3650d.'
                    pattern: ^[0-9]{1,7}(m|h|d)$
                    type: string
                  certificateLifetime:
                    description: 'Lifetime of certificates. They are renewed after two thirds of this time, without a restart. With issuerRef, it must be at least 1h. Default: 90d. Range: 10m to 3650d.'
                    pattern: ^[0-9]{1,7}(m|h|d)$
                    type: string
                  clients:
                    description: |-
                      Protocols that the client port accepts.

                      - "Off": only HTTP. The quotes are required in YAML.
                      - Optional: HTTP and HTTPS.
                      - Required: only HTTPS.

                      With Optional or Required, new sidecars use HTTPS and send a token. If the field is not set, the port accepts both protocols, and sidecars use HTTPS only if clients must authenticate.
                    enum:
                    - 'Off'
                    - Optional
                    - Required
                    type: string
                  extraNames:
                    description: 'Additional DNS names and IP addresses in the members'' certificate. Example: ["store.example.com"].'
                    items:
                      maxLength: 253
                      pattern: ^(\*\.)?[a-z0-9:]([-a-z0-9.:]*[a-z0-9])?$
                      type: string
                    maxItems: 32
                    type: array
                  issuerRef:
                    description: cert-manager issuer that signs the certificates. If not set, the operator creates its own CA. The issued Secrets must contain ca.crt. Use a dedicated CA, because the store accepts every certificate of the CA as an identity.
                    nullable: true
                    properties:
                      group:
                        description: 'API group of an external issuer. Default: cert-manager.io.'
                        maxLength: 253
                        minLength: 1
                        nullable: true
                        type: string
                      kind:
                        description: 'Issuer, ClusterIssuer, or the kind of an external issuer. Default: Issuer.'
                        maxLength: 63
                        minLength: 1
                        nullable: true
                        type: string
                      name:
                        description: Name of the issuer.
                        maxLength: 253
                        pattern: ^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$
                        type: string
                    required:
                    - name
                    type: object
                  members:
                    default: Required
                    description: |-
                      Mutual TLS on the peer and admin ports. An existing store goes through these steps in order. Each step starts when all members support it.

                      - "Off": members do not use TLS. The quotes are required in YAML.
                      - Accept: members accept TLS connections.
                      - Connect: members also open their connections with TLS.
                      - Required: members reject connections without TLS. This step can't be undone.

                      Default: Required.
                    enum:
                    - 'Off'
                    - Accept
                    - Connect
                    - Required
                    type: string
                type: object
              topology:
                default:
                  spread: Preferred
                  zoneKey: topology.kubernetes.io/zone
                description: Placement of members across nodes and zones. Changing zoneKey or spread restarts the members one at a time.
                properties:
                  rebalance:
                    description: 'If true, the operator moves members to zones that have too few, for example after a node drain. It replaces one member at a time and copies its data. If false, uneven zones are only reported in the condition ZonesBalanced. Default: false.'
                    type: boolean
                  spread:
                    default: Preferred
                    description: |-
                      Strictness of spreading members over nodes and zones.

                      - Preferred: members share a node only if each usable node has one. They share a zone if no better node is available.
                      - Optional: members also share a node if the others have too little free CPU or memory.
                      - Required: a member stays pending until it can have its own node and keep the zones balanced.

                      Default: Preferred.
                    enum:
                    - Preferred
                    - Optional
                    - Required
                    type: string
                  zoneKey:
                    default: topology.kubernetes.io/zone
                    description: 'Node label that contains the zone. The replicas of a key are placed in different zones, if there are enough zones. Default: topology.kubernetes.io/zone. Example: topology.example/rack.'
                    maxLength: 253
                    minLength: 1
                    type: string
                type: object
              volumeRetention:
                default:
                  adopt: Always
                  whenDeleted: Retain
                  whenScaled: Delete
                description: Rules for keeping, deleting and reusing volumes.
                properties:
                  adopt:
                    default: Always
                    description: |-
                      Whether to reuse the volumes of a deleted StorageCluster with the same name.

                      - Always: the store restarts with its old data. If the volumes belong to several stores, or too many are missing, the operator waits and explains what to do in the status.
                      - Never: the operator creates a new, empty store and does not use the old volumes.

                      Default: Always.
                    enum:
                    - Always
                    - Never
                    type: string
                  whenDeleted:
                    default: Retain
                    description: |-
                      Action for the volumes when this resource is deleted.

                      - Retain: the volumes are kept. A new StorageCluster with the same name reuses them and their data.
                      - Delete: the operator deletes the volumes and all data.

                      Default: Retain.
                    enum:
                    - Retain
                    - Delete
                    type: string
                  whenScaled:
                    default: Delete
                    description: |-
                      Action for the volume of a member that was removed by a scale-down, a replacement or a recovery.

                      - Delete: the operator deletes the volume.
                      - Retain: the volume is kept, but never used again.

                      Default: Delete.
                    enum:
                    - Delete
                    - Retain
                    type: string
                type: object
            type: object
            x-kubernetes-validations:
            - message: 'replicas is below replicationFactor, but each replica of a key needs its own member: increase replicas or decrease replicationFactor'
              rule: self.replicationFactor <= self.replicas
            - message: 'security.clients Authenticated needs TLS: tls.members must be Required, and tls.clients must not be Off'
              rule: '!has(self.security) || !has(self.security.clients) || self.security.clients == ''Open'' || !has(self.tls) || (self.tls.members == ''Required'' && (!has(self.tls.clients) || self.tls.clients != ''Off''))'
            - message: 'tls.clients Required needs certificates on all members: tls.members must not be Off'
              rule: '!has(self.tls) || !has(self.tls.clients) || self.tls.clients != ''Required'' || self.tls.members != ''Off'''
            - message: 'restore can''t be added to an existing store: create a new StorageCluster with it'
              rule: '!has(self.restore) || has(oldSelf.restore)'
            - message: 'standby can''t be combined with restore or handOver: remove the field that has finished'
              rule: '!has(self.standby) || (!has(self.restore) && !has(self.handOver))'
            - message: 'a separate copy would take the applications of the primary: remove alias'
              rule: '!has(self.alias) || !has(self.standby) || !has(self.standby.promote) || self.standby.promote != ''Separate'''
            - message: alias must not end in -members
              rule: '!has(self.alias) || !self.alias.endsWith(''-members'')'
          status:
            default:
              observedGeneration: 0
            description: Observed state of the store, as of lastChecked.
            nullable: true
            properties:
              clusterId:
                description: Unique id of the store. It stays the same if this resource is recreated and reuses its volumes.
                nullable: true
                type: string
              conditions:
                default: []
                description: |-
                  Conditions of the store. Each is True in the following case:

                  - Available: the store serves all keys through its Service.
                  - Progressing: the operator is applying a change.
                  - Degraded: a member is missing, not ready or slow, or a link between members is down.
                  - Healthy: the store reports no problem. Otherwise the message has the findings that 'kubectl annulus status' and the console show, such as a full quota.
                  - RingBalanced: no replicas remain to be moved between members.
                  - ZonesBalanced: the members are spread evenly over the zones.
                  - QuorumAtRisk: a partition has lost its quorum (QuorumLost), or will lose it if another member fails (NoneToSpare). NoneToSpare is normal while one of three members restarts. With replicationFactor 1, the condition is False (SingleReplica).
                  - DiskPressure: a member's disk is nearly full.
                  - VolumesCanGrow: the operator can enlarge the volumes further. Only with spec.storage.autoGrow.
                  - DataIntact: no replica is known to be damaged, and no replicas are known to differ.
                  - ScaleDownBlocked: a member can't be removed or drained. The other members lack space (DiskSpace), too few members would remain (ReplicationFactor, DrainRefused), or the store rejects the change (QuorumAtRisk, StoreRefuses).
                  - SecurityReady: spec.security, spec.tls and spec.access are in effect on all members.
                  - Restored: the store has received all keys of the backup. Only with spec.restore.
                  - Following: the standby has a recent point. Only with spec.standby, until the promotion.
                  - Ready: the store is available, and matches the spec or is paused. It is also True for a hibernated store. Flux and other users of kstatus read it.
                  - Stalled: the store can't become ready without help. Absent otherwise.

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
              finalBackup:
                description: Progress of spec.finalBackup. Absent until this resource is deleted.
                nullable: true
                properties:
                  backupName:
                    description: Name of the backup in its location.
                    nullable: true
                    type: string
                  bytes:
                    description: Size of the keys and values in bytes.
                    format: int64
                    nullable: true
                    type: integer
                  keys:
                    description: Number of keys in the backup.
                    format: int64
                    nullable: true
                    type: integer
                  message:
                    default: ''
                    description: Explanation of the phase, and what to do.
                    type: string
                  phase:
                    default: ''
                    description: Pending, Running, Failed (the operator retries), Completed or Skipped.
                    type: string
                  reason:
                    default: ''
                    description: Cause of the phase in one word. See docs/troubleshooting.md#backups
                    type: string
                  time:
                    description: Time of the state that the backup contains.
                    nullable: true
                    type: string
                  warnings:
                    description: Ways in which the restored state may differ from the requested one.
                    items:
                      type: string
                    type: array
                type: object
              formatLevel:
                description: Version of the store's data format. It increases when all members support a higher level. After that, members can no longer run older releases.
                format: int32
                nullable: true
                type: integer
              handOver:
                description: Progress of spec.handOver, or of its cancellation.
                nullable: true
                properties:
                  message:
                    default: ''
                    description: Explanation of the phase, and what to do.
                    type: string
                  phase:
                    default: ''
                    description: Pending, Running, Waiting (for the promotion), Completed, Cancelling or Failed (the operator retries).
                    type: string
                  reason:
                    default: ''
                    description: Cause of the phase in one word. See docs/troubleshooting.md#handover
                    type: string
                  schedule:
                    description: Name of the StorageBackupSchedule whose archive has the switchover. Absent until it has begun.
                    nullable: true
                    type: string
                type: object
              image:
                description: Image of the members.
                nullable: true
                type: string
              integrity:
                description: Checks of the replicas, and the damage that members have found. Absent until a member reports them.
                nullable: true
                properties:
                  damage:
                    description: Damaged replicas, followed by repaired ones whose damage was found in the last 24 hours. At most 128.
                    items:
                      description: Damage of one replica.
                      properties:
                        foundAt:
                          default: ''
                          description: Time at which the member found the damage.
                          type: string
                        member:
                          default: ''
                          description: Name of the member that has the replica.
                          type: string
                        partition:
                          description: Number of the partition. Absent for the replica of the map.
                          format: int64
                          nullable: true
                          type: integer
                        reason:
                          default: ''
                          description: Description of the damage.
                          type: string
                        repaired:
                          default: false
                          description: Whether the replica was copied again.
                          type: boolean
                      type: object
                    type: array
                  disputed:
                    description: Partitions whose replicas differ, without a majority that agrees. At most 128.
                    items:
                      description: A partition whose replicas differ.
                      properties:
                        members:
                          default: []
                          description: Names of the members that report the difference.
                          items:
                            type: string
                          type: array
                        partition:
                          default: 0
                          description: Number of the partition.
                          format: int64
                          type: integer
                      type: object
                    type: array
                  lastCompleteCheck:
                    description: Time since which all replicas of every partition have been verified, as of lastChecked. Absent before the first complete check.
                    nullable: true
                    type: string
                  lostWrites:
                    description: Members that report a loss of acknowledged writes. At most 128.
                    items:
                      description: A member whose log has diverged from that of another one.
                      properties:
                        member:
                          default: ''
                          description: Name of the member.
                          type: string
                        reason:
                          default: ''
                          description: Names the other members and the partitions.
                          type: string
                      type: object
                    type: array
                  quarantines:
                    description: Damaged volumes whose files were set aside. An entry remains until its folder is deleted. At most 128.
                    items:
                      description: A damaged volume whose files were set aside.
                      properties:
                        folder:
                          default: ''
                          description: Folder on the volume that has the damaged files.
                          type: string
                        foundAt:
                          default: ''
                          description: Time at which the member found the damage.
                          type: string
                        member:
                          default: ''
                          description: Name of the member that has the volume.
                          type: string
                        reason:
                          default: ''
                          description: Description of the damage.
                          type: string
                        rejoined:
                          default: false
                          description: Whether the member has joined the store again.
                          type: boolean
                      type: object
                    type: array
                type: object
              lastChecked:
                description: Time at which the operator last checked the store. It is updated about once per minute. If it is older than 3 minutes, no operator is active.
                nullable: true
                type: string
              lastOrdinal:
                default: 0
                description: Highest number that has been used in the name of a member. These numbers are never reused.
                format: int64
                type: integer
              mapEpoch:
                description: Version of the list of members and assignments.
                format: int64
                nullable: true
                type: integer
              members:
                default: []
                description: Status of each member.
                items:
                  description: A member of the store.
                  properties:
                    disk:
                      description: Disk usage of the member's volume, as of lastChecked.
                      nullable: true
                      properties:
                        totalBytes:
                          default: 0
                          description: Capacity in bytes.
                          format: int64
                          type: integer
                        usedBytes:
                          default: 0
                          description: Used bytes. If the volume shares a disk, this includes other data on that disk.
                          format: int64
                          type: integer
                      type: object
                    faults:
                      description: Current faults of the running member and of its links. Absent if there are none.
                      items:
                        description: A fault that the members report.
                        properties:
                          message:
                            default: ''
                            description: Description of the fault, with the measurements of that time.
                            type: string
                          otherMember:
                            description: Name of the member at the other end of a link that is down.
                            type: string
                          reason:
                            default: ''
                            description: HungDisk, SlowDisk, SlowReads, SlowRounds, StarvedCpu, Pauses or LinkDown. OtherFault is a cause that only newer members know.
                            type: string
                          since:
                            default: ''
                            description: Time at which the operator first saw the fault.
                            type: string
                        type: object
                      type: array
                    id:
                      default: ''
                      description: Id of the member in the store. Empty until the member has joined.
                      type: string
                    leaders:
                      default: 0
                      description: Number of partitions that the member leads.
                      format: int64
                      type: integer
                    message:
                      description: Description of the member's problem, and what to do. Absent if there is no problem.
                      type: string
                    name:
                      default: ''
                      description: Name of the member, its pod and its volume claim.
                      type: string
                    node:
                      default: ''
                      description: Node that runs the member's pod.
                      type: string
                    ready:
                      default: false
                      description: Whether the member is up to date and serves requests.
                      type: boolean
                    replaceAt:
                      description: Time at which the operator replaces the member, unless it recovers.
                      nullable: true
                      type: string
                    replicas:
                      default: 0
                      description: Number of partition replicas on the member.
                      format: int64
                      type: integer
                    state:
                      default: ''
                      description: |-
                        State of the member.

                        - Creating: its pod does not respond yet.
                        - Joining: it is being added to the store.
                        - Active: it takes part in the store.
                        - Draining: its replicas are moving to other members.
                        - Drained: it has no replicas, but stays in the store.
                        - Leaving: it is removed when its replicas have moved.
                        - Unreachable: it belongs to the store, but can't be reached.
                        - Hibernated: it is stopped, because spec.hibernate is true.
                        - Left: it is no longer part of the store.
                      type: string
                    unheardSince:
                      description: Time at which the other members lost contact with this member. For a pod that has never joined, the time since which its node has failed to start it.
                      nullable: true
                      type: string
                    version:
                      default: ''
                      description: Version of Annulus that the member runs.
                      type: string
                    zone:
                      default: ''
                      description: Zone of the member's node.
                      type: string
                  type: object
                type: array
              observedGeneration:
                default: 0
                description: Generation of the spec that this status describes.
                format: int64
                type: integer
              phase:
                default: ''
                description: |-
                  Current activity of the operator.

                  - Creating: the store does not exist yet.
                  - Restoring: the store waits for its data from a backup. See restore.
                  - Running: there is nothing to do.
                  - Scaling: members are joining or leaving.
                  - Moving: replicas are being copied to other members.
                  - Rolling: members are restarting one at a time.
                  - Replacing: a new member is replacing a lost member.
                  - Migrating: members on new volumes are replacing the others, after a change of spec.storage.
                  - Mending: missing Kubernetes objects are being recreated.
                  - Restarting: a member is restarting, and needs no help.
                  - NodeDown: the node of a member is down.
                  - Degraded: a member is not ready for another reason, or a link is down. See the condition Degraded.
                  - Waiting: the next step is blocked. See plan.gate.
                  - Failing: a step failed. See plan.message.
                  - Invalid: a part of the spec is ignored. See the condition Progressing.
                  - Unreachable: no member reports the state of the store.
                  - Paused: spec.paused is true.
                  - Hibernating: spec.hibernate is true, and pods are still stopping.
                  - Hibernated: spec.hibernate is true, and all pods have stopped.
                  - Waking: the members are starting after a hibernation.
                  - Deleting: the store is being deleted.
                type: string
              plan:
                description: The operator's next step, and the reason if it must wait. Absent if there is nothing to do.
                nullable: true
                properties:
                  bytesLeft:
                    default: 0
                    description: Bytes that remain to be copied, rounded to two significant digits.
                    format: int64
                    type: integer
                  gate:
                    default: ''
                    description: |-
                      Reason why the operator is waiting.

                      These usually clear automatically:

                      - 'PodsStopping': pods are still terminating.
                      - 'PodNotReady': a pod does not exist or can't start yet.
                      - 'MemberSilent': a member does not respond yet.
                      - 'VolumesUnidentified': members have not yet reported which store their volumes belong to.
                      - 'MovesUnderWay': replicas are being copied.
                      - 'FinalBackup': the deletion waits for the backup of spec.finalBackup.
                      - 'MemberNotReady': another member is not ready.
                      - 'MemberBehind': another member has no contact with its peers, or has an outdated member list.
                      - 'ReplicaDamaged': a damaged replica must be repaired first.

                      These remain until you act, or until a failed node or member recovers:

                      - 'Paused': spec.paused is true.
                      - 'DeletionProtected': spec.deletionProtection blocks the deletion.
                      - 'VolumeNotBound': a PersistentVolumeClaim has no volume, or the storage class does not exist.
                      - 'NodeDown': a member's node is down.
                      - 'HungDisk': a member's disk does not finish its writes.
                      - 'LinkDown': two running members don't reach each other.
                      - 'HeldByOthers': a finalizer blocks the deletion of a pod.
                      - 'ForeignVolume': a volume belongs to another store.
                      - 'SeveralStores': the retained volumes belong to more than one store.
                      - 'StoreUnreachable': no member reports the state of the store.
                      - 'StoreLost': all volumes are empty.
                      - 'QuorumAtRisk': the step would leave a partition without a quorum.
                      - 'MassFailure': too many members are missing at the same time.
                      - 'ReplacementBudget': spec.replacement.maxConcurrent is reached.
                      - 'DiskSpace': the remaining members or the new volumes do not have enough disk space.
                      - 'DrainRefused': too few members would remain.
                      - 'StoreRefuses': the store rejected the step.
                      - 'SecurityUnsupported': the image can't enforce spec.security or spec.tls, or TLS is off and spec.security.clients is not set, so the store is not created.

                      For causes and remedies, see docs/troubleshooting.md
                    type: string
                  member:
                    default: ''
                    description: Name of the affected member.
                    type: string
                  message:
                    default: ''
                    description: Explanation of the current step or wait, and what to do.
                    type: string
                  movesLeft:
                    default: 0
                    description: Number of replicas that still have to be copied or removed.
                    format: int64
                    type: integer
                  step:
                    default: ''
                    description: 'Next step: Bootstrap, SetMembers, SetReplicationFactor, DrainMember, UndrainMember, RollMember, DiscardMember, Hibernate, StopMembers or Finish. Empty while the operator waits.'
                    type: string
                type: object
              readyReplicas:
                default: 0
                description: Number of members that are ready.
                format: int32
                type: integer
              replicas:
                default: 0
                description: Number of members.
                format: int32
                type: integer
              restore:
                description: Progress of spec.restore. Absent if the store was created without it.
                nullable: true
                properties:
                  backupName:
                    description: Name of the backup in its location.
                    nullable: true
                    type: string
                  bytes:
                    description: Size of the keys and values in bytes.
                    format: int64
                    nullable: true
                    type: integer
                  keys:
                    description: Number of keys in the backup.
                    format: int64
                    nullable: true
                    type: integer
                  message:
                    default: ''
                    description: Explanation of the phase, and what to do.
                    type: string
                  phase:
                    default: ''
                    description: Pending, Running, Failed (the operator retries), Completed or Skipped.
                    type: string
                  reason:
                    default: ''
                    description: Cause of the phase in one word. See docs/troubleshooting.md#backups
                    type: string
                  time:
                    description: Time of the state that the backup contains.
                    nullable: true
                    type: string
                  warnings:
                    description: Ways in which the restored state may differ from the requested one.
                    items:
                      type: string
                    type: array
                type: object
              ring:
                default: ''
                description: 'Whether all moves have finished: Balanced, Moving or Unknown.'
                type: string
              role:
                description: Whether the store is a primary or a standby. Absent with an image that has no standbys.
                nullable: true
                properties:
                  copyOf:
                    description: 'The archive of the primary, if promote: Separate makes or has made the store a copy. A copy takes no applications from another store, and its schedules do not write to that archive.'
                    nullable: true
                    type: string
                  lagSeconds:
                    description: Age of lastPoint at the time lastChecked.
                    format: int64
                    nullable: true
                    type: integer
                  lastPoint:
                    description: Time of the state that a standby has. Absent until its first copy is complete.
                    nullable: true
                    type: string
                  name:
                    default: Primary
                    description: |-
                      Only a primary accepts writes.

                      - Primary: the usual role.
                      - Standby: the store has the data of another store.
                      - HandingOver: the store has stopped its writes for a switchover.
                      - HandedOver: its standby was promoted with all writes.
                      - Replaced: its standby was promoted without the last writes.
                    enum:
                    - Primary
                    - Standby
                    - HandingOver
                    - HandedOver
                    - Replaced
                    type: string
                  primary:
                    description: Id of the store that a standby has its data from.
                    nullable: true
                    type: string
                  promotedVersion:
                    description: Version at which the store's latest promotion has started. Absent if it was never promoted.
                    format: int64
                    nullable: true
                    type: integer
                type: object
              security:
                description: Security settings that are in effect. Absent until the operator has checked them.
                nullable: true
                properties:
                  audience:
                    default: ''
                    description: Audience that ServiceAccount tokens need.
                    type: string
                  caExpires:
                    description: Time at which the newest CA expires.
                    nullable: true
                    type: string
                  caRotation:
                    description: 'Current step of a CA rotation: DistributingCA or ReplacingCertificates. Absent if no rotation is in progress.'
                    nullable: true
                    type: string
                  certificateExpires:
                    description: Earliest expiry time of the certificates that members use.
                    nullable: true
                    type: string
                  clients:
                    default: Open
                    description: 'Whether clients need an identity: Open or Authenticated.'
                    enum:
                    - Open
                    - Authenticated
                    type: string
                  membersBehind:
                    description: Members that have not confirmed policyVersion. They use the last version that they received.
                    items:
                      type: string
                    type: array
                  message:
                    description: Explanation of waitsFor, and what to do.
                    type: string
                  namespaceUids:
                    additionalProperties:
                      type: string
                    description: UID of each namespace that spec.access.namespaces has admitted.
                    type: object
                  observedGeneration:
                    default: 0
                    description: Generation of the spec that this status describes.
                    format: int64
                    type: integer
                  policyVersion:
                    default: 0
                    description: Version of the security settings and access rules in the store, or 0 if the store has none yet.
                    format: int64
                    type: integer
                  tlsClients:
                    default: Optional
                    description: 'Protocols that the client port accepts: Off (HTTP), Optional (HTTP and HTTPS) or Required (HTTPS).'
                    enum:
                    - 'Off'
                    - Optional
                    - Required
                    type: string
                  tlsMembers:
                    default: 'Off'
                    description: 'Step of mutual TLS between members: Off, Accept, Connect or Required. At Required, the admin port needs TLS and an identity.'
                    enum:
                    - 'Off'
                    - Accept
                    - Connect
                    - Required
                    type: string
                  unconfirmedNamespaces:
                    description: Listed namespaces that were deleted, or now have another UID. They have no access until the annotation annulus.dev/confirm-namespaces has their new UID.
                    items:
                      type: string
                    type: array
                  waitsFor:
                    description: Reason why a part of spec.security, spec.tls or spec.access is not in effect. Absent if all are in effect. See docs/troubleshooting.md#securityready
                    type: string
                type: object
              selector:
                default: ''
                description: Label selector of the members' pods, for kubectl scale and autoscalers.
                type: string
              sidecars:
                description: Sidecars of applications that use this store. Absent if there are none.
                nullable: true
                properties:
                  missing:
                    description: Number of running pods that request a sidecar but have none, for example because no operator was running when they were created. 'kubectl annulus sidecars' lists them. To add the sidecar, delete the pod.
                    format: int32
                    type: integer
                  outdated:
                    default: 0
                    description: Number of sidecars that are at least two minor versions older than the operator. To update one, delete its pod.
                    format: int32
                    type: integer
                  total:
                    default: 0
                    description: Number of running pods with a sidecar.
                    format: int32
                    type: integer
                type: object
              standby:
                description: Progress of spec.standby.
                nullable: true
                properties:
                  hasFollowed:
                    default: false
                    description: 'Whether the store has been a standby without promote: Forced. Only then does that value apply.'
                    type: boolean
                  message:
                    default: ''
                    description: Explanation of the phase, and what to do.
                    type: string
                  observedGeneration:
                    default: 0
                    description: Generation of the spec that this status describes.
                    format: int64
                    type: integer
                  phase:
                    default: ''
                    description: Pending, Following, Promoting, Promoted or Failed (the operator retries).
                    type: string
                  reason:
                    default: ''
                    description: Cause of the phase in one word. See docs/troubleshooting.md#following
                    type: string
                type: object
              volumeSize:
                description: Size of the largest volume.
                maxLength: 32
                nullable: true
                type: string
            type: object
        required:
        - spec
        title: StorageCluster
        type: object
        x-kubernetes-validations:
        - message: 'restore can''t be removed before it has finished, because the store may have only a part of the keys: correct it, or delete the StorageCluster'
          rule: '!has(oldSelf.spec.restore) || has(self.spec.restore) || (has(self.status) && has(self.status.restore) && has(self.status.restore.phase) && self.status.restore.phase in [''Completed'', ''Skipped''])'
        - message: alias must be the name of another StorageCluster
          rule: '!has(self.spec.alias) || self.spec.alias != self.metadata.name'
        - message: metadata.name must have at most 40 characters, because it is the prefix of member names
          rule: self.metadata.name.size() <= 40
        - message: metadata.name must not end in -members, because it could conflict with a Service of another StorageCluster
          rule: '!self.metadata.name.endsWith(''-members'')'
        - message: metadata.name must begin with a letter and contain only lowercase letters, digits and dashes, because it is used as a Service name
          rule: self.metadata.name.matches('^[a-z]([-a-z0-9]*[a-z0-9])?$')
    served: true
    storage: true
    subresources:
      scale:
        labelSelectorPath: .status.selector
        specReplicasPath: .spec.replicas
        statusReplicasPath: .status.replicas
      status: {}
