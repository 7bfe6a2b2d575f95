{{- include "annulus-operator.prepare" . -}}
{{- if .Values.metrics.alerts.enabled -}}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "annulus-operator.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "annulus-operator.mergedLabels" (list . .Values.metrics.alerts.labels (include "annulus-operator.ownLabels" .)) | nindent 4 }}
spec:
  groups:
  - name: annulus
    rules:
    # `max`: when another pod takes over, both report a store for a moment.
    - alert: AnnulusNotAvailable
      expr: max by (namespace, cluster) (annulus_operator_cluster_condition{condition="Available"}) == 0
      for: 2m
      labels:
        severity: critical
      annotations:
        summary: {{ "Annulus {{ $labels.namespace }}/{{ $labels.cluster }} does not serve all of its keys" | quote }}
        description: {{ "For two minutes some partition has had no quorum of reachable members, or no member could be asked. `kubectl describe storagecluster {{ $labels.cluster }} --namespace {{ $labels.namespace }}` says which members are missing, and why." | quote }}
    # During a rollout one member is always missing. A rollout that has stopped counts.
    - alert: AnnulusQuorumAtRisk
      expr: (max by (namespace, cluster) (annulus_operator_cluster_condition{condition="QuorumAtRisk"}) == 1) unless (sum by (namespace, cluster) (increase(annulus_operator_cluster_rolled_total[5m])) > 0)
      for: 5m
      labels:
        severity: warning
      annotations:
        summary: {{ "Annulus {{ $labels.namespace }}/{{ $labels.cluster }} would stop serving some keys if it lost one more member" | quote }}
        description: {{ "Some partition has been without a replica to spare for five minutes. Do not drain nodes; `kubectl describe storagecluster {{ $labels.cluster }} --namespace {{ $labels.namespace }}` says what is missing." | quote }}
    - alert: AnnulusDiskPressure
      expr: max by (namespace, cluster) (annulus_operator_cluster_condition{condition="DiskPressure"}) == 1
      for: 5m
      labels:
        severity: warning
      annotations:
        summary: {{ "A disk of Annulus {{ $labels.namespace }}/{{ $labels.cluster }} is nearly full" | quote }}
        description: {{ "More than 80 % of it are used. When it is full, the store refuses writes with 507, but not deletes. Raise `spec.storage.size` or delete keys. `kubectl describe storagecluster {{ $labels.cluster }} --namespace {{ $labels.namespace }}` names the member." | quote }}
    - alert: AnnulusDegraded
      expr: max by (namespace, cluster) (annulus_operator_cluster_condition{condition="Degraded"}) == 1
      for: 15m
      labels:
        severity: warning
      annotations:
        summary: {{ "Annulus {{ $labels.namespace }}/{{ $labels.cluster }} has been degraded for 15 minutes" | quote }}
        description: {{ "Something is missing, and the operator could not replace it. `kubectl describe storagecluster {{ $labels.cluster }} --namespace {{ $labels.namespace }}` says what." | quote }}
    - alert: AnnulusNeedsHelp
      expr: max by (namespace, cluster, gate) (annulus_operator_cluster_waits{gate=~"StoreLost|StoreUnreachable|SeveralStores|MassFailure|ForeignVolume|DiskSpace|VolumeNotBound|DrainRefused|StoreRefuses|HeldByOthers|NodeDown"}) == 1
      for: 10m
      labels:
        severity: warning
      annotations:
        summary: {{ "Annulus {{ $labels.namespace }}/{{ $labels.cluster }} needs help: {{ $labels.gate }}" | quote }}
        description: {{ "It does not go on by itself. `kubectl annulus status {{ $labels.cluster }} --namespace {{ $labels.namespace }}` says what for, and what to do." | quote }}
    - alert: AnnulusReconcileFailing
      expr: sum by (namespace, cluster) (increase(annulus_operator_reconcile_errors_total[15m])) >= 3
      for: 10m
      labels:
        severity: warning
      annotations:
        summary: {{ "Annulus' operator fails again and again at {{ $labels.namespace }}/{{ $labels.cluster }}" | quote }}
        description: {{ "The store serves, but no members are added, replaced or rolled. `kubectl describe storagecluster {{ $labels.cluster }} --namespace {{ $labels.namespace }}` and the operator's log say what fails." | quote }}
    - alert: AnnulusReconcileSlow
      expr: histogram_quantile(0.9, sum by (le) (rate(annulus_operator_reconcile_duration_seconds_bucket[10m]))) > 20
      for: 15m
      labels:
        severity: warning
      annotations:
        summary: Annulus' operator takes more than 20 s for a look at a store
        description: The API server or the members answer it slowly, or it has too little processor time.
    - alert: AnnulusSidecarsOutdated
      expr: max by (namespace, cluster) (annulus_operator_sidecars_outdated) > 0
      for: 1h
      labels:
        severity: info
      annotations:
        summary: {{ "{{ $value }} pods with a sidecar of Annulus {{ $labels.namespace }}/{{ $labels.cluster }} are two minor versions or more behind the operator" | quote }}
        description: {{ "A pod gets the operator's own version when it is made anew: roll what they belong to (`kubectl rollout restart`). `kubectl annulus sidecars {{ $labels.cluster }} --namespace {{ $labels.namespace }}` lists them." | quote }}
    - alert: AnnulusInjectionFailing
      expr: sum(increase(annulus_operator_injections_total{outcome="failed"}[15m])) > 0
      for: 10m
      labels:
        severity: warning
      annotations:
        summary: Annulus' operator can't tell of some new pods whether they get a sidecar
        description: {{ printf "They %s. The API server does not answer the operator in time, or not at all; the operator's log says for what." (ternary "are refused" "start without one" (eq .Values.injection.failurePolicy "Fail")) | quote }}
    - alert: AnnulusSidecarsMissing
      expr: max by (namespace, cluster) (annulus_operator_sidecars_missing) > 0
      for: 10m
      labels:
        severity: warning
      annotations:
        summary: {{ "{{ $value }} pods ask for a sidecar of Annulus {{ $labels.namespace }}/{{ $labels.cluster }} and run without one" | quote }}
        description: {{ "No operator responded when they were created, or they were annotated later. Their applications can't reach the store at 127.0.0.1. `kubectl annulus sidecars {{ $labels.cluster }} --namespace {{ $labels.namespace }}` lists them with the remedy." | quote }}
    - alert: AnnulusCertificateExpiring
      expr: min by (namespace, cluster) (annulus_operator_cluster_certificate_expiry_timestamp_seconds) - time() < {{ int .Values.metrics.alerts.certificateExpiryHours }} * 3600
      for: 10m
      labels:
        severity: critical
      annotations:
        summary: {{ "A certificate of Annulus {{ $labels.namespace }}/{{ $labels.cluster }} expires in {{ $value | humanizeDuration }}" | quote }}
        description: {{ "It was not renewed, and the store stops when it expires. `kubectl annulus status {{ $labels.cluster }} --namespace {{ $labels.namespace }}` shows why." | quote }}
    - alert: AnnulusSecurityNotReady
      expr: max by (namespace, cluster) (annulus_operator_cluster_condition{condition="SecurityReady"}) == 0
      for: 30m
      labels:
        severity: warning
      annotations:
        summary: {{ "Security settings of Annulus {{ $labels.namespace }}/{{ $labels.cluster }} are not in effect" | quote }}
        description: {{ "`kubectl annulus status {{ $labels.cluster }} --namespace {{ $labels.namespace }}` shows the reason and the remedy." | quote }}
    # The rules below also work without an operator. They need kube-state-metrics.
    - alert: AnnulusOperatorMissing
      expr: absent(up{job={{ include "annulus-operator.name" . | quote }}, namespace={{ .Release.Namespace | quote }}} == 1) and on () absent(kube_deployment_status_replicas_available{deployment={{ include "annulus-operator.name" . | quote }}, namespace={{ .Release.Namespace | quote }}} > 0)
      for: 10m
      labels:
        severity: warning
      annotations:
        summary: No operator of Annulus is running
        description: {{ printf "Stores serve, but no members are added, replaced or rolled, and new pods get no sidecar. `kubectl --namespace %s describe pods --selector app.kubernetes.io/name=annulus-operator` shows why." .Release.Namespace | quote }}
    - alert: AnnulusMembersNotReady
      expr: count by (namespace, cluster) (label_replace((kube_pod_status_ready{condition="true"} == 0) * on (namespace, pod) group_left (owner_name) max by (namespace, pod, owner_name) (kube_pod_owner{owner_kind="StorageCluster"}), "cluster", "$1", "owner_name", "(.*)")) > 0
      for: 15m
      labels:
        severity: warning
      annotations:
        summary: {{ "{{ $value }} members of Annulus {{ $labels.namespace }}/{{ $labels.cluster }} have not been ready for 15 minutes" | quote }}
        description: {{ "`kubectl annulus status {{ $labels.cluster }} --namespace {{ $labels.namespace }}` says why, also if no operator is running." | quote }}
    # The operator creates a budget of the same name for each store. All pods of the store can be gone, so their owners of the last day count.
    - alert: AnnulusMembersLost
      expr: label_replace(max by (namespace, poddisruptionbudget) (kube_poddisruptionbudget_status_current_healthy) < max by (namespace, poddisruptionbudget) (kube_poddisruptionbudget_status_desired_healthy) and on (namespace, poddisruptionbudget) label_replace(last_over_time(kube_pod_owner{owner_kind="StorageCluster"}[1d]), "poddisruptionbudget", "$1", "owner_name", "(.*)"), "cluster", "$1", "poddisruptionbudget", "(.*)")
      for: 5m
      labels:
        severity: critical
      annotations:
        summary: {{ "Annulus {{ $labels.namespace }}/{{ $labels.cluster }} has only {{ $value }} ready members" | quote }}
        description: {{ "Too many members are down, so some keys may not be available. `kubectl annulus status {{ $labels.cluster }} --namespace {{ $labels.namespace }}` says which, also if no operator is running." | quote }}
{{- end }}
