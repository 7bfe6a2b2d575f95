{{- include "annulus-operator.prepare" . -}}
# The operator reads the zone of each node, and checks whether storage classes allow volume expansion.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ include "annulus-operator.clusterName" . }}
  labels:
    {{- include "annulus-operator.labels" . | nindent 4 }}
rules:
- apiGroups: [""]
  resources: [nodes]
  verbs: [get, list, watch]
- apiGroups: [storage.k8s.io]
  resources: [storageclasses]
  verbs: [get, list, watch]
# The public keys of ServiceAccount tokens.
- nonResourceURLs: [/.well-known/openid-configuration, /openid/v1/jwks]
  verbs: [get]
# The UID of a namespace shows that it was created again. A label sets the injection default for its pods.
- apiGroups: [""]
  resources: [namespaces]
  verbs: [get]
  {{- with .Values.namespaces }}
  resourceNames:
    {{- toYaml . | nindent 4 }}
  {{- end }}
{{- if and .Values.injection.enabled (eq .Values.injection.certificates.by "operator") }}
# The certificate authority of the webhook.
- apiGroups: [admissionregistration.k8s.io]
  resources: [mutatingwebhookconfigurations]
  verbs: [get, list, watch, patch]
  resourceNames: [{{ include "annulus-operator.clusterName" . }}]
{{- end }}
{{- if not .Values.namespaces }}
{{ include "annulus-operator.rules" . }}
{{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ include "annulus-operator.clusterName" . }}
  labels:
    {{- include "annulus-operator.labels" . | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: {{ include "annulus-operator.clusterName" . }}
subjects:
{{ include "annulus-operator.subjects" . }}
{{- range .Values.namespaces }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  # The name contains the release's namespace, because a release in another namespace may take this namespace over.
  name: {{ include "annulus-operator.clusterName" $ }}
  namespace: {{ . | quote }}
  labels:
    {{- include "annulus-operator.labels" $ | nindent 4 }}
rules:
{{ include "annulus-operator.rules" $ }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ include "annulus-operator.clusterName" $ }}
  namespace: {{ . | quote }}
  labels:
    {{- include "annulus-operator.labels" $ | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ include "annulus-operator.clusterName" $ }}
subjects:
{{ include "annulus-operator.subjects" $ }}
{{- end }}
---
# Objects of the operator's own namespace: its Lease, its events, its certificates.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ include "annulus-operator.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "annulus-operator.labels" . | nindent 4 }}
rules:
- apiGroups: [coordination.k8s.io]
  resources: [leases]
  verbs: [get, update, patch]
  resourceNames: [{{ include "annulus-operator.name" . }}]
# resourceNames does not work for new objects.
- apiGroups: [coordination.k8s.io]
  resources: [leases]
  verbs: [create]
- apiGroups: [events.k8s.io]
  resources: [events]
  verbs: [create, patch]
# The CAs of the stores.
- apiGroups: [""]
  resources: [secrets]
  verbs: [get, create, patch, delete]
{{- if .Values.injection.enabled }}
# The webhook's certificate is the only Secret that the operator watches.
- apiGroups: [""]
  resources: [secrets]
  {{- if eq .Values.injection.certificates.by "operator" }}
  verbs: [get, list, watch, update]
  {{- else }}
  verbs: [get, list, watch]
  {{- end }}
  resourceNames: [{{ include "annulus-operator.webhook" . }}]
{{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ include "annulus-operator.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "annulus-operator.labels" . | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ include "annulus-operator.name" . }}
subjects:
{{ include "annulus-operator.subjects" . }}
