# Two programs for the keyspaces of keyspace-teams.yaml. Each is an unchanged etcdctl that watches all keys.
#
#   kubectl exec --namespace team-a deployment/watcher -- etcdctl put greeting hello
#   kubectl logs --namespace team-a deployment/watcher      shows the change; the log in team-b does not
#
# team-a uses the Secret of its keyspace.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: watcher
  namespace: team-a
  labels: {app: watcher}
spec:
  selector:
    matchLabels: {app: watcher}
  template:
    metadata:
      labels: {app: watcher}
    spec:
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile: {type: RuntimeDefault}
      containers:
      - name: etcdctl
        image: registry.k8s.io/etcd:3.6.5-0
        command: [etcdctl, watch, --prefix, ""]
        env:
        - name: ETCDCTL_ENDPOINTS
          valueFrom:
            secretKeyRef: {name: config-etcd, key: endpoints}
        - {name: ETCDCTL_CACERT, value: /etcd/ca.crt}
        - {name: ETCDCTL_CERT, value: /etcd/tls.crt}
        - {name: ETCDCTL_KEY, value: /etcd/tls.key}
        volumeMounts:
        - {name: etcd, mountPath: /etcd, readOnly: true}
        securityContext:
          allowPrivilegeEscalation: false
          capabilities: {drop: [ALL]}
      volumes:
      - name: etcd
        secret: {secretName: config-etcd}
---
# team-b uses a sidecar. etcdctl connects to 127.0.0.1:2379 by default.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: watcher
  namespace: team-b
  labels: {app: watcher}
spec:
  selector:
    matchLabels: {app: watcher}
  template:
    metadata:
      labels: {app: watcher}
      annotations:
        annulus.dev/keyspace: config
    spec:
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile: {type: RuntimeDefault}
      containers:
      - name: etcdctl
        image: registry.k8s.io/etcd:3.6.5-0
        command: [etcdctl, watch, --prefix, ""]
        securityContext:
          allowPrivilegeEscalation: false
          capabilities: {drop: [ALL]}
