{{- include "annulus-operator.prepare" . -}}

{{/* The part of an endpoint that all PodMonitors share. It ends with the list `relabelings`. */}}
{{- define "annulus-operator.memberEndpoint" -}}
port: client
path: /metrics
interval: {{ .interval }}
{{- with .metricRelabelings }}
metricRelabelings:
{{ toYaml . }}
{{- end }}
relabelings:
# `namespace` and `cluster` identify a store, as in the operator's metrics.
- {action: replace, sourceLabels: [__meta_kubernetes_pod_label_app_kubernetes_io_instance], targetLabel: cluster}
# A member keeps its name when its address changes.
- {action: replace, sourceLabels: [__meta_kubernetes_pod_name], targetLabel: instance}
- {action: replace, sourceLabels: [__meta_kubernetes_pod_node_name], targetLabel: node}
{{- end -}}

{{- if .Values.metrics.podMonitor.enabled -}}
{{- $monitor := .Values.metrics.podMonitor -}}
{{- $labels := include "annulus-operator.mergedLabels" (list . $monitor.labels (include "annulus-operator.ownLabels" .)) -}}
{{- $secure := list -}}
{{- range $monitor.secureStores }}
{{- $namespace := include "annulus-operator.text" .namespace }}
{{- $store := printf "%s/%s" $namespace .name }}
{{- if has $store $secure }}
{{- fail (printf "metrics.podMonitor.secureStores lists %s twice; remove one entry" $store) }}
{{- end }}
{{- $secure = append $secure $store }}
---
# Each store has its own CA, and a PodMonitor can only use the ConfigMaps and Secrets of its own namespace.
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ include "annulus-operator.name" $ }}-store-{{ .name }}
  namespace: {{ $namespace | quote }}
  labels:
    {{- $labels | nindent 4 }}
spec:
  jobLabel: app.kubernetes.io/name
  selector:
    matchLabels:
      app.kubernetes.io/name: annulus
      app.kubernetes.io/component: member
      app.kubernetes.io/instance: {{ .name | quote }}
  podMetricsEndpoints:
  - scheme: https
    tlsConfig:
      serverName: {{ .name }}-members.{{ $namespace }}.svc
      ca:
        configMap:
          name: {{ .name }}-ca
          key: ca.crt
    {{- with .tokenSecret }}
    authorization:
      type: Bearer
      credentials:
        name: {{ . | quote }}
        key: token
    {{- end }}
    {{- include "annulus-operator.memberEndpoint" $monitor | nindent 4 }}
{{- end }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ include "annulus-operator.name" . }}-members
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- $labels | nindent 4 }}
spec:
  jobLabel: app.kubernetes.io/name
  namespaceSelector:
    {{- with .Values.namespaces }}
    matchNames: {{ toJson . }}
    {{- else }}
    any: true
    {{- end }}
  selector:
    matchLabels:
      app.kubernetes.io/name: annulus
      app.kubernetes.io/component: member
  podMetricsEndpoints:
  - scheme: http
    {{- include "annulus-operator.memberEndpoint" $monitor | nindent 4 }}
    {{- with $secure }}
    - action: drop
      sourceLabels: [__meta_kubernetes_namespace, cluster]
      separator: /
      regex: {{ join "|" . | quote }}
    {{- end }}
{{- end }}
