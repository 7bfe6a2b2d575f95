{{- include "annulus-operator.prepare" . -}}
{{- if .Values.metrics.dashboards.enabled -}}
{{- $dashboards := .Values.metrics.dashboards -}}
{{- $labels := dict "grafana_dashboard" "1" -}}
{{- range $key, $value := $dashboards.labels -}}
{{- $_ := set $labels $key $value -}}
{{- end -}}
{{- range $path, $_ := .Files.Glob "dashboards/*.json" }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "annulus-operator.name" $ }}-dashboard-{{ base $path | trimPrefix "annulus-" | trimSuffix ".json" }}
  namespace: {{ include "annulus-operator.text" $dashboards.namespace | default $.Release.Namespace | quote }}
  labels:
    {{- include "annulus-operator.mergedLabels" (list $ $labels (include "annulus-operator.ownLabels" $)) | nindent 4 }}
  {{- with $dashboards.annotations }}
  annotations:
    {{- range $key, $value := . }}
    {{ $key | quote }}: {{ include "annulus-operator.text" $value | quote }}
    {{- end }}
  {{- end }}
data:
  {{ base $path }}: |
    {{- $.Files.Get $path | trim | nindent 4 }}
{{- end }}
{{- end }}
