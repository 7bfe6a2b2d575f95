# An application that uses the store through a sidecar. It has three replicas, and the replica that holds the lock
# increments a counter. The annotation annulus.dev/inject is the only setup. Any language with an HTTP client works like
# this shell script.
#
#   kubectl apply -f charts/examples/counter.yaml
#   kubectl logs --follow --prefix --selector app=counter --container counter
#   kubectl delete pod …      another pod takes over within a second after this one exits
apiVersion: apps/v1
kind: Deployment
metadata:
  name: counter
spec:
  replicas: 3
  selector:
    matchLabels: {app: counter}
  template:
    metadata:
      labels: {app: counter}
      annotations:
        annulus.dev/inject: demo
    spec:
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 5
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile: {type: RuntimeDefault}
      containers:
      - name: counter
        image: curlimages/curl:8.17.0
        imagePullPolicy: IfNotPresent
        command: [sh, -c]
        args:
        - |
          trap 'exit 0' TERM
          url=$ANNULUS_ENDPOINT/v1
          # Waits for the lock. The sidecar then renews it, and releases it when the pod exits.
          # With `reentrant`, a restarted container gets the lock that its pod still holds.
          lead() {
            curl -sf -d '{"ttl_ms": 5000, "wait_ms": 30000, "reentrant": true}' "$url/locks/counter"
          }
          # If the lock has been lost, the store rejects the write with 409, even if the request was delayed.
          count() {
            read=$(curl -s -w ' %{http_code}' "$url/kv/counter")
            case $read in
            *' 200') n=${read% 200} ;;
            *' 404') n=0 ;;
            *) return 1 ;;
            esac
            n=$((n + 1))
            curl -sf -X PUT -H 'Annulus-Lock: counter' -d "$n" "$url/kv/counter" && echo "counted to $n"
          }
          while :; do
            lead >/dev/null && while count; do sleep 0.2; done
            sleep 0.2
          done
        resources:
          requests: {cpu: 10m, memory: 16Mi}
        securityContext:
          allowPrivilegeEscalation: false
          capabilities: {drop: [ALL]}
