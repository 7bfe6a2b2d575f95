{{- include "annulus-operator.prepare" . -}}
{{- if .Values.metrics.alerts.enabled -}}
{{- $alerts := .Values.metrics.alerts -}}
{{- $name := include "annulus-operator.name" . -}}
{{- $namespace := .Release.Namespace -}}
{{- $outcome := ternary "are rejected" "start without a sidecar" (eq .Values.injection.failurePolicy "Fail") -}}

{{- /* The rules file has the alerts for the default values. Each of its texts on the left is replaced with the one on the right. */ -}}
{{- $replacements := list
  (list "< 336 * 3600" (printf "< %d * 3600" (int $alerts.certificateExpiryHours)))
  (list "due_timestamp_seconds) > 2 * 3600" (printf "due_timestamp_seconds) > %d * 3600" (int $alerts.backupDelayHours)))
  (list "delay_seconds) > 300)" (printf "delay_seconds) > %d)" (int $alerts.standbyLagSeconds)))
  (list "some new pods start without a sidecar" (printf "some new pods %s" $outcome))
  (list `="annulus-operator", namespace="annulus-system"` (printf "=%q, namespace=%q" $name $namespace))
  (list "--namespace annulus-system " (printf "--namespace %s " $namespace))
  (list " and on () last_over_time(annulus_operator_is_leader[7d])" "")
-}}
{{- $text := .Files.Get "rules/annulus.rules.yaml" -}}
{{- range $replacements -}}
{{- if not (contains (first .) $text) -}}
{{- fail (printf "rules/annulus.rules.yaml lacks the text %q; update templates/alerts.yaml" (first .)) -}}
{{- end -}}
{{- $text = replace (first .) (last .) $text -}}
{{- end -}}
{{- $group := first (fromYaml $text).groups -}}
{{- if $alerts.runbookUrl -}}
{{- range $group.rules -}}
{{- $_ := set .annotations "runbook_url" (printf "%s#%s" $alerts.runbookUrl (lower .alert)) -}}
{{- end -}}
{{- end -}}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $name }}
  namespace: {{ $namespace | quote }}
  labels:
    {{- include "annulus-operator.mergedLabels" (list . $alerts.labels (include "annulus-operator.ownLabels" .)) | nindent 4 }}
spec:
  groups:
    {{- list $group | toYaml | nindent 2 }}
{{- end }}
