{{- include "annulus-operator.prepare" . -}}
{{- if and .Values.podDisruptionBudget.enabled (gt (int .Values.replicas) 1) -}}
# With a single pod, a budget would either have no effect or block node drains.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "annulus-operator.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "annulus-operator.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  # A pod that is not ready does not keep a node from being drained.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      {{- include "annulus-operator.selector" . | nindent 6 }}
{{- end }}
