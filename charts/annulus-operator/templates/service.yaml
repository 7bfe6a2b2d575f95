{{- include "annulus-operator.prepare" . -}}
# Headless, so that Prometheus scrapes every pod. The active pod reports most of the metrics.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "annulus-operator.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "annulus-operator.labels" . | nindent 4 }}
spec:
  clusterIP: None
  selector:
    {{- include "annulus-operator.selector" . | nindent 4 }}
  ports:
  - name: http
    port: 8080
    targetPort: http
