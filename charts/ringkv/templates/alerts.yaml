{{- if .Values.prometheusRule.enabled }}
{{- $labels := printf "namespace=%q, service=\"%s-metrics\"" .Release.Namespace (include "ringkv.name" .) }}
{{- $of := printf "{%s}" $labels }}
{{- $declined := printf "{%s, outcome=\"declined\"}" $labels }}
{{- $failed := printf "{%s, outcome=\"failed\"}" $labels }}
{{- $cluster := "KvCluster {{ $labels.kvcluster }}" }}
{{- $pod := "Pod {{ $labels.namespace }}/{{ $labels.pod }}" }}
{{- $shard := "{{ $labels.server }} of KvCluster {{ $labels.kvcluster }}" }}
{{- $byShard := "by (namespace, kvcluster, server)" }}
{{- $watched := "" }}
{{- $targets := `{kvcluster!=""}` }}
{{- with .Values.watchNamespaces }}
{{- $watched = printf "{namespace=~%q}" (join "|" .) }}
{{- $targets = printf `{namespace=~%q, kvcluster!=""}` (join "|" .) }}
{{- end }}
{{- $critical := replace "}" `, severity="critical"}` $targets }}
{{- $warnings := replace "}" `, kind=~"MemoryAlmostFull|CacheTooSmall|DataIncomplete|ReloadFailed|SlowDisk|DatabaseFull|ScriptsLimited|ScriptsAborted|LimitIgnored"}` $targets }}
{{- $unreached := replace "}" `, kind=~"ShardDown|ShardUnreachable|DataLost"}` $targets }}
{{- /* The value does not exist after `helm upgrade --reuse-values` from an earlier release. */}}
{{- $runbook := .Values.prometheusRule.runbookUrl | default "https://github.com/ringkv/ringkv/blob/main/docs/troubleshooting.md" }}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "ringkv.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "ringkv.labels" . | nindent 4 }}
    {{- with .Values.prometheusRule.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  groups:
    - name: ringkv-operator
      rules:
        - alert: RingkvOperatorDown
          expr: absent(up{{ $of }} == 1)
          for: 10m
          labels:
            severity: warning
          annotations:
            runbook_url: {{ $runbook }}#ringkvoperatordown
            summary: No ringkv operator is running in {{ .Release.Namespace }}
            description: >-
              Clusters keep serving, but they are not scaled or repaired until the operator is back.
        - alert: RingkvOperatorWithoutLeader
          expr: sum(ringkv_operator_leads{{ $of }}) == 0
          for: 5m
          labels:
            severity: warning
          annotations:
            runbook_url: {{ $runbook }}#ringkvoperatorwithoutleader
            summary: The ringkv operator in {{ .Release.Namespace }} has no leader
            description: >-
              Operator pods are running, but none holds the Lease ringkv-operator, so clusters are
              not scaled or repaired. Check the operator logs for the cause.
        # Failed reconciles are retried every 15 seconds, so a short window tells a lasting failure
        # from occasional ones.
        - alert: RingkvReconcilesFail
          expr: sum(increase(ringkv_operator_reconciles_total{{ $failed }}[5m])) > 0
          for: 15m
          labels:
            severity: warning
          annotations:
            runbook_url: {{ $runbook }}#ringkvreconcilesfail
            summary: Reconciles are failing in the ringkv operator in {{ .Release.Namespace }}
            description: >-
              "kubectl get kvc --all-namespaces --output wide" shows which cluster is degraded, and why.
        - alert: RingkvClusterOfAnotherOperator
          expr: sum(increase(ringkv_operator_reconciles_total{{ $declined }}[5m])) > 0
          for: 15m
          labels:
            severity: warning
          annotations:
            runbook_url: {{ $runbook }}#ringkvclusterofanotheroperator
            summary: The ringkv operator in {{ .Release.Namespace }} leaves a cluster to another one
            description: If that operator is gone, the cluster is neither scaled nor repaired.
        - alert: RingkvClusterNotReconciled
          expr: ringkv_operator_unreconciled_seconds{{ $of }} > 120
          for: 3m
          labels:
            severity: warning
          annotations:
            runbook_url: {{ $runbook }}#ringkvclusternotreconciled
            summary: The operator has not reconciled {{ $cluster }}
            description: >-
              The cluster's status may be stale, and it is not scaled or repaired. Check the operator log.
    - name: ringkv-clusters
      rules:
        - alert: RingkvClusterUnavailable
          expr: ringkv_operator_available{{ $of }} == 0
          for: 5m
          labels:
            severity: critical
          annotations:
            runbook_url: {{ $runbook }}#ringkvclusterunavailable
            summary: {{ $cluster }} is unavailable
            description: >-
              Some or all keys cannot be read or written. The Available condition says why.
        # Covers the problems that have no alert of their own, and waits for those that do.
        - alert: RingkvClusterDegraded
          expr: ringkv_operator_degraded{{ $of }} == 1 and ringkv_operator_available{{ $of }} == 1
          for: 1h
          labels:
            severity: warning
          annotations:
            runbook_url: {{ $runbook }}#ringkvclusterdegraded
            summary: {{ $cluster }} is degraded
            description: >-
              It serves clients, but needs attention. The Degraded condition says why.
        {{- $target := `{{ reReplaceAll "(.*)/(.*)" "$2 --namespace $1" $labels.kvcluster }}` }}
        - alert: RingkvUpgradeHeld
          expr: ringkv_operator_upgrade_held{{ $of }} == 1
          for: 15m
          labels:
            severity: warning
          annotations:
            runbook_url: {{ $runbook }}#ringkvupgradeheld
            summary: The upgrade of {{ $cluster }} waits for your decision
            description: >-
              Defaults have changed, the cluster version is below 0.5, or a Secret is unreadable. To stay on
              the present image, set spec.image to it. To print the cause, and the command for each choice:
              kubectl get kvcluster {{ $target }}
              --output jsonpath='{.status.conditions[?(@.type=="UpgradeHeld")].message}'
        # Also fires while the operator is down, or the cluster is paused.
        - alert: RingkvCriticalProblem
          expr: >-
            max by (namespace, kvcluster) (ringkv_router_problems{{ $critical }}) == 1
            unless on (kvcluster) ringkv_operator_available{{ $of }} == 0
          for: 5m
          labels:
            severity: critical
          annotations:
            runbook_url: {{ $runbook }}#ringkvcriticalproblem
            summary: {{ $cluster }} is unhealthy
            description: >-
              Commands are failing, or data is at risk. "kubectl ringkv status" says why.
        # Covers the routers' warnings that no other alert does.
        - alert: RingkvNeedsAttention
          expr: max by (namespace, kvcluster, kind) (ringkv_router_problems{{ $warnings }}) == 1
          for: 15m
          labels:
            severity: warning
          annotations:
            runbook_url: {{ $runbook }}#ringkvneedsattention
            summary: {{ $cluster }} has the problem {{ "{{ $labels.kind }}" }}
            description: >-
              It serves clients, but needs attention. "kubectl ringkv status" has the remedy.
        - alert: RingkvPodDown
          expr: up{{ $targets }} == 0
          for: 10m
          labels:
            severity: warning
          annotations:
            runbook_url: {{ $runbook }}#ringkvpoddown
            summary: {{ $pod }} does not respond
            description: >-
              Prometheus cannot scrape the pod. Check the pod, its node and its log.
        - alert: RingkvRoutingTableIncomplete
          expr: ringkv_router_table_complete{{ $watched }} == 0
          for: 5m
          labels:
            severity: critical
          annotations:
            runbook_url: {{ $runbook }}#ringkvroutingtableincomplete
            summary: {{ $pod }} cannot route some keys
            description: >-
              The router does not know the owner of every range, so commands on those keys fail.
        # A router that is cut off from a whole pod takes the replicas on it to be down.
        - alert: RingkvRouterCutOff
          expr: >-
            max by (namespace, kvcluster, pod) (ringkv_router_problems{{ $unreached }}) == 1
            and on (namespace, kvcluster)
            max by (namespace, kvcluster, pod) (ringkv_router_problems{{ $unreached }}) == 0
          for: 2m
          labels:
            severity: critical
          annotations:
            runbook_url: {{ $runbook }}#ringkvroutercutoff
            summary: {{ $pod }} cannot reach a shard that other routers reach
            description: >-
              Its clients' commands fail, and leadership will not move. Check its node's network.
        - alert: RingkvShardBlocked
          expr: max {{ $byShard }} (ringkv_router_shard_blocked{{ $watched }}) == 1
          for: 1m
          labels:
            severity: critical
          annotations:
            runbook_url: {{ $runbook }}#ringkvshardblocked
            summary: Long scripts or commands are blocking shard {{ $shard }}
            description: >-
              Other commands on that shard wait. "kubectl ringkv status" names the user and the script.
        # A single failover causes a few, and does not last long enough to fire this.
        - alert: RingkvUnknownOutcomes
          expr: >-
            sum by (namespace, kvcluster) (
            increase(ringkv_router_outcomes_unknown_total{{ $watched }}[5m])
            ) > 0
          for: 15m
          labels:
            severity: warning
          annotations:
            runbook_url: {{ $runbook }}#ringkvunknownoutcomes
            summary: Writes to {{ $cluster }} keep ending with an unknown outcome
            description: >-
              Routers are losing connections to shards while writes are in flight.
        - alert: RingkvTransactionDamaged
          expr: max {{ $byShard }} (ringkv_transaction_damaged_records{{ $watched }}) > 0
          for: 1m
          labels:
            severity: critical
          annotations:
            runbook_url: {{ $runbook }}#ringkvtransactiondamaged
            summary: Shard {{ $shard }} cannot finish a transaction
            description: Its record cannot be read, so commands on the affected keys fail.
        - alert: RingkvHotKey
          expr: >-
            max {{ $byShard }} (ringkv_hottest_key_share{{ $watched }}) > 0.25
            and sum {{ $byShard }} (rate(ringkv_commands_total{{ $watched }}[5m])) > 1000
          for: 30m
          labels:
            severity: info
          annotations:
            runbook_url: {{ $runbook }}#ringkvhotkey
            summary: Shard {{ $shard }} has a hot key
            description: >-
              One key gets more than a quarter of the shard's commands. The console names it.
        - alert: RingkvScalingStuck
          expr: >-
            ringkv_operator_scaling{{ $of }} == 1
            and changes(ringkv_operator_rebalance_moved_bytes{{ $of }}[10m]) == 0
          for: 20m
          labels:
            severity: warning
          annotations:
            runbook_url: {{ $runbook }}#ringkvscalingstuck
            summary: Scaling of {{ $cluster }} is not making progress
            description: >-
              No data is moving. The Progressing condition says what the operator is waiting for.
    - name: ringkv-storage
      rules:
        # A shard refuses writes before its volume is full, much earlier so on a small one.
        - alert: RingkvDiskAlmostFull
          expr: >-
            max by (namespace, kvcluster, pod) (
            ringkv_disk_used_ratio{{ $watched }} > 0.85
            or 1 - ringkv_volume_available_bytes{{ $watched }} / ringkv_volume_size_bytes{{ $watched }} > 0.85
            )
          for: 15m
          labels:
            severity: warning
          annotations:
            runbook_url: {{ $runbook }}#ringkvdiskalmostfull
            summary: {{ $pod }} is running out of disk space
            description: >-
              Less than 15 % of its volume is left for data. Raise storage.size, or add shards.
        # Each compaction frees a little space, so a full disk does not read as full at every
        # scrape.
        - alert: RingkvDiskFull
          expr: max {{ $byShard }} (max_over_time(ringkv_disk_full{{ $watched }}[2m])) == 1
          for: 5m
          labels:
            severity: critical
          annotations:
            runbook_url: {{ $runbook }}#ringkvdiskfull
            summary: Shard {{ $shard }} has a full disk
            description: >-
              It refuses writes that add data. Raise storage.size, or delete keys.
        - alert: RingkvReadFailures
          expr: >-
            sum by (namespace, kvcluster, pod, server) (
            increase(ringkv_read_failures_total{{ $watched }}[1h])
            ) > 0
          labels:
            severity: critical
          annotations:
            runbook_url: {{ $runbook }}#ringkvreadfailures
            summary: Shard {{ $shard }} cannot read some of its data
            description: >-
              Commands on the affected keys fail. The pod's log names the file.
    - name: ringkv-backups
      rules:
        # The due time exists as soon as spec.backup is set, so this also fires if no backup has
        # ever succeeded.
        - alert: RingkvBackupOverdue
          expr: time() > ringkv_operator_backup_due_timestamp_seconds{{ $of }}
          for: 5m
          labels:
            severity: critical
          annotations:
            runbook_url: {{ $runbook }}#ringkvbackupoverdue
            summary: {{ $cluster }} has no recent backup
            description: >-
              No backup has succeeded within spec.backup.maxAgeSeconds. The BackedUp condition says
              why.
        - alert: RingkvBackupFailing
          expr: ringkv_operator_backup_failing{{ $of }} == 1
          for: 15m
          labels:
            severity: warning
          annotations:
            runbook_url: {{ $runbook }}#ringkvbackupfailing
            summary: Backups of {{ $cluster }} are failing
            description: >-
              The last backup failed, or backups cannot run. The BackedUp condition has the error.
        # Unlike the shards' metric, this one disappears when archiving is turned off.
        - alert: RingkvArchiveBehind
          expr: time() > ringkv_operator_archive_due_timestamp_seconds{{ $of }}
          for: 5m
          labels:
            severity: warning
          annotations:
            runbook_url: {{ $runbook }}#ringkvarchivebehind
            summary: {{ $cluster }} has no recent restore point
            description: >-
              The continuous backup has had no new restore point for several minutes. The
              archiver's log says why.
    - name: ringkv-tls
      rules:
        - alert: RingkvTlsNotApplied
          expr: ringkv_operator_tls_pending{{ $of }} == 1
          for: 30m
          labels:
            severity: warning
          annotations:
            runbook_url: {{ $runbook }}#ringkvtlsnotapplied
            summary: {{ $cluster }} does not use the desired TLS settings
            description: >-
              A Secret is invalid, or a change is waiting for a pod. The Tls condition says which.
        - alert: RingkvCertificateExpiring
          expr: >-
            min by (namespace, kvcluster, pod, scope, certificate) (
            (ringkv_tls_expiry_timestamp_seconds{{ $watched }} - time())
            / (ringkv_tls_expiry_timestamp_seconds{{ $watched }} - ringkv_tls_start_timestamp_seconds{{ $watched }})
            ) < 0.2
            unless min by (namespace, kvcluster, pod, scope, certificate) (
            ringkv_tls_expiry_timestamp_seconds{{ $watched }} - time()
            ) > 90 * 86400
          for: 15m
          labels:
            severity: critical
          annotations:
            runbook_url: {{ $runbook }}#ringkvcertificateexpiring
            summary: {{ $pod }} uses a certificate that expires soon
            description: >-
              Less than a fifth of the lifetime of its {{ "{{ $labels.scope }} {{ $labels.certificate }}" }}
              certificate is left. Once it has expired, new connections fail. Check the Tls condition,
              and whatever issues the certificate.
        - alert: RingkvTlsReloadFailing
          expr: max by (namespace, kvcluster, pod, scope) (ringkv_tls_reload_failed{{ $watched }}) == 1
          for: 15m
          labels:
            severity: warning
          annotations:
            runbook_url: {{ $runbook }}#ringkvtlsreloadfailing
            summary: {{ $pod }} cannot load its new TLS files
            description: >-
              It keeps using the previous {{ "{{ $labels.scope }}" }} certificate, but may not start again.
              Its log names the problem.
    - name: ringkv-copies
      rules:
        - alert: RingkvServerWithoutLeader
          expr: ringkv_operator_copies_complete{{ $of }} == 0
          for: 2m
          labels:
            severity: critical
          annotations:
            runbook_url: {{ $runbook }}#ringkvserverwithoutleader
            summary: A shard of {{ $cluster }} has no leader
            description: >-
              The shard has lost its quorum, so its keys are unavailable. The Available condition
              names the shard and explains what to do.
        - alert: RingkvCopiesMissing
          expr: ringkv_operator_copies_complete{{ $of }} < ringkv_operator_copies_wanted{{ $of }}
          for: 30m
          labels:
            severity: warning
          annotations:
            runbook_url: {{ $runbook }}#ringkvcopiesmissing
            summary: {{ $cluster }} is missing a replica
            description: >-
              One more failure would make some keys unavailable. The cluster's conditions show what
              the repair is waiting for.
        - alert: RingkvReplicaLagging
          expr: max {{ $byShard }} (ringkv_copy_lag_seconds{{ $watched }}) > 1
          for: 10m
          labels:
            severity: warning
          annotations:
            runbook_url: {{ $runbook }}#ringkvreplicalagging
            summary: A replica of shard {{ $shard }} is lagging
            description: >-
              It is more than a second behind its leader. Check its disk, CPU and network.
        - alert: RingkvReplicaDiverged
          expr: ringkv_operator_copies_different{{ $of }} > 0
          labels:
            severity: critical
          annotations:
            runbook_url: {{ $runbook }}#ringkvreplicadiverged
            summary: {{ $cluster }} has a replica that differs from its leader
            description: >-
              One of the two has faulty memory or a faulty disk. status.servers names the replica.
        - alert: RingkvCopiesShareAMachine
          expr: ringkv_operator_pods_sharing_a_machine{{ $of }} > 0
          for: 1h
          labels:
            severity: warning
          annotations:
            runbook_url: {{ $runbook }}#ringkvcopiesshareamachine
            summary: {{ $cluster }} has replicas of one shard on the same node
            description: >-
              Losing that node would make the shard unavailable. The Spread condition names the pods.
        - alert: RingkvReplicasShareAZone
          expr: ringkv_operator_pods_sharing_a_zone{{ $of }} > 0
          for: 30m
          labels:
            severity: warning
          annotations:
            runbook_url: {{ $runbook }}#ringkvreplicasshareazone
            summary: {{ $cluster }} has replicas of one shard in the same zone
            description: >-
              Losing that zone would make the shard unavailable. The Spread condition names the pods.
        - alert: RingkvLeadersChangeOften
          expr: increase(ringkv_operator_leader_changes_total{{ $of }}[10m]) > 5
          for: 1h
          labels:
            severity: warning
          annotations:
            runbook_url: {{ $runbook }}#ringkvleaderschangeoften
            summary: Shard leaders in {{ $cluster }} are changing frequently
            description: >-
              Disks or the network may be stalling. The storage pods log the reason for each change.
{{- end }}
