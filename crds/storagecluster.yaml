apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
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
    - description: Wanted number of members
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
    - description: What the operator is doing
      jsonPath: .status.phase
      name: Status
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    - description: Reason why the next step waits
      jsonPath: .status.plan.gate
      name: Waits for
      priority: 1
      type: string
    - description: The reason in words, and what to do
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
            description: The wanted state of a store.
            properties:
              access:
                description: Other namespaces that share the store.
                properties:
                  limits:
                    additionalProperties:
                      items:
                        description: Rights on keys, on locks, or on the store.
                        properties:
                          can:
                            description: 'With keys: read, write. With locks: hold, inspect. With neither: admin, metrics.'
                            items:
                              description: A right.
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
                            description: 'Prefix of keys. "" means all keys. There are no wildcards. Example: orders/.'
                            maxLength: 1024
                            nullable: true
                            type: string
                          locks:
                            description: 'Prefix of names of locks. "" means all locks. Example: orders-.'
                            maxLength: 1024
                            nullable: true
                            type: string
                        required:
                        - can
                        type: object
                        x-kubernetes-validations:
                        - message: 'an entry has either keys or locks: write two entries'
                          rule: '!has(self.keys) || !has(self.locks)'
                        - message: the rights on keys are read and write
                          rule: '!has(self.keys) || self.can.all(it, it in [''read'', ''write''])'
                        - message: the rights on locks are hold and inspect
                          rule: '!has(self.locks) || self.can.all(it, it in [''hold'', ''inspect''])'
                        - message: read and write need keys, hold and inspect need locks; the empty prefix means all
                          rule: has(self.keys) || has(self.locks) || self.can.all(it, it in ['admin', 'metrics'])
                      maxItems: 64
                      type: array
                    description: |-
                      Rights that the StorageAccess resources of each listed namespace may grant. They never grant admin. Default for a namespace:
                      all rights on the keys and locks that begin with its name and a slash. Example: {"team-a": [{"keys": "a/", "can": ["read"]}]}.
                    maxProperties: 128
                    type: object
                  namespaces:
                    description: |-
                      Namespaces whose pods and StorageAccess resources may refer to this store, as NAME.NAMESPACE. Each gets a ConfigMap with the
                      CA bundle. Example: ["team-a"].
                    items:
                      maxLength: 63
                      pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                      type: string
                    maxItems: 128
                    type: array
                type: object
              deletionProtection:
                default: false
                description: |-
                  Protects this resource from deletion. With the admission policy of the operator's chart, the API server rejects a deletion.
                  Without it, the store keeps running until this is false, and is deleted then. Default: false.
                type: boolean
              image:
                description: |-
                  Image of the members. Another image restarts them one after the other. Default: nodeImage of the operator's chart at the
                  time when the store is created; a newer operator does not change it. Example: registry.example/annulus/node:1.2.0.
                maxLength: 512
                minLength: 1
                nullable: true
                type: string
              imagePullPolicy:
                description: When an image is pulled.
                enum:
                - Always
                - IfNotPresent
                - Never
                nullable: true
                type: string
              networkPolicy:
                default:
                  enabled: false
                description: |-
                  The NetworkPolicy of the members. With the defaults of the operator's chart, only members and the operator reach the peer and
                  admin ports, and every client reaches the client port.
                properties:
                  enabled:
                    default: false
                    description: 'Whether only pods of this namespace and of access.namespaces reach the client port. Default: false.'
                    type: boolean
                type: object
              partitions:
                default: 128
                description: |-
                  Number of partitions of the keys: a power of two, and several times the largest number of members that the store will ever
                  have. It can't be changed. Default: 128. Range: 1 to 4096.
                format: int32
                maximum: 4096.0
                minimum: 1.0
                type: integer
                x-kubernetes-validations:
                - message: partitions can't be changed
                  rule: self == oldSelf
                - message: partitions has to be a power of two from 1 to 4096
                  rule: self in [1, 2, 4, 8, 16, 32, 64, 128, 256, 512, 1024, 2048, 4096]
              paused:
                default: false
                description: |-
                  Stops all changes by the operator, until it is false again. The status stays current, and moves that are in progress
                  continue. A deletion waits, too, unless the whole namespace is deleted. Certificates, tokens and access rules are still
                  updated. Default: false.
                type: boolean
              podTemplate:
                default: {}
                description: Additions to the pods of the members.
                properties:
                  affinity:
                    description: Affinity, as in a pod. The operator adds a rule that keeps members on different nodes.
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                  annotations:
                    additionalProperties:
                      type: string
                    description: 'Additional annotations. Example: {"prometheus.io/scrape": "true"}.'
                    type: object
                  env:
                    description: 'Environment variables. Names that begin with ANNULUS_ are ignored: use settings instead.'
                    items:
                      description: EnvVar represents an environment variable present in a Container.
                      properties:
                        name:
                          description: Name of the environment variable. Must be a C_IDENTIFIER.
                          type: string
                        value:
                          description: 'Variable references $(VAR_NAME) are expanded using the previously defined environment variables in the container and any service environment variables. If a variable cannot be resolved, the reference in the input string will be unchanged. Double $$ are reduced to a single $, which allows for escaping the $(VAR_NAME) syntax: i.e. "$$(VAR_NAME)" will produce the string literal "$(VAR_NAME)". Escaped references will never be expanded, regardless of whether the variable exists or not. Defaults to "".'
                          type: string
                        valueFrom:
                          description: Source for the environment variable's value. Cannot be used if value is not empty.
                          properties:
                            configMapKeyRef:
                              description: Selects a key of a ConfigMap.
                              properties:
                                key:
                                  description: The key to select.
                                  type: string
                                name:
                                  description: 'Name of the referent. This field is effectively required, but due to backwards compatibility is allowed to be empty. Instances of this type with an empty value here are almost certainly wrong. More info: https://kubernetes.io/docs/concepts/overview/working-with-objects/names/#names'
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
                                  description: The key of the secret to select from.  Must be a valid secret key.
                                  type: string
                                name:
                                  description: 'Name of the referent. This field is effectively required, but due to backwards compatibility is allowed to be empty. Instances of this type with an empty value here are almost certainly wrong. More info: https://kubernetes.io/docs/concepts/overview/working-with-objects/names/#names'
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
                    description: 'Priority class of the pods. Default: that of the Kubernetes cluster.'
                    nullable: true
                    type: string
                  tolerations:
                    description: Taints of nodes that members tolerate, as in a pod.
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
                description: When the operator replaces a member that is lost.
                properties:
                  afterSeconds:
                    default: 600
                    description: 'Seconds without any contact to a member before another one replaces it. Default: 600. Range: 10 to 604800.'
                    format: int32
                    maximum: 604800.0
                    minimum: 10.0
                    type: integer
                  maxConcurrent:
                    default: 1
                    description: 'Number of members that are replaced at the same time. 0: the operator replaces none. Default: 1. Range: 0 to 100.'
                    format: int32
                    maximum: 100.0
                    minimum: 0.0
                    type: integer
                type: object
              replicas:
                default: 3
                description: |-
                  Number of members. The store keeps serving while it changes. Default: 3. Range: 1 to 1000, and at least replicationFactor.
                  Example: 5.
                format: int32
                maximum: 1000.0
                minimum: 1.0
                type: integer
              replicationFactor:
                default: 3
                description: |-
                  Number of replicas of each key, each on another member. A majority has to acknowledge each write: with 3 replicas, the store
                  survives the loss of any one member, with 5 of any two. The store keeps serving while the number changes. Default: 3.
                  Values: 1, 3, 5, 7.
                format: int32
                maximum: 7.0
                minimum: 1.0
                type: integer
                x-kubernetes-validations:
                - message: 'replicationFactor has to be odd: an even one costs a member and tolerates no more'
                  rule: self % 2 == 1
              resources:
                description: |-
                  Requests and limits of each member's container, as in a pod. Default: none, so that a member can use all of its node.
                  Example: {"requests": {"cpu": "500m", "memory": "256Mi"}, "limits": {"memory": "1Gi"}}.
                nullable: true
                properties:
                  claims:
                    description: |-
                      Claims lists the names of resources, defined in spec.resourceClaims, that are used by this container.

                      This is an alpha field and requires enabling the DynamicResourceAllocation feature gate.

                      This field is immutable. It can only be set for containers.
                    items:
                      description: ResourceClaim references one entry in PodSpec.ResourceClaims.
                      properties:
                        name:
                          description: Name must match the name of one entry in pod.spec.resourceClaims of the Pod where this field is used. It makes that resource available inside a container.
                          type: string
                        request:
                          description: Request is the name chosen for a request in the referenced claim. If empty, everything from the claim is made available, otherwise only the result of this request.
                          type: string
                      required:
                      - name
                      type: object
                    type: array
                  limits:
                    additionalProperties:
                      description: "Quantity is a fixed-point representation of a number. It provides convenient marshaling/unmarshaling in JSON and YAML, in addition to String() and AsInt64() accessors.\n\nThe serialization format is:\n\n''' <quantity>        ::= <signedNumber><suffix>\n\n\t(Note that <suffix> may be empty, from the \"\" case in <decimalSI>.)\n\n<digit>           ::= 0 | 1 | ... | 9 <digits>          ::= <digit> | <digit><digits> <number>          ::= <digits> | <digits>.<digits> | <digits>. | .<digits> <sign>            ::= \"+\" | \"-\" <signedNumber>    ::= <number> | <sign><number> <suffix>          ::= <binarySI> | <decimalExponent> | <decimalSI> <binarySI>        ::= Ki | Mi | Gi | Ti | Pi | Ei\n\n\t(International System of units; See: http://physics.nist.gov/cuu/Units/binary.html)\n\n<decimalSI>       ::= m | \"\" | k | M | G | T | P | E\n\n\t(Note that 1024 = 1Ki but 1000 = 1k; I didn't choose the capitalization.)\n\n<decimalExponent> ::= \"e\" <signedNumber> | \"E\" <signedNumber> '''\n\nNo matter which of the three exponent forms is used, no quantity may represent a number greater than 2^63-1 in magnitude, nor may it have more than 3 decimal places. Numbers larger or more precise will be capped or rounded up. (E.g.: 0.1m will rounded up to 1m.) This may be extended in the future if we require larger or smaller quantities.\n\nWhen a Quantity is parsed from a string, it will remember the type of suffix it had, and will use the same type again when it is serialized.\n\nBefore serializing, Quantity will be put in \"canonical form\". This means that Exponent/suffix will be adjusted up or down (with a corresponding increase or decrease in Mantissa) such that:\n\n- No precision is lost - No fractional digits will be emitted - The exponent (or suffix) is as large as possible.\n\nThe sign will be omitted unless the number is negative.\n\nExamples:\n\n- 1.5 will be serialized as \"1500m\" - 1.5Gi will be serialized as \"1536Mi\"\n\nNote that the quantity will NEVER be internally represented by a floating point number. That is the whole point of this exercise.\n\nNon-canonical values will still parse as long as they are well formed, but will be re-emitted in their canonical form. (So always use canonical form, or don't diff.)\n\nThis format is intended to make it difficult to use these numbers without writing some sort of special handling code in the hopes that that will cause implementors to also use a fixed point implementation."
                      x-kubernetes-int-or-string: true
                    description: 'Limits describes the maximum amount of compute resources allowed. More info: https://kubernetes.io/docs/concepts/configuration/manage-resources-containers/'
                    type: object
                  requests:
                    additionalProperties:
                      description: "Quantity is a fixed-point representation of a number. It provides convenient marshaling/unmarshaling in JSON and YAML, in addition to String() and AsInt64() accessors.\n\nThe serialization format is:\n\n''' <quantity>        ::= <signedNumber><suffix>\n\n\t(Note that <suffix> may be empty, from the \"\" case in <decimalSI>.)\n\n<digit>           ::= 0 | 1 | ... | 9 <digits>          ::= <digit> | <digit><digits> <number>          ::= <digits> | <digits>.<digits> | <digits>. | .<digits> <sign>            ::= \"+\" | \"-\" <signedNumber>    ::= <number> | <sign><number> <suffix>          ::= <binarySI> | <decimalExponent> | <decimalSI> <binarySI>        ::= Ki | Mi | Gi | Ti | Pi | Ei\n\n\t(International System of units; See: http://physics.nist.gov/cuu/Units/binary.html)\n\n<decimalSI>       ::= m | \"\" | k | M | G | T | P | E\n\n\t(Note that 1024 = 1Ki but 1000 = 1k; I didn't choose the capitalization.)\n\n<decimalExponent> ::= \"e\" <signedNumber> | \"E\" <signedNumber> '''\n\nNo matter which of the three exponent forms is used, no quantity may represent a number greater than 2^63-1 in magnitude, nor may it have more than 3 decimal places. Numbers larger or more precise will be capped or rounded up. (E.g.: 0.1m will rounded up to 1m.) This may be extended in the future if we require larger or smaller quantities.\n\nWhen a Quantity is parsed from a string, it will remember the type of suffix it had, and will use the same type again when it is serialized.\n\nBefore serializing, Quantity will be put in \"canonical form\". This means that Exponent/suffix will be adjusted up or down (with a corresponding increase or decrease in Mantissa) such that:\n\n- No precision is lost - No fractional digits will be emitted - The exponent (or suffix) is as large as possible.\n\nThe sign will be omitted unless the number is negative.\n\nExamples:\n\n- 1.5 will be serialized as \"1500m\" - 1.5Gi will be serialized as \"1536Mi\"\n\nNote that the quantity will NEVER be internally represented by a floating point number. That is the whole point of this exercise.\n\nNon-canonical values will still parse as long as they are well formed, but will be re-emitted in their canonical form. (So always use canonical form, or don't diff.)\n\nThis format is intended to make it difficult to use these numbers without writing some sort of special handling code in the hopes that that will cause implementors to also use a fixed point implementation."
                      x-kubernetes-int-or-string: true
                    description: 'Requests describes the minimum amount of compute resources required. If Requests is omitted for a container, it defaults to Limits if that is explicitly specified, otherwise to an implementation-defined value. Requests cannot exceed Limits. More info: https://kubernetes.io/docs/concepts/configuration/manage-resources-containers/'
                    type: object
                type: object
              security:
                description: Authentication of clients, and the audit log.
                properties:
                  audit:
                    default: false
                    description: |-
                      Whether members log rejected requests and admin actions to standard output, as JSON lines. A change restarts the members one
                      after the other. Default: false.
                    type: boolean
                  clients:
                    default: Open
                    description: |-
                      Open: every client that reaches the store can read and change all keys and locks. Authenticated: a client needs an identity,
                      and a StorageAccess that allows its request. A change restarts no member. Default: Open.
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
                          description: |-
                            Secret in this namespace. Its key 'token' has at least 16 random characters. During a rotation, its key 'previous' has the
                            old token. Changes of the Secret take effect within about a minute.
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
                description: Settings of the members, as 'annulus node' has them.
                properties:
                  cacheBytes:
                    description: |-
                      Size of the cache of each lane. Default: 1/32 of the container's memory limit, at least 4MiB and at most 64MiB. Example:
                      32MiB.
                    maxLength: 32
                    pattern: ^([0-9]+(\.[0-9]+)?[KMG]iB|[0-9]+(\.[0-9]+)?([kMGT]|[KMGT]i|[eE][0-9]+)?)$
                    type: string
                  electionTimeout:
                    description: 'Time that a replica waits for its leader before it starts an election. Default: 500ms. Example: 2s.'
                    maxLength: 32
                    pattern: ^[0-9]+(ms|s|m|h|d)$
                    type: string
                  logLevel:
                    description: 'Log level: error, warn, info, debug, trace or off, or directives. Default: info. Example: info,annulus_node=debug.'
                    maxLength: 256
                    minLength: 1
                    nullable: true
                    type: string
                  maxConnections:
                    description: 'Largest number of client connections of each member. Default: 4096. Range: 1 to 1000000.'
                    format: int32
                    maximum: 1000000.0
                    minimum: 1.0
                    nullable: true
                    type: integer
                  maxMoveRate:
                    description: 'Bytes per second that each lane sends when replicas move. Default: 4GiB. Example: 64MiB.'
                    maxLength: 32
                    pattern: ^([0-9]+(\.[0-9]+)?[KMG]iB|[0-9]+(\.[0-9]+)?([kMGT]|[KMGT]i|[eE][0-9]+)?)$
                    type: string
                  maxValueBytes:
                    description: 'Largest value of a key. Default: 1MiB. Example: 512KiB.'
                    maxLength: 32
                    pattern: ^([0-9]+(\.[0-9]+)?[KMG]iB|[0-9]+(\.[0-9]+)?([kMGT]|[KMGT]i|[eE][0-9]+)?)$
                    type: string
                type: object
              storage:
                default:
                  size: 10Gi
                  storageClassName: ''
                description: Volumes of the members.
                properties:
                  size:
                    default: 10Gi
                    description: |-
                      Size of each member's volume. Volumes grow if their storage class allows it. They never shrink, so a lower value is accepted
                      only while no volume is larger. Default: 10Gi. Range: 64Mi to 1Pi. Example: 50Gi.
                    maxLength: 32
                    pattern: ^\+?([0-9]+(\.[0-9]*)?|\.[0-9]+)([numkMGTPE]|[KMGTPE]i|[eE][-+]?[0-9]+)?$
                    type: string
                  storageClassName:
                    default: ''
                    description: |-
                      Storage class of the volumes. Empty: the default class of the Kubernetes cluster. "-": no class, for volumes that an
                      administrator creates. It can't be changed. Default: empty. Example: fast-ssd.
                    maxLength: 253
                    type: string
                type: object
                x-kubernetes-validations:
                - message: storage.size has to be 64Mi at least
                  rule: quantity(self.size).compareTo(quantity('64Mi')) >= 0
                - message: storage.size is more than 1Pi, and no volume is that large
                  rule: quantity(self.size).compareTo(quantity('1Pi')) <= 0
              tls:
                description: Encryption and certificates. A change restarts no member.
                properties:
                  caLifetime:
                    description: |-
                      Lifetime of the operator's CA for this store. It is replaced after two thirds of it, with an overlap in which both are trusted.
                      Default: 3650d. Range: 30m to 3650d.
                    pattern: ^[0-9]{1,7}(m|h|d)$
                    type: string
                  certificateLifetime:
                    description: |-
                      Lifetime of certificates. They are renewed after two thirds of it, without a restart. Default: 90d. Range: 10m to 3650d, and
                      at least 1h with issuerRef.
                    pattern: ^[0-9]{1,7}(m|h|d)$
                    type: string
                  clients:
                    description: |-
                      Connections that the client port accepts. "Off" (YAML needs the quotes): plain HTTP. Optional: HTTP and HTTPS. Required:
                      HTTPS. With Optional or Required, new sidecars use HTTPS and send a token. Default: both are accepted, and sidecars use HTTPS
                      only if security.clients is Authenticated.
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
                    description: |-
                      Issuer of cert-manager that signs the certificates. Its Secrets must contain ca.crt. Every certificate of that CA is an
                      identity in the store, so use a CA for this store alone. Default: the operator is the CA.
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
                      Mutual TLS on the peer and admin ports. An existing store takes one step after the other, each when all members support it:
                      "Off", Accept (members accept TLS), Connect (they connect with TLS), Required (they reject plain connections). A store that has
                      reached Required stays there. Default: Required.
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
                description: Distribution of the members over nodes and zones.
                properties:
                  rebalance:
                    description: |-
                      Lets the operator move members to zones that have too few, for example after a node was drained. It replaces one member at a time, and
                      copies its data. Default: false, and the condition ZonesBalanced reports uneven zones.
                    type: boolean
                  spread:
                    default: Preferred
                    description: |-
                      Preferred: members share a node or a zone if there is no better place. Required: a member waits until its node has no other
                      member, and the zones are even. Default: Preferred.
                    enum:
                    - Preferred
                    - Required
                    type: string
                  zoneKey:
                    default: topology.kubernetes.io/zone
                    description: |-
                      Label of nodes that names their zone. Replicas of a key are in different zones if there are enough. Default:
                      topology.kubernetes.io/zone. Example: topology.example/rack.
                    maxLength: 253
                    minLength: 1
                    type: string
                type: object
              volumeRetention:
                default:
                  adopt: Always
                  whenDeleted: Retain
                  whenScaled: Delete
                description: Which volumes are kept, deleted and used again.
                properties:
                  adopt:
                    default: Always
                    description: |-
                      Volumes that an earlier StorageCluster of this name left. Always: its store continues. If the volumes belong to several
                      stores, or too many are missing, the operator waits, and the status says what to do. Never: the operator creates a new,
                      empty store, and the old volumes stay unused. Default: Always.
                    enum:
                    - Always
                    - Never
                    type: string
                  whenDeleted:
                    default: Retain
                    description: |-
                      Volumes after this resource is deleted. Retain: they stay, and a StorageCluster that is created again with the same name
                      continues the store. Delete: the operator deletes them with all data. Default: Retain.
                    enum:
                    - Retain
                    - Delete
                    type: string
                  whenScaled:
                    default: Delete
                    description: |-
                      Volume of a member that has left the store. Delete: the operator deletes it; its replicas are on other members. Retain: it
                      stays, and no member uses it again. Default: Delete.
                    enum:
                    - Delete
                    - Retain
                    type: string
                type: object
            type: object
            x-kubernetes-validations:
            - message: 'replicas is below replicationFactor: every key needs as many members as it has replicas; lower it no further than that'
              rule: self.replicationFactor <= self.replicas
            - message: 'storage.storageClassName can''t be changed: volumes stay in the class that they were made in'
              rule: '!has(oldSelf.storage) || self.storage.storageClassName == oldSelf.storage.storageClassName'
            - message: 'security.clients Authenticated needs TLS: tls.members must be Required, and tls.clients must not be Off'
              rule: '!has(self.security) || self.security.clients == ''Open'' || !has(self.tls) || (self.tls.members == ''Required'' && (!has(self.tls.clients) || self.tls.clients != ''Off''))'
            - message: 'tls.clients Required needs certificates on all members: tls.members must not be Off'
              rule: '!has(self.tls) || !has(self.tls.clients) || self.tls.clients != ''Required'' || self.tls.members != ''Off'''
          status:
            description: State of the store, as the operator saw it at lastChecked.
            nullable: true
            properties:
              clusterId:
                description: Identity of the store. It stays if the resource is deleted and created again.
                nullable: true
                type: string
              conditions:
                default: []
                description: |-
                  Available: the store serves all keys at its Service. Progressing: the operator is changing something. Degraded: a member is
                  not ready. RingBalanced: all moves have finished. ZonesBalanced: the members are distributed evenly over the
                  zones. QuorumAtRisk: partitions have no quorum (QuorumLost), or would lose it if one more member fails (NoneToSpare), as while
                  one of three members restarts. With a single replica of each key, it is False with the reason SingleReplica. DiskPressure: a
                  disk is nearly full. ScaleDownBlocked: a member can't leave or be drained, because there is no space (DiskSpace), too few
                  members would remain (ReplicationFactor, DrainRefused), or the store rejects it (QuorumAtRisk, StoreRefuses).
                  SecurityReady: spec.security, spec.tls and spec.access are in effect on all members.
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
              formatLevel:
                description: |-
                  Format level of the store's data. It rises when all members support a higher one. After that, members can no longer run older
                  releases.
                format: int32
                nullable: true
                type: integer
              image:
                description: Image of the members.
                nullable: true
                type: string
              lastChecked:
                description: Time of the last check. The operator updates it about once per minute. If it is older than 3 minutes, no operator is working.
                nullable: true
                type: string
              lastOrdinal:
                default: 0
                description: Highest number that a member was created with.
                format: int64
                type: integer
              mapEpoch:
                description: Version of the list of members and assignments.
                format: int64
                nullable: true
                type: integer
              members:
                default: []
                description: The members by name.
                items:
                  description: A member of the store.
                  properties:
                    disk:
                      description: Disk of its volume. Updated with lastChecked.
                      nullable: true
                      properties:
                        totalBytes:
                          default: 0
                          description: Size in bytes.
                          format: int64
                          type: integer
                        usedBytes:
                          default: 0
                          description: Used bytes, also by others if the volume shares a disk.
                          format: int64
                          type: integer
                      type: object
                    id:
                      default: ''
                      description: 'Identity in the store. Empty: it is not a member yet.'
                      type: string
                    leaders:
                      default: 0
                      description: Number of partitions that it leads.
                      format: int64
                      type: integer
                    message:
                      description: What is wrong with it, and what to do.
                      type: string
                    name:
                      default: ''
                      description: Name of the member, its pod and its volume claim.
                      type: string
                    node:
                      default: ''
                      description: Node of its pod.
                      type: string
                    ready:
                      default: false
                      description: Whether it serves requests with current data.
                      type: boolean
                    replicas:
                      default: 0
                      description: Number of partitions of which it holds a replica.
                      format: int64
                      type: integer
                    state:
                      default: ''
                      description: Creating, Joining, Active, Draining, Drained, Leaving, Unreachable or Left.
                      type: string
                    unheardSince:
                      description: |-
                        Time since when the other members have not heard of it. For a pod that has never been a member: time since when its node
                        does not start it.
                      nullable: true
                      type: string
                    version:
                      default: ''
                      description: Version of the program that it runs.
                      type: string
                    zone:
                      default: ''
                      description: Zone of its node.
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
                  What the operator is doing. Creating: there is no store yet. Running: there is nothing to do. Scaling: members join or
                  leave. Moving: replicas are copied to other members. Rolling: members restart one after the other. Replacing: a new member
                  takes the place of a lost one. Mending: missing objects are created. Waiting: plan.gate names the reason. Failing: a step
                  failed, see plan.message. Invalid: a part of the spec has no effect, see the condition Progressing. Unreachable: no member
                  reports the state of the store. Paused. Deleting.
                type: string
              plan:
                description: 'The next step, and what it waits for. Absent: there is nothing to do.'
                nullable: true
                properties:
                  bytesLeft:
                    default: 0
                    description: Bytes that still have to be copied, rounded to two digits.
                    format: int64
                    type: integer
                  gate:
                    default: ''
                    description: |-
                      Reason for waiting. These end without help: 'PodsStopping' (pods have to stop), 'PodNotReady' (a pod does not exist or can't
                      start yet), 'MemberSilent' (a member does not respond yet), 'VolumesUnidentified' (the members of an earlier store have to
                      report its identity), 'MovesUnderWay' (replicas are copied), 'MemberNotReady', 'MemberBehind' (another member is not ready,
                      or has no contact to its peers). These need you, or something that has to return: 'Paused', 'DeletionProtected',
                      'VolumeNotBound' (a claim has no volume), 'NodeDown', 'HeldByOthers' (a finalizer keeps a pod), 'ForeignVolume' (a volume
                      belongs to another store), 'SeveralStores' (earlier StorageClusters of this name left volumes of several stores),
                      'StoreUnreachable' (no member reports the state of the store), 'StoreLost' (all volumes are empty), 'QuorumAtRisk' (a
                      partition would lose its quorum), 'MassFailure' (too many members are missing at the same time), 'ReplacementBudget'
                      (replacement.maxConcurrent members are being replaced), 'DiskSpace' (the remaining members have too little space),
                      'DrainRefused' (too few members would remain), 'StoreRefuses' (the store rejected the step), 'SecurityUnsupported'
                      (the image can't enforce spec.security or spec.tls, so no store is created).
                    type: string
                  member:
                    default: ''
                    description: The member that it concerns.
                    type: string
                  message:
                    default: ''
                    description: The reason in words, and what to do.
                    type: string
                  movesLeft:
                    default: 0
                    description: Number of replicas that still have to be copied or removed.
                    format: int64
                    type: integer
                  step:
                    default: ''
                    description: |-
                      The next step: Bootstrap, SetMembers, SetReplicationFactor, DrainMember, UndrainMember, RollMember, DiscardMember,
                      StopMembers or Finish. Empty: it waits.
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
              ring:
                default: ''
                description: 'Whether all moves have finished: Balanced, Moving or Unknown.'
                type: string
              security:
                description: 'Security settings that are in effect. Absent: the operator has not checked them yet.'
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
                    description: 'Step of a replacement of the CA: DistributingCA or ReplacingCertificates. Absent: there is one CA.'
                    nullable: true
                    type: string
                  certificateExpires:
                    description: Time at which the first certificate that a member uses expires.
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
                    description: Members that have not confirmed this version. They use the last one that they have received.
                    items:
                      type: string
                    type: array
                  message:
                    description: The reason in words, and what to do.
                    type: string
                  observedGeneration:
                    default: 0
                    description: Generation of the spec that this status describes.
                    format: int64
                    type: integer
                  policyVersion:
                    default: 0
                    description: 'Version of the settings and access rules in the store. 0: the store has none yet.'
                    format: int64
                    type: integer
                  tlsClients:
                    default: Optional
                    description: 'Connections that the client port accepts: Off, Optional or Required.'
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
                  waitsFor:
                    description: 'Reason why a part of spec.security, spec.tls or spec.access is not in effect, as in the condition SecurityReady. Empty: all is.'
                    type: string
                type: object
              selector:
                default: ''
                description: Label selector of the members' pods, for kubectl scale and autoscalers.
                type: string
              sidecars:
                description: 'Sidecars of applications that use this store. Absent: there are none.'
                nullable: true
                properties:
                  missing:
                    description: |-
                      Number of running pods that ask for a sidecar and have none, for example because no operator was running when they were created.
                      'kubectl annulus sidecars' lists them. To add the sidecar, delete the pod.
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
        - message: storage.size can't shrink below status.volumeSize, because the volumes have that size already
          rule: quantity(self.spec.storage.size).compareTo(quantity(oldSelf.spec.storage.size)) >= 0 || !has(self.status) || !has(self.status.volumeSize) || quantity(self.spec.storage.size).compareTo(quantity(self.status.volumeSize)) >= 0
        - message: 'metadata.name has more than 40 characters: the names of members are made of it'
          rule: self.metadata.name.size() <= 40
        - message: 'metadata.name ends in -members: the Service of another cluster''s members may have that name'
          rule: '!self.metadata.name.endsWith(''-members'')'
        - message: 'metadata.name has to begin with a letter and may hold letters, digits and dashes: it becomes the name of a Service'
          rule: self.metadata.name.matches('^[a-z]([-a-z0-9]*[a-z0-9])?$')
    served: true
    storage: true
    subresources:
      scale:
        labelSelectorPath: .status.selector
        specReplicasPath: .spec.replicas
        statusReplicasPath: .status.replicas
      status: {}
