apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: storageaccesses.annulus.dev
spec:
  group: annulus.dev
  names:
    kind: StorageAccess
    plural: storageaccesses
    shortNames:
    - sta
    singular: storageaccess
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - description: The store
      jsonPath: .spec.cluster
      name: Cluster
      type: string
    - description: 'State of the rights: InEffect, NotEnforced, Pending or Rejected'
      jsonPath: .status.phase
      name: Status
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    - description: Reason why the rights are not in effect, and what to do
      jsonPath: .status.message
      name: Message
      type: string
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: Rights of ServiceAccounts and users on the keys and locks of a StorageCluster.
        properties:
          spec:
            description: Rights of ServiceAccounts and users in one store. The rights of all StorageAccess resources add up.
            properties:
              allow:
                description: 'Rights to grant to the subjects. Example: [{"keys": "orders/", "can": ["read", "write"]}].'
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
                maxItems: 256
                minItems: 1
                type: array
              cluster:
                description: 'Name of the StorageCluster. For a store in another namespace, write NAME.NAMESPACE. That store must list this namespace in spec.access.namespaces. Example: demo.'
                maxLength: 104
                pattern: ^[a-z]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)?$
                type: string
              limits:
                description: 'Requests per second for each subject, and quotas. If several resources limit one subject or prefix, the smallest limit applies, and so does the store''s spec.access.ceilings. Outside the store''s namespace, a resource can limit only the ServiceAccounts and prefixes of its own namespace. Example: {"requestsPerSecond": 500}.'
                nullable: true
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
              subjects:
                description: 'Identities that get the rights. Example: [{"serviceAccount": "orders"}, {"user": "alice"}].'
                items:
                  description: A ServiceAccount or a user.
                  properties:
                    namespace:
                      description: 'Namespace of the ServiceAccount. It must be the store''s namespace, or be listed in the store''s spec.access.namespaces. Default: the namespace of this resource.'
                      maxLength: 63
                      nullable: true
                      pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                      type: string
                    serviceAccount:
                      description: 'Name of a ServiceAccount. Example: orders.'
                      maxLength: 253
                      nullable: true
                      pattern: ^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$
                      type: string
                    user:
                      description: 'A user of the store''s spec.security.tokens, or the common name of a client certificate. Example: alice.'
                      maxLength: 253
                      minLength: 1
                      nullable: true
                      type: string
                  type: object
                  x-kubernetes-validations:
                  - message: a subject must have either serviceAccount or user, but not both
                    rule: has(self.serviceAccount) != has(self.user)
                  - message: 'a user has no namespace: set namespace only with serviceAccount'
                    rule: '!has(self.user) || !has(self.__namespace__)'
                maxItems: 64
                minItems: 1
                type: array
            required:
            - allow
            - cluster
            - subjects
            type: object
          status:
            default:
              observedGeneration: 0
            description: Whether the rights are in effect.
            nullable: true
            properties:
              conditions:
                default: []
                description: |-
                  Conditions of this resource. Each is True in the following case:

                  - Accepted: the rights are valid and within the limits of this namespace.
                  - Ready: the store has received the rights and limits.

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
              message:
                default: ''
                description: Reason why the rights or limits are not in effect, and what to do. Also the ceilings that limit the subjects.
                type: string
              observedGeneration:
                default: 0
                description: Generation of the spec that this status describes.
                format: int64
                type: integer
              phase:
                default: ''
                description: |-
                  State of the rights.

                  - InEffect: the store enforces them.
                  - NotEnforced: the store has received them, but its spec.security.clients is Open, so every client has all rights.
                  - Pending: the store has not received them yet.
                  - Rejected: this resource grants nothing until you correct it.
                type: string
            type: object
        required:
        - spec
        title: StorageAccess
        type: object
    served: true
    storage: true
    subresources:
      status: {}
