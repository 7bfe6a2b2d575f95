{{/*
Fills in missing values and converts them to the types that Kubernetes expects. Every template includes this first.

Values can be missing because Helm removes empty keys (`resources:`), and because `helm upgrade --reuse-values` only has the keys of the
previous release. The defaults below repeat values.yaml, and a test compares the two.
*/}}
{{- define "annulus-operator.prepare" -}}
{{- include "annulus-operator.fill" (dict "to" .Values "from" (include "annulus-operator.defaults" . | fromYaml)) -}}
{{- $namespaces := list -}}
{{- range .Values.namespaces -}}
{{- $namespaces = append $namespaces (include "annulus-operator.text" .) -}}
{{- end -}}
{{- $_ := set .Values "namespaces" $namespaces -}}
{{- $secrets := list -}}
{{- range .Values.imagePullSecrets -}}
{{- $secrets = append $secrets (kindIs "map" . | ternary . (dict "name" .)) -}}
{{- end -}}
{{- $_ := set .Values "imagePullSecrets" $secrets -}}
{{- range $key := list "commonLabels" "podLabels" "podAnnotations" "nodeSelector" -}}
{{- $strings := dict -}}
{{- range $name, $value := get $.Values $key | default dict -}}
{{- $_ := set $strings $name (include "annulus-operator.text" $value) -}}
{{- end -}}
{{- $_ := set $.Values $key $strings -}}
{{- end -}}
{{- end -}}

{{/* Copies missing keys from one map to another. Existing values are kept, even if they are false. */}}
{{- define "annulus-operator.fill" -}}
{{- range $key, $default := .from -}}
{{- $value := get $.to $key -}}
{{- if or (not (hasKey $.to $key)) (kindIs "invalid" $value) -}}
{{- $_ := set $.to $key $default -}}
{{- else if and (kindIs "map" $default) (ne $key "resources") -}}
{{- include "annulus-operator.fill" (dict "to" $value "from" $default) -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/* Converts a value to a string. YAML turns a tag such as 20261224 into a number. */}}
{{- define "annulus-operator.text" -}}
{{- if kindIs "float64" . -}}{{ int64 . }}{{- else -}}{{ . }}{{- end -}}
{{- end -}}

{{- define "annulus-operator.defaults" -}}
replicas: 2
podDisruptionBudget:
  enabled: true
image:
  repository: annulus/operator
  tag: ""
  pullPolicy: IfNotPresent
nodeImage:
  repository: annulus/node
  tag: ""
podUser: Auto
logFormat: json
logLevel: info
resources:
  requests:
    cpu: 10m
    memory: 32Mi
  limits:
    memory: 64Mi
networkPolicy:
  enabled: false
memberNetworkPolicy:
  enabled: true
injection:
  enabled: true
  failurePolicy: Ignore
  missingCluster: refuse
  allowImage: false
  cpuLimit: ""
  image:
    repository: ""
    tag: ""
    pullPolicy: IfNotPresent
  certificates:
    by: operator
    issuer:
      name: ""
      kind: Issuer
deletionProtection:
  enabled: true
aggregateRoles:
  enabled: true
metrics:
  tls:
    secretName: ""
  serviceMonitor:
    enabled: false
    interval: 30s
    labels: {}
  podMonitor:
    enabled: false
    interval: 30s
    labels: {}
    secureStores: []
    metricRelabelings: []
  dashboards:
    enabled: false
    namespace: ""
    labels: {}
    annotations: {}
  alerts:
    enabled: false
    certificateExpiryHours: 336
    backupDelayHours: 2
    standbyLagSeconds: 300
    runbookUrl: ""
    labels: {}
{{- end -}}
