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
    # `max`, because two operator pods briefly report the same store during a failover.
    - alert: AnnulusNotAvailable
      expr: max by (namespace, cluster) (annulus_operator_cluster_condition{condition="Available"}) == 0
      for: 2m
      labels:
        severity: critical
      annotations:
        summary: {{ "Annulus store {{ $labels.namespace }}/{{ $labels.cluster }} is partly or fully unavailable" | quote }}
        {{- include "annulus-operator.alertHelp" (list . "AnnulusNotAvailable" "For 2 minutes, a partition has had no quorum, the operator could not reach any member, or the store has stopped its writes for its standby. Run `kubectl describe storagecluster {{ $labels.cluster }} --namespace {{ $labels.namespace }}` to see which members are missing and why.") | nindent 8 }}
    # One member is always missing during a rollout, so the alert is suppressed while a rollout makes progress.
    - alert: AnnulusQuorumAtRisk
      expr: (max by (namespace, cluster) (annulus_operator_cluster_condition{condition="QuorumAtRisk"}) == 1) unless (sum by (namespace, cluster) (increase(annulus_operator_cluster_rolled_total[5m])) > 0)
      for: 5m
      labels:
        severity: warning
      annotations:
        summary: {{ "Annulus store {{ $labels.namespace }}/{{ $labels.cluster }} can't tolerate another member failure" | quote }}
        {{- include "annulus-operator.alertHelp" (list . "AnnulusQuorumAtRisk" "A partition has had no spare replica for 5 minutes. If another member fails, some keys may become unavailable. Do not drain nodes. Run `kubectl describe storagecluster {{ $labels.cluster }} --namespace {{ $labels.namespace }}` to see which members are missing.") | nindent 8 }}
    - alert: AnnulusDiskPressure
      expr: max by (namespace, cluster) (annulus_operator_cluster_condition{condition="DiskPressure"}) == 1
      for: 5m
      labels:
        severity: warning
      annotations:
        summary: {{ "A disk of Annulus store {{ $labels.namespace }}/{{ $labels.cluster }} is nearly full" | quote }}
        {{- include "annulus-operator.alertHelp" (list . "AnnulusDiskPressure" "The disk is more than 80% full. When it is full, writes fail with 507, but deletes still work. Increase `spec.storage.size` or delete keys. Run `kubectl describe storagecluster {{ $labels.cluster }} --namespace {{ $labels.namespace }}` to find the member.") | nindent 8 }}
    - alert: AnnulusVolumesCannotGrow
      expr: max by (namespace, cluster) (annulus_operator_cluster_condition{condition="VolumesCanGrow"}) == 0
      for: 15m
      labels:
        severity: warning
      annotations:
        summary: {{ "The volumes of Annulus store {{ $labels.namespace }}/{{ $labels.cluster }} can't grow automatically" | quote }}
        {{- include "annulus-operator.alertHelp" (list . "AnnulusVolumesCannotGrow" "They have reached spec.storage.autoGrow.maxSize, their storage class can't expand them, or an expansion is stuck. Run `kubectl describe storagecluster {{ $labels.cluster }} --namespace {{ $labels.namespace }}` to see the cause.") | nindent 8 }}
    - alert: AnnulusDegraded
      expr: max by (namespace, cluster) (annulus_operator_cluster_condition{condition="Degraded"}) == 1
      for: 15m
      labels:
        severity: warning
      annotations:
        summary: {{ "Annulus store {{ $labels.namespace }}/{{ $labels.cluster }} has been degraded for 15 minutes" | quote }}
        {{- include "annulus-operator.alertHelp" (list . "AnnulusDegraded" "A member is not ready or has a fault, and the operator has not been able to repair or replace it. Run `kubectl describe storagecluster {{ $labels.cluster }} --namespace {{ $labels.namespace }}` to see the cause.") | nindent 8 }}
    - alert: AnnulusDamageNotRepaired
      expr: max by (namespace, cluster, member, partition) (annulus_operator_cluster_damage_timestamp_seconds{repaired="false"})
      for: 15m
      labels:
        severity: critical
      annotations:
        summary: {{ "Damage on {{ $labels.member }} of Annulus store {{ $labels.namespace }}/{{ $labels.cluster }} is not repaired (partition: {{ $labels.partition }})" | quote }}
        {{- include "annulus-operator.alertHelp" (list . "AnnulusDamageNotRepaired" "The damaged data has not been copied again for 15 minutes, so the store has fewer replicas of it. Do not stop other members. Run `kubectl annulus status {{ $labels.cluster }} --namespace {{ $labels.namespace }}` to see the cause and what to do.") | nindent 8 }}
    - alert: AnnulusDamageFound
      expr: count by (namespace, cluster, member) (max by (namespace, cluster, member, partition) (annulus_operator_cluster_damage_timestamp_seconds) > time() - 24 * 3600)
      for: 1m
      labels:
        severity: warning
      annotations:
        summary: {{ "{{ $labels.member }} of Annulus store {{ $labels.namespace }}/{{ $labels.cluster }} has found damaged data in the last 24 hours" | quote }}
        {{- include "annulus-operator.alertHelp" (list . "AnnulusDamageFound" "The store repairs damage by itself, but the disk may be failing. Inspect it. Run `kubectl annulus status {{ $labels.cluster }} --namespace {{ $labels.namespace }}` to see the partitions and the damage.") | nindent 8 }}
    - alert: AnnulusPartitionDisputed
      expr: max by (namespace, cluster, partition, members) (annulus_operator_cluster_disputed_partition) == 1
      for: 1m
      labels:
        severity: critical
      annotations:
        summary: {{ "The replicas of partition {{ $labels.partition }} of Annulus store {{ $labels.namespace }}/{{ $labels.cluster }} differ, and no majority agrees" | quote }}
        {{- include "annulus-operator.alertHelp" (list . "AnnulusPartitionDisputed" "The partition keeps serving on {{ $labels.members }}, but its responses may depend on its leader. Make a backup with `kubectl annulus backup {{ $labels.cluster }} --namespace {{ $labels.namespace }}`.") | nindent 8 }}
    # The value is the time of the last complete check, or 0 before the first one.
    - alert: AnnulusCheckOverdue
      expr: max by (namespace, cluster) (annulus_operator_cluster_last_check_timestamp_seconds) and (max by (namespace, cluster) (annulus_operator_cluster_check_overdue_timestamp_seconds) < time())
      for: 1h
      labels:
        severity: warning
      annotations:
        summary: {{ "Annulus store {{ $labels.namespace }}/{{ $labels.cluster }} has had no complete check of its replicas{{ if $value }} since {{ $value | humanizeTimestamp }}{{ end }}" | quote }}
        {{- include "annulus-operator.alertHelp" (list . "AnnulusCheckOverdue" "No check was complete for twice spec.settings.checkInterval, so damage may be unnoticed. Run `kubectl annulus check {{ $labels.cluster }} --namespace {{ $labels.namespace }}` to check now, or to see the cause.") | nindent 8 }}
    - alert: AnnulusNeedsHelp
      expr: max by (namespace, cluster, gate) (annulus_operator_cluster_waits{gate=~"StoreLost|StoreUnreachable|SeveralStores|MassFailure|ForeignVolume|DiskSpace|VolumeNotBound|DrainRefused|StoreRefuses|HeldByOthers|NodeDown|FinalBackup"}) == 1
      for: 10m
      labels:
        severity: warning
      annotations:
        summary: {{ "Annulus store {{ $labels.namespace }}/{{ $labels.cluster }} needs manual action: {{ $labels.gate }}" | quote }}
        {{- include "annulus-operator.alertHelp" (list . "AnnulusNeedsHelp" "The operator has been blocked for 10 minutes. Run `kubectl annulus status {{ $labels.cluster }} --namespace {{ $labels.namespace }}` to see the cause and what to do.") | nindent 8 }}
    - alert: AnnulusReconcileFailing
      expr: sum by (namespace, cluster) (increase(annulus_operator_reconcile_errors_total[15m])) >= 3
      for: 10m
      labels:
        severity: warning
      annotations:
        summary: {{ "The Annulus operator keeps failing to reconcile {{ $labels.namespace }}/{{ $labels.cluster }}" | quote }}
        {{- include "annulus-operator.alertHelp" (list . "AnnulusReconcileFailing" "Running members keep serving requests, but scaling, replacements and rollouts are blocked. To find the error, run `kubectl describe storagecluster {{ $labels.cluster }} --namespace {{ $labels.namespace }}` and read the operator's log.") | nindent 8 }}
    - alert: AnnulusReconcileSlow
      expr: histogram_quantile(0.9, sum by (le) (rate(annulus_operator_reconcile_duration_seconds_bucket[10m]))) > 20
      for: 15m
      labels:
        severity: warning
      annotations:
        summary: The Annulus operator is reconciling slowly
        {{- include "annulus-operator.alertHelp" (list . "AnnulusReconcileSlow" "More than 10% of reconciliations take longer than 20 seconds. The API server or the members respond slowly, or the operator does not get enough CPU.") | nindent 8 }}
    - alert: AnnulusSidecarsOutdated
      expr: max by (namespace, cluster) (annulus_operator_sidecars_outdated) > 0
      for: 1h
      labels:
        severity: info
      annotations:
        summary: {{ "{{ $value }} pods have an outdated sidecar for Annulus store {{ $labels.namespace }}/{{ $labels.cluster }}" | quote }}
        {{- include "annulus-operator.alertHelp" (list . "AnnulusSidecarsOutdated" "The sidecars are at least two minor versions older than the operator. Run `kubectl annulus sidecars {{ $labels.cluster }} --namespace {{ $labels.namespace }}` to list the pods, and recreate them with `kubectl rollout restart`.") | nindent 8 }}
    - alert: AnnulusInjectionFailing
      expr: sum(increase(annulus_operator_injections_total{outcome="failed"}[15m])) > 0
      for: 10m
      labels:
        severity: warning
      annotations:
        summary: Annulus sidecar injection is failing
        {{- include "annulus-operator.alertHelp" (list . "AnnulusInjectionFailing" (printf "The operator's requests to the API server fail or time out, so some new pods %s. The operator's log shows the failed requests." (ternary "are rejected" "start without a sidecar" (eq .Values.injection.failurePolicy "Fail")))) | nindent 8 }}
    - alert: AnnulusSidecarsMissing
      expr: max by (namespace, cluster) (annulus_operator_sidecars_missing) > 0
      for: 10m
      labels:
        severity: warning
      annotations:
        summary: {{ "{{ $value }} pods are missing their sidecar for Annulus store {{ $labels.namespace }}/{{ $labels.cluster }}" | quote }}
        {{- include "annulus-operator.alertHelp" (list . "AnnulusSidecarsMissing" "The pods were created while no operator responded, or were annotated after creation. Their applications can't reach the store at 127.0.0.1. Run `kubectl annulus sidecars {{ $labels.cluster }} --namespace {{ $labels.namespace }}` to list the pods, and then recreate them.") | nindent 8 }}
    - alert: AnnulusCertificateExpiring
      expr: min by (namespace, cluster) (annulus_operator_cluster_certificate_expiry_timestamp_seconds) - time() < {{ int .Values.metrics.alerts.certificateExpiryHours }} * 3600
      for: 10m
      labels:
        severity: critical
      annotations:
        summary: {{ "A certificate of Annulus store {{ $labels.namespace }}/{{ $labels.cluster }} expires in {{ $value | humanizeDuration }}" | quote }}
        {{- include "annulus-operator.alertHelp" (list . "AnnulusCertificateExpiring" "The certificate, or one of its CAs, has not been renewed. The store stops working when it expires. Run `kubectl annulus status {{ $labels.cluster }} --namespace {{ $labels.namespace }}` to see the cause.") | nindent 8 }}
    - alert: AnnulusSecurityNotReady
      expr: max by (namespace, cluster) (annulus_operator_cluster_condition{condition="SecurityReady"}) == 0
      for: 30m
      labels:
        severity: warning
      annotations:
        summary: {{ "Security settings of Annulus store {{ $labels.namespace }}/{{ $labels.cluster }} are not in effect" | quote }}
        {{- include "annulus-operator.alertHelp" (list . "AnnulusSecurityNotReady" "A part of spec.security, spec.tls or spec.access has not taken effect for 30 minutes. Run `kubectl annulus status {{ $labels.cluster }} --namespace {{ $labels.namespace }}` to see the cause and what to do.") | nindent 8 }}
    - alert: AnnulusBackupTooOld
      expr: time() - max by (namespace, cluster, schedule) (annulus_operator_backup_due_timestamp_seconds) > {{ int .Values.metrics.alerts.backupDelayHours }} * 3600
      for: 5m
      labels:
        severity: warning
      annotations:
        summary: {{ "A backup of Annulus store {{ $labels.namespace }}/{{ $labels.cluster }} is {{ $value | humanizeDuration }} late" | quote }}
        {{- include "annulus-operator.alertHelp" (list . "AnnulusBackupTooOld" "No backup has succeeded since a scheduled time, or the schedule has never had one. Run `kubectl annulus backups {{ $labels.cluster }} --namespace {{ $labels.namespace }}` to see the cause.") | nindent 8 }}
    - alert: AnnulusArchivingDown
      expr: max by (namespace, cluster, schedule) (annulus_operator_backup_archiving) == 0
      for: 10m
      labels:
        severity: warning
      annotations:
        summary: {{ "Changes of Annulus store {{ $labels.namespace }}/{{ $labels.cluster }} are not being archived" | quote }}
        {{- include "annulus-operator.alertHelp" (list . "AnnulusArchivingDown" "A restore would lack the changes of at least the last 10 minutes. Run `kubectl describe storagebackupschedule {{ $labels.schedule }} --namespace {{ $labels.namespace }}` to see the cause.") | nindent 8 }}
    - alert: AnnulusBackupsUnverified
      expr: max by (namespace, cluster, schedule) (annulus_operator_backup_verified) == 0
      for: 5m
      labels:
        severity: warning
      annotations:
        summary: {{ "The check of the backups of Annulus store {{ $labels.namespace }}/{{ $labels.cluster }} has failed" | quote }}
        {{- include "annulus-operator.alertHelp" (list . "AnnulusBackupsUnverified" "Some backups are damaged or can't be read. Run `kubectl describe storagebackupschedule {{ $labels.schedule }} --namespace {{ $labels.namespace }}` to see the objects.") | nindent 8 }}
    # The second part is for a store without a point. The ranges bridge the time in which the operator retries.
    - alert: AnnulusStandbyBehind
      expr: (time() - max by (namespace, cluster) (annulus_operator_standby_point_timestamp_seconds) - max by (namespace, cluster) (annulus_operator_standby_delay_seconds) > {{ int .Values.metrics.alerts.standbyLagSeconds }}) or (((max by (namespace, cluster) (max_over_time(annulus_operator_standby_failing[10m])) == 1 and max by (namespace, cluster) (max_over_time(annulus_operator_standby_failing[10m] offset 15m)) == 1) or max by (namespace, cluster) (annulus_operator_standby_following offset 1h) == 0) and max by (namespace, cluster) (annulus_operator_standby_following) == 0 unless max by (namespace, cluster) (annulus_operator_standby_point_timestamp_seconds))
      for: 5m
      labels:
        severity: warning
      annotations:
        summary: {{ "The Annulus standby {{ $labels.namespace }}/{{ $labels.cluster }} is behind its primary" | quote }}
        {{- include "annulus-operator.alertHelp" (list . "AnnulusStandbyBehind" "Its last point is too old, or it has no point yet. If the primary is lost now, so are all writes that the standby lacks. Run `kubectl describe storagecluster {{ $labels.cluster }} --namespace {{ $labels.namespace }}` to see the cause, and check the archiver of the primary.") | nindent 8 }}
    - alert: AnnulusKeyspaceNearlyFull
      expr: max by (namespace, keyspace) (annulus_operator_keyspace_bytes / annulus_operator_keyspace_quota_bytes) >= 0.8
      for: 5m
      labels:
        severity: warning
      annotations:
        summary: {{ "StorageKeyspace {{ $labels.namespace }}/{{ $labels.keyspace }} uses {{ $value | humanizePercentage }} of its quota" | quote }}
        {{- include "annulus-operator.alertHelp" (list . "AnnulusKeyspaceNearlyFull" "A full keyspace rejects new keys, larger values, leases and locks. Delete keys, or raise spec.quota with `kubectl edit storagekeyspace {{ $labels.keyspace }} --namespace {{ $labels.namespace }}`.") | nindent 8 }}
    - alert: AnnulusKeyspaceNotReady
      expr: max by (namespace, keyspace) (annulus_operator_keyspace_ready) == 0
      for: 30m
      labels:
        severity: warning
      annotations:
        summary: {{ "StorageKeyspace {{ $labels.namespace }}/{{ $labels.keyspace }} has not been ready for 30 minutes" | quote }}
        {{- include "annulus-operator.alertHelp" (list . "AnnulusKeyspaceNotReady" "Its spec is not in effect, or its certificate can't be renewed. Run `kubectl describe storagekeyspace {{ $labels.keyspace }} --namespace {{ $labels.namespace }}` to see the cause.") | nindent 8 }}
    # The next three rules use the labels of the PodMonitors. Every member reports the same use of a quota.
    - alert: AnnulusQuotaNearlyFull
      expr: max by (namespace, cluster, prefix, resource) (annulus_quota_used / (annulus_quota_limit > 0)) >= 0.8
      for: 5m
      labels:
        severity: warning
      annotations:
        summary: {{ "The prefix {{ $labels.prefix | printf `%q` }} of Annulus store {{ $labels.namespace }}/{{ $labels.cluster }} uses {{ $value | humanizePercentage }} of its quota of {{ $labels.resource }}" | quote }}
        {{- include "annulus-operator.alertHelp" (list . "AnnulusQuotaNearlyFull" "When the quota is used up, writes under the prefix fail with 403, but reads and deletes still work. Delete keys, or raise the quota in its StorageAccess. Run `kubectl annulus usage --cluster {{ $labels.cluster }} --namespace {{ $labels.namespace }}` to see what uses the space.") | nindent 8 }}
    # `for` is longer than the range, so a single burst does not fire the alert.
    - alert: AnnulusRequestsLimited
      expr: sum by (namespace, cluster, limit) (rate(annulus_limit_rejections_total[5m])) > 0
      for: 10m
      labels:
        severity: warning
      annotations:
        summary: {{ "Annulus store {{ $labels.namespace }}/{{ $labels.cluster }} keeps rejecting requests that exceed a limit on {{ $labels.limit }}" | quote }}
        {{- include "annulus-operator.alertHelp" (list . "AnnulusRequestsLimited" "Slow the client down, delete keys, or raise the limit in its StorageAccess. Run `kubectl annulus {{ if eq $labels.limit `requests` }}top{{ else }}usage{{ end }} --cluster {{ $labels.cluster }} --namespace {{ $labels.namespace }}` to find the client or the prefix.") | nindent 8 }}
    # `max`, because each member reports the faults of all members.
    - alert: AnnulusDiskHung
      expr: max by (namespace, cluster, name) (annulus_fault{cause="hung_disk"}) == 1
      for: 1m
      labels:
        severity: warning
      annotations:
        summary: {{ "The disk of {{ $labels.name }} of Annulus store {{ $labels.namespace }}/{{ $labels.cluster }} hangs" | quote }}
        {{- include "annulus-operator.alertHelp" (list . "AnnulusDiskHung" "A sync or read does not return, so the member stores no writes. Check its volume and the kernel log of its node. Run `kubectl annulus status {{ $labels.cluster }} --namespace {{ $labels.namespace }}` to see when the operator replaces it.") | nindent 8 }}
    - alert: AnnulusLinkDown
      expr: max by (namespace, cluster, name, other) (annulus_fault{cause="link_down"}) == 1
      for: 5m
      labels:
        severity: warning
      annotations:
        summary: {{ "The link between {{ $labels.name }} and {{ $labels.other }} of Annulus store {{ $labels.namespace }}/{{ $labels.cluster }} is down" | quote }}
        {{- include "annulus-operator.alertHelp" (list . "AnnulusLinkDown" "Both members run, and their requests go through a third one. Do not stop other members. Check the NetworkPolicies, firewall rules and routes between the two pods.") | nindent 8 }}
    # The range bridges the gaps of a fault that keeps returning.
    - alert: AnnulusMemberSlow
      expr: max by (namespace, cluster, name, cause) (max_over_time(annulus_fault{cause!~"hung_disk|link_down"}[1m])) == 1
      for: 10m
      labels:
        severity: warning
      annotations:
        summary: {{ "{{ $labels.name }} of Annulus store {{ $labels.namespace }}/{{ $labels.cluster }} is slow: {{ $labels.cause }}" | quote }}
        {{- include "annulus-operator.alertHelp" (list . "AnnulusMemberSlow" "The other members lead its partitions. If one of them fails, requests wait for this member. Run `kubectl annulus status {{ $labels.cluster }} --namespace {{ $labels.namespace }}` to see the measured time.") | nindent 8 }}
    - alert: AnnulusMembersNotScraped
      expr: max by (namespace, cluster) (up{job="annulus"}) == 0 and on (namespace, cluster) (annulus_operator_cluster_condition{condition="Available"} == 1)
      for: 15m
      labels:
        severity: warning
      annotations:
        summary: {{ "Prometheus can't scrape any member of Annulus store {{ $labels.namespace }}/{{ $labels.cluster }}" | quote }}
        {{- include "annulus-operator.alertHelp" (list . "AnnulusMembersNotScraped" "The store is available, but its dashboard is incomplete, and the alerts about its quotas can't fire. If it requires TLS or credentials, add it to the chart value metrics.podMonitor.secureStores. The list of targets in Prometheus shows the error.") | nindent 8 }}
    # The rules below also work without an operator. They need kube-state-metrics.
    - alert: AnnulusOperatorMissing
      expr: absent(up{job={{ include "annulus-operator.name" . | quote }}, namespace={{ .Release.Namespace | quote }}} == 1) and on () absent(kube_deployment_status_replicas_available{deployment={{ include "annulus-operator.name" . | quote }}, namespace={{ .Release.Namespace | quote }}} > 0)
      for: 10m
      labels:
        severity: warning
      annotations:
        summary: The Annulus operator is not running
        {{- include "annulus-operator.alertHelp" (list . "AnnulusOperatorMissing" (printf "Stores keep serving requests, but scaling, replacements and rollouts have stopped, and new pods get no sidecar. Run `kubectl --namespace %s describe pods --selector app.kubernetes.io/name=annulus-operator` to see the cause." .Release.Namespace)) | nindent 8 }}
    - alert: AnnulusMembersNotReady
      expr: count by (namespace, cluster) (label_replace((kube_pod_status_ready{condition="true"} == 0) * on (namespace, pod) group_left (owner_name) max by (namespace, pod, owner_name) (kube_pod_owner{owner_kind="StorageCluster"}), "cluster", "$1", "owner_name", "(.*)")) > 0
      for: 15m
      labels:
        severity: warning
      annotations:
        summary: {{ "{{ $value }} members of Annulus store {{ $labels.namespace }}/{{ $labels.cluster }} have not been ready for 15 minutes" | quote }}
        {{- include "annulus-operator.alertHelp" (list . "AnnulusMembersNotReady" "Run `kubectl annulus status {{ $labels.cluster }} --namespace {{ $labels.namespace }}` to see the cause. The command works even if the operator is down.") | nindent 8 }}
    # Each store has a PodDisruptionBudget with the same name. Pod owners of the last day are used, because all pods may
    # be gone. A running operator raises the budget to all pods when one is down, so its condition decides in that case.
    - alert: AnnulusMembersLost
      expr: label_replace(max by (namespace, poddisruptionbudget) (kube_poddisruptionbudget_status_current_healthy) < max by (namespace, poddisruptionbudget) (kube_poddisruptionbudget_status_desired_healthy) and on (namespace, poddisruptionbudget) label_replace(last_over_time(kube_pod_owner{owner_kind="StorageCluster"}[1d]), "poddisruptionbudget", "$1", "owner_name", "(.*)"), "cluster", "$1", "poddisruptionbudget", "(.*)") unless on (namespace, cluster) (annulus_operator_cluster_condition{condition="Available"} == 1)
      for: 5m
      labels:
        severity: critical
      annotations:
        summary: {{ "Annulus store {{ $labels.namespace }}/{{ $labels.cluster }} has only {{ $value }} ready members" | quote }}
        {{- include "annulus-operator.alertHelp" (list . "AnnulusMembersLost" "Too many members are down, so some keys may be unavailable. Run `kubectl annulus status {{ $labels.cluster }} --namespace {{ $labels.namespace }}` to see which members are down. The command works even if the operator is down.") | nindent 8 }}
{{- end }}
