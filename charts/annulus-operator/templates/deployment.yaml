{{- include "annulus-operator.prepare" . -}}
{{- $isOpenShift := .Capabilities.APIVersions.Has "security.openshift.io/v1" -}}
{{- $isUserAssigned := or (eq .Values.podUser "Assigned") (and (eq .Values.podUser "Auto") $isOpenShift) -}}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ include "annulus-operator.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "annulus-operator.labels" . | nindent 4 }}
  # Linter checks that do not apply. A CPU limit would throttle the operator when stores need it. Release tags never
  # change, so a cached image is always correct. networkPolicy.enabled creates a NetworkPolicy.
  annotations:
    # The operator needs no ephemeral storage, because its file system is read-only.
    kube-score/ignore: container-resources,container-ephemeral-storage-request-and-limit,container-image-pull-policy,pod-networkpolicy
    ignore-check.kube-linter.io/unset-cpu-requirements: A CPU limit would throttle the operator when stores need it.
    ignore-check.kube-linter.io/env-var-secret: ANNULUS_WEBHOOK_SECRET is the name of a Secret, not its content.
spec:
  replicas: {{ .Values.replicas }}
  revisionHistoryLimit: 3
  selector:
    matchLabels:
      {{- include "annulus-operator.selector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "annulus-operator.mergedLabels" (list . .Values.podLabels (include "annulus-operator.podLabels" .)) | nindent 8 }}
      annotations:
        kubectl.kubernetes.io/default-container: operator
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      serviceAccountName: {{ include "annulus-operator.name" . }}
      automountServiceAccountToken: true
      # A Service called annulus would set variables that look like our settings.
      enableServiceLinks: false
      terminationGracePeriodSeconds: 30
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ . | quote }}
      {{- end }}
      securityContext:
        runAsNonRoot: true
        {{- if not $isUserAssigned }}
        runAsUser: 65532
        runAsGroup: 65532
        {{- end }}
        seccompProfile:
          type: RuntimeDefault
      containers:
      - name: operator
        image: {{ include "annulus-operator.image" (list . .Values.image) | quote }}
        imagePullPolicy: {{ .Values.image.pullPolicy }}
        env:
        - name: ANNULUS_NODE_IMAGE
          value: {{ include "annulus-operator.image" (list . .Values.nodeImage) | quote }}
        - name: ANNULUS_NAMESPACES
          value: {{ join "," .Values.namespaces | quote }}
        - name: ANNULUS_LISTEN
          value: "[::]:8080"
        {{- if .Values.metrics.tls.secretName }}
        - name: ANNULUS_METRICS_TLS_CERT
          value: /run/metrics-tls/tls.crt
        - name: ANNULUS_METRICS_TLS_KEY
          value: /run/metrics-tls/tls.key
        {{- end }}
        - name: ANNULUS_LEASE_NAME
          value: {{ include "annulus-operator.name" . }}
        - name: ANNULUS_LEASE_NAMESPACE
          valueFrom:
            fieldRef:
              fieldPath: metadata.namespace
        - name: ANNULUS_IDENTITY
          valueFrom:
            fieldRef:
              fieldPath: metadata.name
        - name: ANNULUS_MEMBER_NETWORK_POLICY
          value: {{ .Values.memberNetworkPolicy.enabled | quote }}
        {{- if $isUserAssigned }}
        - name: ANNULUS_ASSIGNED_USERS
          value: "true"
        {{- end }}
        - name: ANNULUS_LOG_FORMAT
          value: {{ .Values.logFormat }}
        - name: ANNULUS_LOG_LEVEL
          value: {{ .Values.logLevel | quote }}
        {{- with .Values.injection }}
        {{- if .enabled }}
        - name: ANNULUS_INJECT
          value: "true"
        - name: ANNULUS_WEBHOOK_LISTEN
          value: "[::]:9443"
        - name: ANNULUS_WEBHOOK_SERVICE
          value: {{ include "annulus-operator.webhook" $ }}
        - name: ANNULUS_WEBHOOK_SECRET
          value: {{ include "annulus-operator.webhook" $ }}
        - name: ANNULUS_WEBHOOK_CONFIGURATION
          value: {{ include "annulus-operator.clusterName" $ }}
        - name: ANNULUS_WEBHOOK_CERTIFICATES
          value: {{ .certificates.by }}
        {{- if .image.repository }}
        - name: ANNULUS_SIDECAR_IMAGE
          value: {{ include "annulus-operator.image" (list $ .image) | quote }}
        {{- end }}
        - name: ANNULUS_SIDECAR_PULL_POLICY
          value: {{ .image.pullPolicy }}
        - name: ANNULUS_SIDECAR_ALLOW_IMAGE
          value: {{ .allowImage | quote }}
        - name: ANNULUS_SIDECAR_MISSING_CLUSTER
          value: {{ .missingCluster }}
        {{- with .cpuLimit }}
        - name: ANNULUS_SIDECAR_CPU_LIMIT
          value: {{ . | toString | quote }}
        {{- end }}
        {{- end }}
        {{- end }}
        ports:
        - name: http
          containerPort: 8080
        {{- if .Values.injection.enabled }}
        - name: webhook
          containerPort: 9443
        {{- end }}
        livenessProbe:
          httpGet:
            path: /healthz
            port: http
          periodSeconds: 10
          timeoutSeconds: 5
          failureThreshold: 6
        readinessProbe:
          httpGet:
            path: /readyz
            port: http
          periodSeconds: 5
          timeoutSeconds: 5
        {{- with .Values.resources }}
        resources:
          {{- toYaml . | nindent 10 }}
        {{- end }}
        securityContext:
          allowPrivilegeEscalation: false
          readOnlyRootFilesystem: true
          capabilities:
            drop: [ALL]
      {{- with .Values.metrics.tls.secretName }}
        volumeMounts:
        - name: metrics-tls
          mountPath: /run/metrics-tls
          readOnly: true
      volumes:
      - name: metrics-tls
        secret:
          secretName: {{ . | quote }}
      {{- end }}
      {{- with .Values.nodeSelector }}
      nodeSelector:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      tolerations:
        {{- include "annulus-operator.tolerations" . | nindent 8 }}
      affinity:
        {{- if .Values.affinity }}
        {{- toYaml .Values.affinity | nindent 8 }}
        {{- else }}
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - weight: 100
            podAffinityTerm:
              topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  {{- include "annulus-operator.selector" . | nindent 18 }}
        {{- end }}
      topologySpreadConstraints:
      {{- range list "kubernetes.io/hostname" "topology.kubernetes.io/zone" }}
      - maxSkew: 1
        topologyKey: {{ . }}
        whenUnsatisfiable: ScheduleAnyway
        labelSelector:
          matchLabels:
            {{- include "annulus-operator.selector" $ | nindent 12 }}
      {{- end }}
