{{- include "annulus-operator.prepare" . -}}
{{- if .Values.injection.enabled -}}
{{- $byCertManager := eq .Values.injection.certificates.by "cert-manager" -}}
apiVersion: v1
kind: Service
metadata:
  name: {{ include "annulus-operator.webhook" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "annulus-operator.labels" . | nindent 4 }}
spec:
  selector:
    {{- include "annulus-operator.selector" . | nindent 4 }}
  ports:
  - name: webhook
    port: 443
    targetPort: webhook
---
# There is one webhook for labelled namespaces and one for all others, so that the API server only calls the operator
# for pods that request a sidecar. The operator or cert-manager sets `caBundle`, and upgrades keep it.
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingWebhookConfiguration
metadata:
  name: {{ include "annulus-operator.clusterName" . }}
  labels:
    {{- include "annulus-operator.labels" . | nindent 4 }}
  {{- if $byCertManager }}
  annotations:
    cert-manager.io/inject-ca-from: {{ printf "%s/%s" .Release.Namespace (include "annulus-operator.webhook" .) }}
  {{- end }}
webhooks:
{{- range $name, $operator := dict "namespace.inject.annulus.dev" "Exists" "pod.inject.annulus.dev" "DoesNotExist" }}
- name: {{ $name }}
  clientConfig:
    service:
      name: {{ include "annulus-operator.webhook" $ }}
      namespace: {{ $.Release.Namespace | quote }}
      path: /inject
      port: 443
  rules:
  - apiGroups: [""]
    apiVersions: [v1]
    operations: [CREATE]
    resources: [pods]
    scope: Namespaced
  namespaceSelector:
    matchExpressions:
    - key: annulus.dev/inject
      operator: {{ $operator }}
    # System pods and the operator's own pods must be able to start without the operator.
    - key: kubernetes.io/metadata.name
      operator: NotIn
      values: [kube-system, kube-node-lease, kube-public, {{ $.Release.Namespace | quote }}]
    {{- with $.Values.namespaces }}
    - key: kubernetes.io/metadata.name
      operator: In
      values:
        {{- toYaml . | nindent 8 }}
    {{- end }}
  # Members of stores need no sidecar.
  objectSelector:
    matchExpressions:
    - key: app.kubernetes.io/managed-by
      operator: NotIn
      values: [annulus-operator]
  {{- if eq $operator "DoesNotExist" }}
  matchConditions:
  - name: asks-for-a-sidecar
    expression: "['annulus.dev/inject', 'annulus.dev/keyspace'].exists(key, key in object.metadata.?annotations.orValue({}))"
  {{- end }}
  failurePolicy: {{ $.Values.injection.failurePolicy }}
  matchPolicy: Equivalent
  reinvocationPolicy: IfNeeded
  sideEffects: None
  timeoutSeconds: 5
  admissionReviewVersions: [v1]
{{- end }}
{{- if $byCertManager }}
{{- with .Values.injection.certificates.issuer.name }}{{ else }}
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: {{ include "annulus-operator.webhook" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "annulus-operator.labels" . | nindent 4 }}
spec:
  selfSigned: {}
{{- end }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ include "annulus-operator.webhook" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "annulus-operator.labels" . | nindent 4 }}
spec:
  secretName: {{ include "annulus-operator.webhook" . }}
  dnsNames:
  - {{ printf "%s.%s.svc" (include "annulus-operator.webhook" .) .Release.Namespace }}
  duration: 2160h
  renewBefore: 720h
  privateKey:
    algorithm: ECDSA
    rotationPolicy: Always
  issuerRef:
    {{- with .Values.injection.certificates.issuer }}
    name: {{ .name | default (include "annulus-operator.webhook" $) | quote }}
    kind: {{ .kind | default "Issuer" }}
    {{- end }}
    group: cert-manager.io
{{- end }}
{{- end }}
