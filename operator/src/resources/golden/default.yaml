apiVersion: v1
kind: Service
metadata:
  labels:
    app.kubernetes.io/instance: demo
    app.kubernetes.io/managed-by: annulus-operator
    app.kubernetes.io/name: annulus
  name: demo
  namespace: stores
  ownerReferences:
  - apiVersion: annulus.dev/v1alpha1
    blockOwnerDeletion: true
    controller: true
    kind: StorageCluster
    name: demo
    uid: 6a0b1c2d-3e4f-4a5b-8c6d-7e8f9a0b1c2d
spec:
  ports:
  - name: client
    port: 7070
    protocol: TCP
    targetPort: client
  selector:
    app.kubernetes.io/component: member
    app.kubernetes.io/instance: demo
    app.kubernetes.io/name: annulus
  type: ClusterIP
---
apiVersion: v1
kind: Service
metadata:
  labels:
    app.kubernetes.io/instance: demo
    app.kubernetes.io/managed-by: annulus-operator
    app.kubernetes.io/name: annulus
  name: demo-members
  namespace: stores
  ownerReferences:
  - apiVersion: annulus.dev/v1alpha1
    blockOwnerDeletion: true
    controller: true
    kind: StorageCluster
    name: demo
    uid: 6a0b1c2d-3e4f-4a5b-8c6d-7e8f9a0b1c2d
spec:
  clusterIP: None
  ports:
  - name: client
    port: 7070
    protocol: TCP
    targetPort: client
  - name: admin
    port: 7071
    protocol: TCP
    targetPort: admin
  - name: peer
    port: 7072
    protocol: TCP
    targetPort: peer
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/component: member
    app.kubernetes.io/instance: demo
    app.kubernetes.io/name: annulus
  type: ClusterIP
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  labels:
    app.kubernetes.io/instance: demo
    app.kubernetes.io/managed-by: annulus-operator
    app.kubernetes.io/name: annulus
  name: demo
  namespace: stores
  ownerReferences:
  - apiVersion: annulus.dev/v1alpha1
    blockOwnerDeletion: true
    controller: true
    kind: StorageCluster
    name: demo
    uid: 6a0b1c2d-3e4f-4a5b-8c6d-7e8f9a0b1c2d
spec:
  minAvailable: 2
  selector:
    matchLabels:
      app.kubernetes.io/component: member
      app.kubernetes.io/instance: demo
      app.kubernetes.io/name: annulus
  unhealthyPodEvictionPolicy: IfHealthyBudget
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  annotations:
    annulus.dev/ordinal: '2'
    annulus.dev/spec-size: 10Gi
    annulus.dev/store: 6a0b1c2d-3e4f-4a5b-8c6d-7e8f9a0b1c2d
    argocd.argoproj.io/compare-options: IgnoreExtraneous
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
  labels:
    annulus.dev/member: demo-xtr5c
    app.kubernetes.io/component: member
    app.kubernetes.io/instance: demo
    app.kubernetes.io/managed-by: annulus-operator
    app.kubernetes.io/name: annulus
  name: demo-xtr5c
  namespace: stores
spec:
  accessModes:
  - ReadWriteOnce
  resources:
    requests:
      storage: 10Gi
---
apiVersion: v1
kind: Pod
metadata:
  annotations:
    annulus.dev/ordinal: '2'
    annulus.dev/template: a6208ecebda9b935
  labels:
    annulus.dev/member: demo-xtr5c
    app.kubernetes.io/component: member
    app.kubernetes.io/instance: demo
    app.kubernetes.io/managed-by: annulus-operator
    app.kubernetes.io/name: annulus
  name: demo-xtr5c
  namespace: stores
  ownerReferences:
  - apiVersion: annulus.dev/v1alpha1
    blockOwnerDeletion: true
    controller: true
    kind: StorageCluster
    name: demo
    uid: 6a0b1c2d-3e4f-4a5b-8c6d-7e8f9a0b1c2d
spec:
  affinity:
    podAntiAffinity:
      preferredDuringSchedulingIgnoredDuringExecution:
      - podAffinityTerm:
          labelSelector:
            matchLabels:
              app.kubernetes.io/component: member
              app.kubernetes.io/instance: demo
              app.kubernetes.io/name: annulus
          topologyKey: kubernetes.io/hostname
        weight: 100
  automountServiceAccountToken: false
  containers:
  - command:
    - /annulus
    - node
    env:
    - name: ANNULUS_NAME
      value: demo-xtr5c
    - name: ANNULUS_DATA
      value: /var/lib/annulus
    - name: ANNULUS_CLIENT_LISTEN
      value: '[::]:7070'
    - name: ANNULUS_CLIENT_ADVERTISE
      value: demo-xtr5c.demo-members.stores.svc:7070
    - name: ANNULUS_ADMIN_LISTEN
      value: '[::]:7071'
    - name: ANNULUS_ADMIN_ADVERTISE
      value: demo-xtr5c.demo-members.stores.svc:7071
    - name: ANNULUS_PEER_LISTEN
      value: '[::]:7072'
    - name: ANNULUS_PEER_ADVERTISE
      value: demo-xtr5c.demo-members.stores.svc:7072
    - name: ANNULUS_ON_DAMAGE
      value: quarantine
    - name: ANNULUS_LOG_FORMAT
      value: json
    - name: ANNULUS_TLS_CERT
      value: /etc/annulus/tls/tls.crt
    - name: ANNULUS_TLS_KEY
      value: /etc/annulus/tls/tls.key
    - name: ANNULUS_TLS_CA
      value: /etc/annulus/tls/ca.crt
    - name: ANNULUS_TLS_MEMBER_NAME
      value: demo-members.stores.svc
    - name: ANNULUS_TLS_MEMBERS
      value: Required
    - name: ANNULUS_TLS_CLIENTS
      value: Optional
    - name: ANNULUS_CLIENTS
      value: Open
    image: registry.example/annulus:1.0.0
    lifecycle:
      preStop:
        sleep:
          seconds: 2
    livenessProbe:
      failureThreshold: 6
      httpGet:
        path: /healthz
        port: admin
      periodSeconds: 10
      timeoutSeconds: 5
    name: node
    ports:
    - containerPort: 7070
      name: client
      protocol: TCP
    - containerPort: 7071
      name: admin
      protocol: TCP
    - containerPort: 7072
      name: peer
      protocol: TCP
    readinessProbe:
      failureThreshold: 2
      httpGet:
        path: /readyz
        port: admin
      periodSeconds: 2
      timeoutSeconds: 2
    securityContext:
      allowPrivilegeEscalation: false
      capabilities:
        drop:
        - ALL
      readOnlyRootFilesystem: true
    startupProbe:
      failureThreshold: 1800
      httpGet:
        path: /healthz
        port: admin
      periodSeconds: 2
      timeoutSeconds: 2
    terminationMessagePolicy: FallbackToLogsOnError
    volumeMounts:
    - mountPath: /var/lib/annulus
      name: data
    - mountPath: /etc/annulus/tls
      name: tls
      readOnly: true
  enableServiceLinks: false
  hostname: demo-xtr5c
  restartPolicy: Always
  securityContext:
    fsGroup: 65532
    fsGroupChangePolicy: OnRootMismatch
    runAsGroup: 65532
    runAsNonRoot: true
    runAsUser: 65532
    seccompProfile:
      type: RuntimeDefault
  subdomain: demo-members
  terminationGracePeriodSeconds: 60
  tolerations:
  - effect: NoExecute
    key: node.kubernetes.io/not-ready
    operator: Exists
  - effect: NoExecute
    key: node.kubernetes.io/unreachable
    operator: Exists
  topologySpreadConstraints:
  - labelSelector:
      matchLabels:
        app.kubernetes.io/component: member
        app.kubernetes.io/instance: demo
        app.kubernetes.io/name: annulus
    maxSkew: 1
    nodeTaintsPolicy: Honor
    topologyKey: topology.kubernetes.io/zone
    whenUnsatisfiable: ScheduleAnyway
  - labelSelector:
      matchLabels:
        app.kubernetes.io/component: member
        app.kubernetes.io/instance: demo
        app.kubernetes.io/name: annulus
    maxSkew: 1
    nodeTaintsPolicy: Honor
    topologyKey: kubernetes.io/hostname
    whenUnsatisfiable: DoNotSchedule
  volumes:
  - name: data
    persistentVolumeClaim:
      claimName: demo-xtr5c
  - name: tls
    secret:
      defaultMode: 288
      secretName: demo-tls
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  labels:
    app.kubernetes.io/instance: demo
    app.kubernetes.io/managed-by: annulus-operator
    app.kubernetes.io/name: annulus
  name: demo
  namespace: stores
  ownerReferences:
  - apiVersion: annulus.dev/v1alpha1
    blockOwnerDeletion: true
    controller: true
    kind: StorageCluster
    name: demo
    uid: 6a0b1c2d-3e4f-4a5b-8c6d-7e8f9a0b1c2d
spec:
  ingress:
  - from:
    - podSelector:
        matchLabels:
          app.kubernetes.io/component: member
          app.kubernetes.io/instance: demo
          app.kubernetes.io/name: annulus
    ports:
    - port: client
      protocol: TCP
    - port: admin
      protocol: TCP
    - port: peer
      protocol: TCP
  - from:
    - namespaceSelector:
        matchLabels:
          kubernetes.io/metadata.name: annulus-system
      podSelector:
        matchLabels:
          app.kubernetes.io/name: annulus-operator
    ports:
    - port: client
      protocol: TCP
    - port: admin
      protocol: TCP
  - ports:
    - port: client
      protocol: TCP
  - from:
    - podSelector:
        matchLabels:
          app.kubernetes.io/instance: demo
          app.kubernetes.io/name: annulus-backup
    ports:
    - port: admin
      protocol: TCP
  podSelector:
    matchLabels:
      app.kubernetes.io/component: member
      app.kubernetes.io/instance: demo
      app.kubernetes.io/name: annulus
  policyTypes:
  - Ingress
