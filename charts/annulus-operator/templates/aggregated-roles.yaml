{{- include "annulus-operator.prepare" . -}}
{{- if .Values.aggregateRoles.enabled -}}
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ include "annulus-operator.clusterName" . }}.view
  labels:
    {{- include "annulus-operator.labels" . | nindent 4 }}
    rbac.authorization.k8s.io/aggregate-to-view: "true"
    rbac.authorization.k8s.io/aggregate-to-edit: "true"
    rbac.authorization.k8s.io/aggregate-to-admin: "true"
rules:
- apiGroups: [annulus.dev]
  resources: [storageclusters, storageclusters/status, storageclusters/scale, storageaccesses, storageaccesses/status]
  verbs: [get, list, watch]
- apiGroups: [annulus.dev]
  resources: [storagebackups, storagebackups/status, storagebackupschedules, storagebackupschedules/status]
  verbs: [get, list, watch]
- apiGroups: [annulus.dev]
  resources: [storagekeyspaces, storagekeyspaces/status]
  verbs: [get, list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ include "annulus-operator.clusterName" . }}.edit
  labels:
    {{- include "annulus-operator.labels" . | nindent 4 }}
    rbac.authorization.k8s.io/aggregate-to-edit: "true"
    rbac.authorization.k8s.io/aggregate-to-admin: "true"
rules:
- apiGroups: [annulus.dev]
  resources: [storageclusters, storageaccesses, storagekeyspaces, storagebackups, storagebackupschedules]
  verbs: [create, update, patch, delete, deletecollection]
- apiGroups: [annulus.dev]
  resources: [storageclusters/scale]
  verbs: [update, patch]
{{- end }}
