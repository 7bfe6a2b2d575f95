# Alerts for Prometheus. Add this file to `rule_files`. See docs/monitoring.md.
#
# The labels `namespace` and `cluster` must identify a store. The members also need `job="annulus"` and `pod`.
# A rule whose metrics are not scraped never fires, so the file suits stores with and without the operator.
#
# The chart installs the first group. templates/alerts.yaml replaces its thresholds with the values of a release.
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
      summary: "Annulus store {{ $labels.namespace }}/{{ $labels.cluster }} is partly or fully unavailable"
      description: "For 2 minutes, a partition has had no quorum, the operator could not reach any member, or the store has stopped its writes for its standby. Run `kubectl describe storagecluster {{ $labels.cluster }} --namespace {{ $labels.namespace }}` to see which members are missing and why. See docs/troubleshooting.md#annulusnotavailable"
  # One member is always missing during a rollout, so the alert is suppressed while a rollout makes progress.
  - alert: AnnulusQuorumAtRisk
    expr: (max by (namespace, cluster) (annulus_operator_cluster_condition{condition="QuorumAtRisk"}) == 1) unless (sum by (namespace, cluster) (increase(annulus_operator_cluster_rolled_total[5m])) > 0)
    for: 5m
    labels:
      severity: warning
    annotations:
      summary: "Annulus store {{ $labels.namespace }}/{{ $labels.cluster }} can't tolerate another member failure"
      description: "A partition has had no spare replica for 5 minutes. If another member fails, some keys may become unavailable. Do not drain nodes. Run `kubectl describe storagecluster {{ $labels.cluster }} --namespace {{ $labels.namespace }}` to see which members are missing. See docs/troubleshooting.md#annulusquorumatrisk"
  - alert: AnnulusDiskPressure
    expr: max by (namespace, cluster) (annulus_operator_cluster_condition{condition="DiskPressure"}) == 1
    for: 5m
    labels:
      severity: warning
    annotations:
      summary: "A disk of Annulus store {{ $labels.namespace }}/{{ $labels.cluster }} is nearly full"
      description: "The disk is more than 80% full. When it is full, writes fail with 507, but deletes still work. Increase `spec.storage.size` or delete keys. Run `kubectl describe storagecluster {{ $labels.cluster }} --namespace {{ $labels.namespace }}` to find the member. See docs/troubleshooting.md#annulusdiskpressure"
  - alert: AnnulusVolumesCannotGrow
    expr: max by (namespace, cluster) (annulus_operator_cluster_condition{condition="VolumesCanGrow"}) == 0
    for: 15m
    labels:
      severity: warning
    annotations:
      summary: "The volumes of Annulus store {{ $labels.namespace }}/{{ $labels.cluster }} can't grow automatically"
      description: "They have reached spec.storage.autoGrow.maxSize, their storage class can't expand them, or an expansion is stuck. Run `kubectl describe storagecluster {{ $labels.cluster }} --namespace {{ $labels.namespace }}` to see the cause. See docs/troubleshooting.md#annulusvolumescannotgrow"
  - alert: AnnulusDegraded
    expr: max by (namespace, cluster) (annulus_operator_cluster_condition{condition="Degraded"}) == 1
    for: 15m
    labels:
      severity: warning
    annotations:
      summary: "Annulus store {{ $labels.namespace }}/{{ $labels.cluster }} has been degraded for 15 minutes"
      description: "A member is not ready or has a fault, and the operator has not been able to repair or replace it. Run `kubectl describe storagecluster {{ $labels.cluster }} --namespace {{ $labels.namespace }}` to see the cause. See docs/troubleshooting.md#annulusdegraded"
  - alert: AnnulusDamageNotRepaired
    expr: max by (namespace, cluster, member, partition) (annulus_operator_cluster_damage_timestamp_seconds{repaired="false"})
    for: 15m
    labels:
      severity: critical
    annotations:
      summary: "Damage on {{ $labels.member }} of Annulus store {{ $labels.namespace }}/{{ $labels.cluster }} is not repaired (partition: {{ $labels.partition }})"
      description: "The damaged data has not been copied again for 15 minutes, so the store has fewer replicas of it. Do not stop other members. Run `kubectl annulus status {{ $labels.cluster }} --namespace {{ $labels.namespace }}` to see the cause and what to do. See docs/troubleshooting.md#annulusdamagenotrepaired"
  - alert: AnnulusDamageFound
    expr: count by (namespace, cluster, member) (max by (namespace, cluster, member, partition) (annulus_operator_cluster_damage_timestamp_seconds) > time() - 24 * 3600)
    for: 1m
    labels:
      severity: warning
    annotations:
      summary: "{{ $labels.member }} of Annulus store {{ $labels.namespace }}/{{ $labels.cluster }} has found damaged data in the last 24 hours"
      description: "The store repairs damage by itself, but the disk may be failing. Inspect it. Run `kubectl annulus status {{ $labels.cluster }} --namespace {{ $labels.namespace }}` to see the partitions and the damage. See docs/troubleshooting.md#annulusdamagefound"
  - alert: AnnulusPartitionDisputed
    expr: max by (namespace, cluster, partition, members) (annulus_operator_cluster_disputed_partition) == 1
    for: 1m
    labels:
      severity: critical
    annotations:
      summary: "The replicas of partition {{ $labels.partition }} of Annulus store {{ $labels.namespace }}/{{ $labels.cluster }} differ, and no majority agrees"
      description: "The partition keeps serving on {{ $labels.members }}, but its responses may depend on its leader. Make a backup with `kubectl annulus backup {{ $labels.cluster }} --namespace {{ $labels.namespace }}`. See docs/troubleshooting.md#annuluspartitiondisputed"
  # The value is the time of the last complete check, or 0 before the first one.
  - alert: AnnulusCheckOverdue
    expr: max by (namespace, cluster) (annulus_operator_cluster_last_check_timestamp_seconds) and (max by (namespace, cluster) (annulus_operator_cluster_check_overdue_timestamp_seconds) < time())
    for: 1h
    labels:
      severity: warning
    annotations:
      summary: "Annulus store {{ $labels.namespace }}/{{ $labels.cluster }} has had no complete check of its replicas{{ if $value }} since {{ $value | humanizeTimestamp }}{{ end }}"
      description: "No check was complete for twice spec.settings.checkInterval, so damage may be unnoticed. Run `kubectl annulus check {{ $labels.cluster }} --namespace {{ $labels.namespace }}` to check now, or to see the cause. See docs/troubleshooting.md#annuluscheckoverdue"
  - alert: AnnulusNeedsHelp
    expr: max by (namespace, cluster, gate) (annulus_operator_cluster_waits{gate=~"StoreLost|StoreUnreachable|SeveralStores|MassFailure|ForeignVolume|DiskSpace|VolumeNotBound|DrainRefused|StoreRefuses|HeldByOthers|NodeDown|FinalBackup"}) == 1
    for: 10m
    labels:
      severity: warning
    annotations:
      summary: "Annulus store {{ $labels.namespace }}/{{ $labels.cluster }} needs manual action: {{ $labels.gate }}"
      description: "The operator has been blocked for 10 minutes. Run `kubectl annulus status {{ $labels.cluster }} --namespace {{ $labels.namespace }}` to see the cause and what to do. See docs/troubleshooting.md#annulusneedshelp"
  - alert: AnnulusReconcileFailing
    expr: sum by (namespace, cluster) (increase(annulus_operator_reconcile_errors_total[15m])) >= 3
    for: 10m
    labels:
      severity: warning
    annotations:
      summary: "The Annulus operator keeps failing to reconcile {{ $labels.namespace }}/{{ $labels.cluster }}"
      description: "Running members keep serving requests, but scaling, replacements and rollouts are blocked. To find the error, run `kubectl describe storagecluster {{ $labels.cluster }} --namespace {{ $labels.namespace }}` and read the operator's log. See docs/troubleshooting.md#annulusreconcilefailing"
  - alert: AnnulusReconcileSlow
    expr: histogram_quantile(0.9, sum by (le) (rate(annulus_operator_reconcile_duration_seconds_bucket[10m]))) > 20
    for: 15m
    labels:
      severity: warning
    annotations:
      summary: The Annulus operator is reconciling slowly
      description: "More than 10% of reconciliations take longer than 20 seconds. The API server or the members respond slowly, or the operator does not get enough CPU. See docs/troubleshooting.md#annulusreconcileslow"
  - alert: AnnulusSidecarsOutdated
    expr: max by (namespace, cluster) (annulus_operator_sidecars_outdated) > 0
    for: 1h
    labels:
      severity: info
    annotations:
      summary: "{{ $value }} pods have an outdated sidecar for Annulus store {{ $labels.namespace }}/{{ $labels.cluster }}"
      description: "The sidecars are at least two minor versions older than the operator. Run `kubectl annulus sidecars {{ $labels.cluster }} --namespace {{ $labels.namespace }}` to list the pods, and recreate them with `kubectl rollout restart`. See docs/troubleshooting.md#annulussidecarsoutdated"
  - alert: AnnulusInjectionFailing
    expr: sum(increase(annulus_operator_injections_total{outcome="failed"}[15m])) > 0
    for: 10m
    labels:
      severity: warning
    annotations:
      summary: Annulus sidecar injection is failing
      description: "The operator's requests to the API server fail or time out, so some new pods start without a sidecar. The operator's log shows the failed requests. See docs/troubleshooting.md#annulusinjectionfailing"
  - alert: AnnulusSidecarsMissing
    expr: max by (namespace, cluster) (annulus_operator_sidecars_missing) > 0
    for: 10m
    labels:
      severity: warning
    annotations:
      summary: "{{ $value }} pods are missing their sidecar for Annulus store {{ $labels.namespace }}/{{ $labels.cluster }}"
      description: "The pods were created while no operator responded, or were annotated after creation. Their applications can't reach the store at 127.0.0.1. Run `kubectl annulus sidecars {{ $labels.cluster }} --namespace {{ $labels.namespace }}` to list the pods, and then recreate them. See docs/troubleshooting.md#annulussidecarsmissing"
  - alert: AnnulusCertificateExpiring
    expr: min by (namespace, cluster) (annulus_operator_cluster_certificate_expiry_timestamp_seconds) - time() < 336 * 3600
    for: 10m
    labels:
      severity: critical
    annotations:
      summary: "A certificate of Annulus store {{ $labels.namespace }}/{{ $labels.cluster }} expires in {{ $value | humanizeDuration }}"
      description: "The certificate, or one of its CAs, has not been renewed. The store stops working when it expires. Run `kubectl annulus status {{ $labels.cluster }} --namespace {{ $labels.namespace }}` to see the cause. See docs/troubleshooting.md#annuluscertificateexpiring"
  - alert: AnnulusSecurityNotReady
    expr: max by (namespace, cluster) (annulus_operator_cluster_condition{condition="SecurityReady"}) == 0
    for: 30m
    labels:
      severity: warning
    annotations:
      summary: "Security settings of Annulus store {{ $labels.namespace }}/{{ $labels.cluster }} are not in effect"
      description: "A part of spec.security, spec.tls or spec.access has not taken effect for 30 minutes. Run `kubectl annulus status {{ $labels.cluster }} --namespace {{ $labels.namespace }}` to see the cause and what to do. See docs/troubleshooting.md#annulussecuritynotready"
  - alert: AnnulusBackupTooOld
    expr: time() - max by (namespace, cluster, schedule) (annulus_operator_backup_due_timestamp_seconds) > 2 * 3600
    for: 5m
    labels:
      severity: warning
    annotations:
      summary: "A backup of Annulus store {{ $labels.namespace }}/{{ $labels.cluster }} is {{ $value | humanizeDuration }} late"
      description: "No backup has succeeded since a scheduled time, or the schedule has never had one. Run `kubectl annulus backups {{ $labels.cluster }} --namespace {{ $labels.namespace }}` to see the cause. See docs/troubleshooting.md#annulusbackuptooold"
  - alert: AnnulusArchivingDown
    expr: max by (namespace, cluster, schedule) (annulus_operator_backup_archiving) == 0
    for: 10m
    labels:
      severity: warning
    annotations:
      summary: "Changes of Annulus store {{ $labels.namespace }}/{{ $labels.cluster }} are not being archived"
      description: "A restore would lack the changes of at least the last 10 minutes. Run `kubectl describe storagebackupschedule {{ $labels.schedule }} --namespace {{ $labels.namespace }}` to see the cause. See docs/troubleshooting.md#annulusarchivingdown"
  - alert: AnnulusBackupsUnverified
    expr: max by (namespace, cluster, schedule) (annulus_operator_backup_verified) == 0
    for: 5m
    labels:
      severity: warning
    annotations:
      summary: "The check of the backups of Annulus store {{ $labels.namespace }}/{{ $labels.cluster }} has failed"
      description: "Some backups are damaged or can't be read. Run `kubectl describe storagebackupschedule {{ $labels.schedule }} --namespace {{ $labels.namespace }}` to see the objects. See docs/troubleshooting.md#annulusbackupsunverified"
  # The second part is for a store without a point. The ranges bridge the time in which the operator retries.
  - alert: AnnulusStandbyBehind
    expr: (time() - max by (namespace, cluster) (annulus_operator_standby_point_timestamp_seconds) - max by (namespace, cluster) (annulus_operator_standby_delay_seconds) > 300) or (((max by (namespace, cluster) (max_over_time(annulus_operator_standby_failing[10m])) == 1 and max by (namespace, cluster) (max_over_time(annulus_operator_standby_failing[10m] offset 15m)) == 1) or max by (namespace, cluster) (annulus_operator_standby_following offset 1h) == 0) and max by (namespace, cluster) (annulus_operator_standby_following) == 0 unless max by (namespace, cluster) (annulus_operator_standby_point_timestamp_seconds))
    for: 5m
    labels:
      severity: warning
    annotations:
      summary: "The Annulus standby {{ $labels.namespace }}/{{ $labels.cluster }} is behind its primary"
      description: "Its last point is too old, or it has no point yet. If the primary is lost now, so are all writes that the standby lacks. Run `kubectl describe storagecluster {{ $labels.cluster }} --namespace {{ $labels.namespace }}` to see the cause, and check the archiver of the primary. See docs/troubleshooting.md#annulusstandbybehind"
  - alert: AnnulusKeyspaceNearlyFull
    expr: max by (namespace, keyspace) (annulus_operator_keyspace_bytes / annulus_operator_keyspace_quota_bytes) >= 0.8
    for: 5m
    labels:
      severity: warning
    annotations:
      summary: "StorageKeyspace {{ $labels.namespace }}/{{ $labels.keyspace }} uses {{ $value | humanizePercentage }} of its quota"
      description: "A full keyspace rejects new keys, larger values, leases and locks. Delete keys, or raise spec.quota with `kubectl edit storagekeyspace {{ $labels.keyspace }} --namespace {{ $labels.namespace }}`. See docs/troubleshooting.md#annuluskeyspacenearlyfull"
  - alert: AnnulusKeyspaceNotReady
    expr: max by (namespace, keyspace) (annulus_operator_keyspace_ready) == 0
    for: 30m
    labels:
      severity: warning
    annotations:
      summary: "StorageKeyspace {{ $labels.namespace }}/{{ $labels.keyspace }} has not been ready for 30 minutes"
      description: "Its spec is not in effect, or its certificate can't be renewed. Run `kubectl describe storagekeyspace {{ $labels.keyspace }} --namespace {{ $labels.namespace }}` to see the cause. See docs/troubleshooting.md#annuluskeyspacenotready"
  # The next five rules use the members' metrics, with or without an operator. Every member reports the same use of a quota.
  - alert: AnnulusQuotaNearlyFull
    expr: max by (namespace, cluster, prefix, resource) (annulus_quota_used / (annulus_quota_limit > 0)) >= 0.8
    for: 5m
    labels:
      severity: warning
    annotations:
      summary: "The prefix {{ $labels.prefix | printf `%q` }} of Annulus store {{ $labels.namespace }}/{{ $labels.cluster }} uses {{ $value | humanizePercentage }} of its quota of {{ $labels.resource }}"
      description: "When the quota is used up, writes under the prefix fail with 403, but reads and deletes still work. Delete keys, or raise the quota in its StorageAccess. Run `kubectl annulus usage --cluster {{ $labels.cluster }} --namespace {{ $labels.namespace }}` to see what uses the space. Without Kubernetes, run `annulus usage`. See docs/troubleshooting.md#annulusquotanearlyfull"
  # `for` is longer than the range, so a single burst does not fire the alert.
  - alert: AnnulusRequestsLimited
    expr: sum by (namespace, cluster, limit) (rate(annulus_limit_rejections_total[5m])) > 0
    for: 10m
    labels:
      severity: warning
    annotations:
      summary: "Annulus store {{ $labels.namespace }}/{{ $labels.cluster }} keeps rejecting requests that exceed a limit on {{ $labels.limit }}"
      description: "Slow the client down, delete keys, or raise the limit in its StorageAccess. Run `kubectl annulus {{ if eq $labels.limit `requests` }}top{{ else }}usage{{ end }} --cluster {{ $labels.cluster }} --namespace {{ $labels.namespace }}` to find the client or the prefix. Without Kubernetes, run `annulus {{ if eq $labels.limit `requests` }}top{{ else }}usage{{ end }}`. See docs/troubleshooting.md#annulusrequestslimited"
  # `max`, because each member reports the faults of all members.
  - alert: AnnulusDiskHung
    expr: max by (namespace, cluster, name) (annulus_fault{cause="hung_disk"}) == 1
    for: 1m
    labels:
      severity: warning
    annotations:
      summary: "The disk of {{ $labels.name }} of Annulus store {{ $labels.namespace }}/{{ $labels.cluster }} hangs"
      description: "A sync or read does not return, so the member stores no writes. Check its volume and the kernel log of its node. Run `kubectl annulus status {{ $labels.cluster }} --namespace {{ $labels.namespace }}` to see when the operator replaces it. Without Kubernetes, run `annulus status`. See docs/troubleshooting.md#annulusdiskhung"
  - alert: AnnulusLinkDown
    expr: max by (namespace, cluster, name, other) (annulus_fault{cause="link_down"}) == 1
    for: 5m
    labels:
      severity: warning
    annotations:
      summary: "The link between {{ $labels.name }} and {{ $labels.other }} of Annulus store {{ $labels.namespace }}/{{ $labels.cluster }} is down"
      description: "Both members run, and their requests go through a third one. Do not stop other members. Check the NetworkPolicies, firewall rules and routes between the two pods. See docs/troubleshooting.md#annuluslinkdown"
  # The range bridges the gaps of a fault that keeps returning.
  - alert: AnnulusMemberSlow
    expr: max by (namespace, cluster, name, cause) (max_over_time(annulus_fault{cause!~"hung_disk|link_down"}[1m])) == 1
    for: 10m
    labels:
      severity: warning
    annotations:
      summary: "{{ $labels.name }} of Annulus store {{ $labels.namespace }}/{{ $labels.cluster }} is slow: {{ $labels.cause }}"
      description: "The other members lead its partitions. If one of them fails, requests wait for this member. Run `kubectl annulus status {{ $labels.cluster }} --namespace {{ $labels.namespace }}` to see the measured time. Without Kubernetes, run `annulus status`. See docs/troubleshooting.md#annulusmemberslow"
  - alert: AnnulusMembersNotScraped
    expr: max by (namespace, cluster) (up{job="annulus"}) == 0 and on (namespace, cluster) (annulus_operator_cluster_condition{condition="Available"} == 1)
    for: 15m
    labels:
      severity: warning
    annotations:
      summary: "Prometheus can't scrape any member of Annulus store {{ $labels.namespace }}/{{ $labels.cluster }}"
      description: "The store is available, but its dashboard is incomplete, and the alerts about its quotas can't fire. If it requires TLS or credentials, add it to the chart value metrics.podMonitor.secureStores. The list of targets in Prometheus shows the error. See docs/troubleshooting.md#annulusmembersnotscraped"
  # The rules below also work while the operator is down. They need kube-state-metrics.
  # The last condition keeps the alert quiet if there has never been an operator. The chart omits it.
  - alert: AnnulusOperatorMissing
    expr: absent(up{job="annulus-operator", namespace="annulus-system"} == 1) and on () absent(kube_deployment_status_replicas_available{deployment="annulus-operator", namespace="annulus-system"} > 0) and on () last_over_time(annulus_operator_is_leader[7d])
    for: 10m
    labels:
      severity: warning
    annotations:
      summary: The Annulus operator is not running
      description: "Stores keep serving requests, but scaling, replacements and rollouts have stopped, and new pods get no sidecar. Run `kubectl --namespace annulus-system describe pods --selector app.kubernetes.io/name=annulus-operator` to see the cause. See docs/troubleshooting.md#annulusoperatormissing"
  - alert: AnnulusMembersNotReady
    expr: count by (namespace, cluster) (label_replace((kube_pod_status_ready{condition="true"} == 0) * on (namespace, pod) group_left (owner_name) max by (namespace, pod, owner_name) (kube_pod_owner{owner_kind="StorageCluster"}), "cluster", "$1", "owner_name", "(.*)")) > 0
    for: 15m
    labels:
      severity: warning
    annotations:
      summary: "{{ $value }} members of Annulus store {{ $labels.namespace }}/{{ $labels.cluster }} have not been ready for 15 minutes"
      description: "Run `kubectl annulus status {{ $labels.cluster }} --namespace {{ $labels.namespace }}` to see the cause. The command works even if the operator is down. See docs/troubleshooting.md#annulusmembersnotready"
  # Each store has a PodDisruptionBudget with the same name. Pod owners of the last day are used, because all pods may
  # be gone. A running operator raises the budget to all pods when one is down, so its condition decides in that case.
  - alert: AnnulusMembersLost
    expr: label_replace(max by (namespace, poddisruptionbudget) (kube_poddisruptionbudget_status_current_healthy) < max by (namespace, poddisruptionbudget) (kube_poddisruptionbudget_status_desired_healthy) and on (namespace, poddisruptionbudget) label_replace(last_over_time(kube_pod_owner{owner_kind="StorageCluster"}[1d]), "poddisruptionbudget", "$1", "owner_name", "(.*)"), "cluster", "$1", "poddisruptionbudget", "(.*)") unless on (namespace, cluster) (annulus_operator_cluster_condition{condition="Available"} == 1)
    for: 5m
    labels:
      severity: critical
    annotations:
      summary: "Annulus store {{ $labels.namespace }}/{{ $labels.cluster }} has only {{ $value }} ready members"
      description: "Too many members are down, so some keys may be unavailable. Run `kubectl annulus status {{ $labels.cluster }} --namespace {{ $labels.namespace }}` to see which members are down. The command works even if the operator is down. See docs/troubleshooting.md#annulusmemberslost"

# The same alerts from the members' metrics. Each rule ends with a condition that omits the stores that an operator reports.
- name: annulus-members
  rules:
  - alert: AnnulusMembersNotScraped
    expr: >-
      (max by (namespace, cluster) (up{job="annulus"}) == 0)
      unless on (namespace, cluster) annulus_operator_cluster_members
    for: 2m
    labels:
      severity: critical
      source: members
    annotations:
      summary: "Prometheus can't scrape any member of Annulus store {{ $labels.namespace }}/{{ $labels.cluster }}"
      description: "The store is down, or Prometheus can't reach it. No other alert of this store can fire. The list of targets in Prometheus shows the error. Run `annulus status` to check the store. See docs/troubleshooting.md#annulusmembersnotscraped"
  # `min`, because the member with the most links has the best view.
  - alert: AnnulusNotAvailable
    expr: >-
      (min by (namespace, cluster) (annulus_store_groups_without_quorum) > 0
      or max by (namespace, cluster) (annulus_serving) == 0
      or max by (namespace, cluster) (annulus_role{role=~"handing-over|replaced"}) == 1)
      unless on (namespace, cluster) annulus_operator_cluster_members
    for: 2m
    labels:
      severity: critical
      source: members
    annotations:
      summary: "Annulus store {{ $labels.namespace }}/{{ $labels.cluster }} is partly or fully unavailable"
      description: "For 2 minutes, a partition has had no quorum, no member could serve clients, or the store has stopped its writes for its standby. Run `annulus status` to see which members are missing. See docs/troubleshooting.md#annulusnotavailable"
  # A member that is cut off reports its groups as without a quorum, and must not hide the risk.
  - alert: AnnulusQuorumAtRisk
    expr: >-
      (min by (namespace, cluster) (annulus_store_groups_at_risk + annulus_store_groups_without_quorum) > 0)
      unless on (namespace, cluster) annulus_operator_cluster_members
    for: 5m
    labels:
      severity: warning
      source: members
    annotations:
      summary: "Annulus store {{ $labels.namespace }}/{{ $labels.cluster }} can't tolerate another member failure"
      description: "A partition has had no spare replica for 5 minutes. If another member fails, some keys may become unavailable. Do not stop other members. Run `annulus status` to see which members are missing. See docs/troubleshooting.md#annulusquorumatrisk"
  - alert: AnnulusDiskPressure
    expr: >-
      (max by (namespace, cluster, pod) (1 - annulus_disk_free_bytes / annulus_disk_total_bytes) > 0.8)
      unless on (namespace, cluster) annulus_operator_cluster_members
    for: 5m
    labels:
      severity: warning
      source: members
    annotations:
      summary: "The disk of {{ $labels.pod }} of Annulus store {{ $labels.namespace }}/{{ $labels.cluster }} is {{ $value | humanizePercentage }} full"
      description: "When it is full, writes fail with 507, but deletes still work. Enlarge the volume, or delete keys. Run `annulus usage` to see what uses the space. See docs/troubleshooting.md#annulusdiskpressure"
  - alert: AnnulusDegraded
    expr: >-
      (min by (namespace, cluster) (annulus_ready) == 0
      or min by (namespace, cluster) (annulus_store_members - annulus_store_reachable_members) > 0
      or max by (namespace, cluster) (annulus_fault) == 1)
      unless on (namespace, cluster) annulus_operator_cluster_members
    for: 15m
    labels:
      severity: warning
      source: members
    annotations:
      summary: "Annulus store {{ $labels.namespace }}/{{ $labels.cluster }} has been degraded for 15 minutes"
      description: "A member is down, is not ready or has a fault. Run `annulus status` to see the cause. See docs/troubleshooting.md#annulusdegraded"
  - alert: AnnulusDamageNotRepaired
    expr: >-
      (max by (namespace, cluster, pod) (annulus_damaged_replicas) > 0)
      unless on (namespace, cluster) annulus_operator_cluster_members
    for: 15m
    labels:
      severity: critical
      source: members
    annotations:
      summary: "Damage on {{ $labels.pod }} of Annulus store {{ $labels.namespace }}/{{ $labels.cluster }} is not repaired"
      description: "The damaged data has not been copied again for 15 minutes, so the store has fewer replicas of it. Do not stop other members. Run `annulus status` to see the cause and what to do. See docs/troubleshooting.md#annulusdamagenotrepaired"
  - alert: AnnulusDamageFound
    expr: >-
      (max by (namespace, cluster, pod) (annulus_replica_damage_timestamp_seconds or annulus_volume_quarantine_timestamp_seconds) > time() - 24 * 3600)
      unless on (namespace, cluster) annulus_operator_cluster_members
    for: 1m
    labels:
      severity: warning
      source: members
    annotations:
      summary: "{{ $labels.pod }} of Annulus store {{ $labels.namespace }}/{{ $labels.cluster }} has found damaged data in the last 24 hours"
      description: "The store repairs damage by itself, but the disk may be failing. Inspect it. Run `annulus status` to see the partitions and the damage. See docs/troubleshooting.md#annulusdamagefound"
  - alert: AnnulusPartitionDisputed
    expr: >-
      (max by (namespace, cluster, partition) (annulus_disputed_partition) == 1)
      unless on (namespace, cluster) annulus_operator_cluster_members
    for: 1m
    labels:
      severity: critical
      source: members
    annotations:
      summary: "The replicas of partition {{ $labels.partition }} of Annulus store {{ $labels.namespace }}/{{ $labels.cluster }} differ, and no majority agrees"
      description: "The partition keeps serving, but its responses may depend on its leader. Make a backup with `annulus backup create`. See docs/troubleshooting.md#annuluspartitiondisputed"
  # Before the first check, the time counts from the start of the member.
  - alert: AnnulusCheckOverdue
    expr: >-
      (max by (namespace, cluster) (time() - (annulus_last_check_timestamp_seconds or (process_start_time_seconds and annulus_first_check_pending == 1)) > 2 * (annulus_check_interval_seconds > 0)))
      unless on (namespace, cluster) annulus_operator_cluster_members
    for: 1h
    labels:
      severity: warning
      source: members
    annotations:
      summary: "Annulus store {{ $labels.namespace }}/{{ $labels.cluster }} has had no complete check of its replicas for {{ $value | humanizeDuration }}"
      description: "No check was complete for twice the setting check_interval, so damage may be unnoticed. Run `annulus check` to check now, or to see the cause. See docs/troubleshooting.md#annuluscheckoverdue"
  - alert: AnnulusCertificateExpiring
    expr: >-
      (min by (namespace, cluster) (annulus_certificate_expiry_timestamp_seconds) - time() < 14 * 24 * 3600)
      unless on (namespace, cluster) annulus_operator_cluster_members
    for: 10m
    labels:
      severity: critical
      source: members
    annotations:
      summary: "A certificate of Annulus store {{ $labels.namespace }}/{{ $labels.cluster }} expires in {{ $value | humanizeDuration }}"
      description: "The certificate, or one of its CAs, has not been renewed. The store stops working when it expires. Run `annulus security` to see the certificates, and renew them. See docs/troubleshooting.md#annuluscertificateexpiring"
  # The limit suits daily backups. A new point of an archive counts as a backup.
  # To include stores that have never had a backup, remove `> 0`.
  - alert: AnnulusBackupTooOld
    expr: >-
      (time() - (max by (namespace, cluster) (annulus_last_point_timestamp_seconds > annulus_last_backup_timestamp_seconds or annulus_last_backup_timestamp_seconds) > 0) > 26 * 3600)
      unless on (namespace, cluster) annulus_operator_cluster_members
    for: 5m
    labels:
      severity: warning
      source: members
    annotations:
      summary: "The last backup of Annulus store {{ $labels.namespace }}/{{ $labels.cluster }} is {{ $value | humanizeDuration }} old"
      description: "A restore would lack all later changes. Check the job that runs `annulus backup create`. See docs/troubleshooting.md#annulusbackuptooold"
  # The members can't know that an archive was ended on purpose, so the alert ends after seven days.
  - alert: AnnulusArchivingDown
    expr: >-
      (time() - max by (namespace, cluster) (annulus_last_point_timestamp_seconds) > 10 * 60 < 7 * 24 * 3600
      unless max by (namespace, cluster) (annulus_role{role="primary"}) == 0)
      unless on (namespace, cluster) annulus_operator_cluster_members
    for: 1m
    labels:
      severity: warning
      source: members
    annotations:
      summary: "Changes of Annulus store {{ $labels.namespace }}/{{ $labels.cluster }} are not being archived"
      description: "A restore would lack the changes of the last {{ $value | humanizeDuration }}. Check that `annulus backup create --continuous` runs, and read its log. See docs/troubleshooting.md#annulusarchivingdown"
  # The members don't know the delay of a standby. If it has one, add it to the limit.
  - alert: AnnulusStandbyBehind
    expr: >-
      (min by (namespace, cluster) (annulus_standby_lag_seconds) > 5 * 60)
      unless on (namespace, cluster) annulus_operator_cluster_members
    for: 5m
    labels:
      severity: warning
      source: members
    annotations:
      summary: "The Annulus standby {{ $labels.namespace }}/{{ $labels.cluster }} is behind its primary"
      description: "Its last point is {{ $value | humanizeDuration }} old. If the primary is lost now, so are all writes that the standby lacks. Check its follower, and the archiver of the primary. See docs/troubleshooting.md#annulusstandbybehind"
  - alert: AnnulusKeyspaceNearlyFull
    expr: >-
      (max by (namespace, cluster, keyspace) (annulus_keyspace_bytes / annulus_keyspace_quota_bytes) >= 0.8)
      unless on (namespace, cluster) annulus_operator_cluster_members
    for: 5m
    labels:
      severity: warning
      source: members
    annotations:
      summary: "The keyspace {{ $labels.keyspace }} of Annulus store {{ $labels.namespace }}/{{ $labels.cluster }} uses {{ $value | humanizePercentage }} of its quota"
      description: "A full keyspace rejects new keys, larger values, leases and locks. Delete keys, or raise the quota with `annulus keyspaces change {{ $labels.keyspace }} --quota SIZE`. See docs/troubleshooting.md#annuluskeyspacenearlyfull"
