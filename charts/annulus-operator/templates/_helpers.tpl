{{/* The name of objects in the release's namespace. */}}
{{- define "annulus-operator.name" -}}
{{- if contains .Chart.Name .Release.Name -}}
{{- .Release.Name | trunc 53 | trimSuffix "-" -}}
{{- else -}}
{{- printf "%s-%s" .Release.Name .Chart.Name | trunc 53 | trimSuffix "-" -}}
{{- end -}}
{{- end -}}

{{/* The name of cluster-scoped objects. It includes the namespace, because release names are only unique within one. */}}
{{- define "annulus-operator.clusterName" -}}
{{- printf "%s.%s" (include "annulus-operator.name" .) .Release.Namespace -}}
{{- end -}}

{{/* The name of the webhook's Service, and of the Secret with its certificate. */}}
{{- define "annulus-operator.webhook" -}}
{{- printf "%s-webhook" (include "annulus-operator.name" .) -}}
{{- end -}}

{{/* Selector labels of the operator's pods. Never change them: the selector of a Deployment is immutable. */}}
{{- define "annulus-operator.selector" -}}
app.kubernetes.io/name: annulus-operator
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{- define "annulus-operator.ownLabels" -}}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" }}
{{ include "annulus-operator.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
app.kubernetes.io/part-of: annulus
{{- end -}}

{{- define "annulus-operator.podLabels" -}}
{{ include "annulus-operator.selector" . }}
app.kubernetes.io/part-of: annulus
{{- end -}}

{{/* An image reference. Takes (list CONTEXT IMAGE). The default tag is the chart's appVersion. */}}
{{- define "annulus-operator.image" -}}
{{- $image := last . -}}
{{- printf "%s:%s" $image.repository (include "annulus-operator.text" $image.tag | default (first .).Chart.AppVersion) -}}
{{- end -}}

{{/*
Tolerations of the operator's pods. A pod on a lost node is replaced after 30 s instead of the default of 300 s, unless the values
already have a toleration for that taint.
*/}}
{{- define "annulus-operator.tolerations" -}}
{{- $tolerations := .Values.tolerations | default list -}}
{{- range $key := list "node.kubernetes.io/not-ready" "node.kubernetes.io/unreachable" -}}
{{- $is_tolerated := false -}}
{{- range $tolerations -}}
{{- if and (or (not .key) (eq .key $key)) (or (not .effect) (eq .effect "NoExecute")) -}}
{{- $is_tolerated = true -}}
{{- end -}}
{{- end -}}
{{- if not $is_tolerated -}}
{{- $lost := dict "key" $key "operator" "Exists" "effect" "NoExecute" "tolerationSeconds" 30 -}}
{{- $tolerations = append $tolerations $lost -}}
{{- end -}}
{{- end -}}
{{- toYaml $tolerations -}}
{{- end -}}

{{/* Merges commonLabels, extra labels and the chart's own labels. Later ones win. Takes (list CONTEXT EXTRA OWN), with OWN as YAML. */}}
{{- define "annulus-operator.mergedLabels" -}}
{{- $labels := dict -}}
{{- range $source := list (first .).Values.commonLabels (index . 1) (index . 2 | fromYaml) -}}
{{- range $key, $value := $source -}}
{{- $_ := set $labels $key (include "annulus-operator.text" $value) -}}
{{- end -}}
{{- end -}}
{{- toYaml $labels -}}
{{- end -}}

{{- define "annulus-operator.labels" -}}
{{- include "annulus-operator.mergedLabels" (list . (dict) (include "annulus-operator.ownLabels" .)) -}}
{{- end -}}

{{/* The operator's permissions in a namespace with StorageClusters. */}}
{{- define "annulus-operator.rules" -}}
- apiGroups: [annulus.dev]
  resources: [storageclusters, storagekeyspaces]
  verbs: [get, list, watch, patch]
- apiGroups: [annulus.dev]
  resources: [storageaccesses]
  verbs: [list, watch]
- apiGroups: [annulus.dev]
  resources: [storagebackups]
  verbs: [get, list, watch, create, patch, delete]
- apiGroups: [annulus.dev]
  resources: [storagebackupschedules]
  verbs: [list, watch]
- apiGroups: [annulus.dev]
  resources: [storageclusters/status, storageaccesses/status, storagekeyspaces/status, storagebackups/status, storagebackupschedules/status]
  verbs: [patch]
# Needed to set blockOwnerDeletion in clusters that enforce permissions for owner references.
- apiGroups: [annulus.dev]
  resources: [storageclusters/finalizers, storagebackups/finalizers, storagebackupschedules/finalizers]
  verbs: [update]
# Backups and restores.
- apiGroups: [batch]
  resources: [jobs]
  verbs: [get, create, delete]
- apiGroups: [""]
  resources: [pods, persistentvolumeclaims, services]
  verbs: [get, list, watch, create, patch, delete]
# The members' certificate, the tokens of spec.security.tokens, and the Secrets of backups and keyspaces, by name.
- apiGroups: [""]
  resources: [secrets]
  verbs: [get, create, patch]
# CA bundles.
- apiGroups: [""]
  resources: [configmaps]
  verbs: [get, list, watch, create, patch, delete]
# The identity of `kubectl annulus`.
- apiGroups: [""]
  resources: [serviceaccounts]
  verbs: [get, list, watch, create, patch]
# For spec.tls.issuerRef.
- apiGroups: [cert-manager.io]
  resources: [certificates]
  verbs: [get, create, patch, delete]
- apiGroups: [policy]
  resources: [poddisruptionbudgets]
  verbs: [get, list, watch, create, patch, delete]
- apiGroups: [networking.k8s.io]
  resources: [networkpolicies]
  verbs: [get, list, watch, create, patch, delete]
- apiGroups: [events.k8s.io]
  resources: [events]
  verbs: [create, patch]
{{- end -}}

{{/* The subject of every binding. */}}
{{- define "annulus-operator.subjects" -}}
- kind: ServiceAccount
  name: {{ include "annulus-operator.name" . }}
  namespace: {{ .Release.Namespace | quote }}
{{- end -}}
