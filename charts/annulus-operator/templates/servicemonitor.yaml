{{- include "annulus-operator.prepare" . -}}
{{- if .Values.metrics.serviceMonitor.enabled -}}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "annulus-operator.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "annulus-operator.mergedLabels" (list . .Values.metrics.serviceMonitor.labels (include "annulus-operator.ownLabels" .)) | nindent 4 }}
spec:
  selector:
    matchLabels:
      {{- include "annulus-operator.selector" . | nindent 6 }}
  endpoints:
  - port: http
    path: /metrics
    interval: {{ .Values.metrics.serviceMonitor.interval }}
    {{- with .Values.metrics.tls.secretName }}
    scheme: https
    tlsConfig:
      serverName: {{ include "annulus-operator.name" $ }}.{{ $.Release.Namespace }}.svc
      ca:
        secret:
          name: {{ . | quote }}
          key: ca.crt
    {{- end }}
    # Keep the `namespace` label of the metrics, which is the namespace of the StorageCluster.
    honorLabels: true
{{- end }}
