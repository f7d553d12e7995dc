# Tests for `promtool test rules`. definitions.rs renders rules.yaml from the chart, as the release
# ringkv in ringkv-system. Series have one sample a minute. Those of shop/quiet must not fire.
rule_files: [rules.yaml]
evaluation_interval: 1m

tests:
  - name: every operator pod fails, and then the targets disappear
    interval: 1m
    input_series:
      - series: up{namespace="ringkv-system", service="ringkv-metrics", pod="a"}
        values: 0x20 stale
      - series: up{namespace="ringkv-system", service="ringkv-metrics", pod="b"}
        values: 1x14 0x5 stale
      - series: up{namespace="other", service="ringkv-metrics"}
        values: 1x30
    alert_rule_test:
      - {alertname: RingkvOperatorDown, eval_time: 14m, exp_alerts: []}
      - {alertname: RingkvOperatorDown, eval_time: 24m, exp_alerts: []}
      - alertname: RingkvOperatorDown
        eval_time: 26m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              runbook_url: https://example.com/runbook#ringkvoperatordown
              summary: No ringkv operator is running in ringkv-system
              description: >-
                Clusters keep serving, but they are not scaled or repaired until the operator is
                back.

  - name: the standby does not take over
    interval: 1m
    input_series:
      - series: ringkv_operator_leads{namespace="ringkv-system", service="ringkv-metrics", pod="a"}
        values: 1x9 0x10
      - series: ringkv_operator_leads{namespace="ringkv-system", service="ringkv-metrics", pod="b"}
        values: 0x20
    alert_rule_test:
      - {alertname: RingkvOperatorWithoutLeader, eval_time: 9m, exp_alerts: []}
      - {alertname: RingkvOperatorWithoutLeader, eval_time: 14m, exp_alerts: []}
      - alertname: RingkvOperatorWithoutLeader
        eval_time: 16m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              runbook_url: https://example.com/runbook#ringkvoperatorwithoutleader
              summary: The ringkv operator in ringkv-system has no leader
              description: >-
                Operator pods are running, but none holds the Lease ringkv-operator, so clusters are
                not scaled or repaired. Check the operator logs for the cause.

  - name: reconciles fail occasionally, and then all the time
    interval: 1m
    input_series:
      - series: ringkv_operator_reconciles_total{namespace="ringkv-system", service="ringkv-metrics", outcome="failed"}
        values: 0x1 1x7 2x7 3x11 4+4x30
      - series: ringkv_operator_reconciles_total{namespace="ringkv-system", service="ringkv-metrics", outcome="done"}
        values: 0+9x60
    alert_rule_test:
      - {alertname: RingkvReconcilesFail, eval_time: 20m, exp_alerts: []}
      - {alertname: RingkvReconcilesFail, eval_time: 40m, exp_alerts: []}
      - alertname: RingkvReconcilesFail
        eval_time: 50m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              runbook_url: https://example.com/runbook#ringkvreconcilesfail
              summary: Reconciles are failing in the ringkv operator in ringkv-system
              description: >-
                "kubectl get kvc --all-namespaces --output wide" shows which cluster is degraded,
                and why.

  - name: a cluster belongs to another operator
    interval: 1m
    input_series:
      - series: ringkv_operator_reconciles_total{namespace="ringkv-system", service="ringkv-metrics", outcome="declined"}
        values: 0+1x30
    alert_rule_test:
      - {alertname: RingkvClusterOfAnotherOperator, eval_time: 10m, exp_alerts: []}
      - alertname: RingkvClusterOfAnotherOperator
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              runbook_url: https://example.com/runbook#ringkvclusterofanotheroperator
              summary: The ringkv operator in ringkv-system leaves a cluster to another one
              description: If that operator is gone, the cluster is neither scaled nor repaired.

  - name: a change waits for a reconcile
    interval: 1m
    input_series:
      - series: ringkv_operator_unreconciled_seconds{namespace="ringkv-system", service="ringkv-metrics", kvcluster="shop/demo"}
        values: 0+60x10
      - series: ringkv_operator_unreconciled_seconds{namespace="ringkv-system", service="ringkv-metrics", kvcluster="shop/quiet"}
        values: 100x10
    alert_rule_test:
      - {alertname: RingkvClusterNotReconciled, eval_time: 5m, exp_alerts: []}
      - alertname: RingkvClusterNotReconciled
        eval_time: 7m
        exp_alerts:
          - exp_labels: {severity: warning, namespace: ringkv-system, service: ringkv-metrics, kvcluster: shop/demo}
            exp_annotations:
              runbook_url: https://example.com/runbook#ringkvclusternotreconciled
              summary: The operator has not reconciled KvCluster shop/demo
              description: >-
                The cluster's status may be stale, and it is not scaled or repaired. Check the
                operator log.

  - name: a cluster starts, serves, and becomes unavailable
    interval: 1m
    input_series:
      - series: ringkv_operator_available{namespace="ringkv-system", service="ringkv-metrics", kvcluster="shop/demo"}
        values: 0x2 1x6 0x10
      - series: ringkv_operator_available{namespace="ringkv-system", service="ringkv-metrics", kvcluster="shop/quiet"}
        values: 1x20
    alert_rule_test:
      - {alertname: RingkvClusterUnavailable, eval_time: 2m, exp_alerts: []}
      - {alertname: RingkvClusterUnavailable, eval_time: 14m, exp_alerts: []}
      - alertname: RingkvClusterUnavailable
        eval_time: 16m
        exp_alerts:
          - exp_labels: {severity: critical, namespace: ringkv-system, service: ringkv-metrics, kvcluster: shop/demo}
            exp_annotations:
              runbook_url: https://example.com/runbook#ringkvclusterunavailable
              summary: KvCluster shop/demo is unavailable
              description: >-
                Some or all keys cannot be read or written. The Available condition says why.

  - name: one cluster stays degraded, another is repaired, and a third is unavailable
    interval: 1m
    input_series:
      - series: ringkv_operator_degraded{namespace="ringkv-system", service="ringkv-metrics", kvcluster="shop/demo"}
        values: 1x70
      - series: ringkv_operator_available{namespace="ringkv-system", service="ringkv-metrics", kvcluster="shop/demo"}
        values: 1x70
      - series: ringkv_operator_degraded{namespace="ringkv-system", service="ringkv-metrics", kvcluster="shop/quiet"}
        values: 1x39 0x30
      - series: ringkv_operator_available{namespace="ringkv-system", service="ringkv-metrics", kvcluster="shop/quiet"}
        values: 1x70
      - series: ringkv_operator_degraded{namespace="ringkv-system", service="ringkv-metrics", kvcluster="shop/down"}
        values: 1x70
      - series: ringkv_operator_available{namespace="ringkv-system", service="ringkv-metrics", kvcluster="shop/down"}
        values: 0x70
    alert_rule_test:
      - {alertname: RingkvClusterDegraded, eval_time: 59m, exp_alerts: []}
      - alertname: RingkvClusterDegraded
        eval_time: 61m
        exp_alerts:
          - exp_labels: {severity: warning, namespace: ringkv-system, service: ringkv-metrics, kvcluster: shop/demo}
            exp_annotations:
              runbook_url: https://example.com/runbook#ringkvclusterdegraded
              summary: KvCluster shop/demo is degraded
              description: It serves clients, but needs attention. The Degraded condition says why.

  - name: one owner decides on a held upgrade at once, and another does not
    interval: 1m
    input_series:
      - series: ringkv_operator_upgrade_held{namespace="ringkv-system", service="ringkv-metrics", kvcluster="shop/demo"}
        values: 1x20
      - series: ringkv_operator_upgrade_held{namespace="ringkv-system", service="ringkv-metrics", kvcluster="shop/quiet"}
        values: 1x9 0x10
    alert_rule_test:
      - {alertname: RingkvUpgradeHeld, eval_time: 14m, exp_alerts: []}
      - alertname: RingkvUpgradeHeld
        eval_time: 16m
        exp_alerts:
          - exp_labels: {severity: warning, namespace: ringkv-system, service: ringkv-metrics, kvcluster: shop/demo}
            exp_annotations:
              runbook_url: https://example.com/runbook#ringkvupgradeheld
              summary: The upgrade of KvCluster shop/demo waits for your decision
              description: >-
                Defaults have changed, the cluster version is below 0.5, or a Secret is unreadable.
                To stay on the present image, set spec.image to it. To print the cause, and the command for
                each choice: kubectl get kvcluster demo --namespace shop
                --output jsonpath='{.status.conditions[?(@.type=="UpgradeHeld")].message}'

  - name: one pod stays down, and another restarts
    interval: 1m
    input_series:
      - series: up{namespace="shop", kvcluster="shop/demo", pod="demo-0"}
        values: 1 0x20
      - series: up{namespace="shop", kvcluster="shop/quiet", pod="quiet-0"}
        values: 1x8 0x3 1x9
      - series: up{namespace="shop", pod="application"}
        values: 0x20
    alert_rule_test:
      - {alertname: RingkvPodDown, eval_time: 10m, exp_alerts: []}
      - alertname: RingkvPodDown
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: warning, namespace: shop, kvcluster: shop/demo, pod: demo-0}
            exp_annotations:
              runbook_url: https://example.com/runbook#ringkvpoddown
              summary: Pod shop/demo-0 does not respond
              description: >-
                Prometheus cannot scrape the pod. Check the pod, its node and its log.

  - name: routers list problems, of which the operator's alert covers one
    interval: 1m
    input_series:
      - series: ringkv_router_problems{namespace="shop", kvcluster="shop/demo", kind="CommandsFailing", severity="critical"}
        values: 0 1x20
      - series: ringkv_router_problems{namespace="shop", kvcluster="shop/demo", kind="MemoryAlmostFull", severity="warning"}
        values: 0 1x20
      - series: ringkv_router_problems{namespace="shop", kvcluster="shop/quiet", kind="ShardDown", severity="critical"}
        values: 1x20
      - series: ringkv_operator_available{namespace="ringkv-system", service="ringkv-metrics", kvcluster="shop/quiet"}
        values: 0x20
    alert_rule_test:
      - {alertname: RingkvCriticalProblem, eval_time: 5m, exp_alerts: []}
      - alertname: RingkvCriticalProblem
        eval_time: 7m
        exp_alerts:
          - exp_labels: {severity: critical, namespace: shop, kvcluster: shop/demo}
            exp_annotations:
              runbook_url: https://example.com/runbook#ringkvcriticalproblem
              summary: KvCluster shop/demo is unhealthy
              description: >-
                Commands are failing, or data is at risk. "kubectl ringkv status" says why.
      - {alertname: RingkvNeedsAttention, eval_time: 15m, exp_alerts: []}
      - alertname: RingkvNeedsAttention
        eval_time: 17m
        exp_alerts:
          - exp_labels: {severity: warning, namespace: shop, kvcluster: shop/demo, kind: MemoryAlmostFull}
            exp_annotations:
              runbook_url: https://example.com/runbook#ringkvneedsattention
              summary: KvCluster shop/demo has the problem MemoryAlmostFull
              description: >-
                It serves clients, but needs attention. "kubectl ringkv status" has the remedy.

  - name: one router of a cluster is cut off, and all routers of another
    interval: 1m
    input_series:
      - series: ringkv_router_problems{namespace="shop", kvcluster="shop/demo", pod="a", kind="ShardUnreachable"}
        values: 0 1x5
      - series: ringkv_router_problems{namespace="shop", kvcluster="shop/demo", pod="b", kind="ShardUnreachable"}
        values: 0x6
      - series: ringkv_router_problems{namespace="shop", kvcluster="shop/quiet", pod="c", kind="ShardUnreachable"}
        values: 1x6
      - series: ringkv_router_problems{namespace="shop", kvcluster="shop/quiet", pod="d", kind="ShardUnreachable"}
        values: 1x6
    alert_rule_test:
      - {alertname: RingkvRouterCutOff, eval_time: 2m, exp_alerts: []}
      - alertname: RingkvRouterCutOff
        eval_time: 4m
        exp_alerts:
          - exp_labels: {severity: critical, namespace: shop, kvcluster: shop/demo, pod: a}
            exp_annotations:
              runbook_url: https://example.com/runbook#ringkvroutercutoff
              summary: Pod shop/a cannot reach a shard that other routers reach
              description: >-
                Its clients' commands fail, and leadership will not move. Check its node's network.

  - name: one shard stays blocked, and another is so only briefly
    interval: 1m
    input_series:
      - series: ringkv_router_shard_blocked{namespace="shop", kvcluster="shop/demo", pod="a", server="demo-0"}
        values: 1x4
      - series: ringkv_router_shard_blocked{namespace="shop", kvcluster="shop/demo", pod="a", server="demo-1"}
        values: 0 1 0 1 0
    alert_rule_test:
      - {alertname: RingkvShardBlocked, eval_time: 0m, exp_alerts: []}
      - alertname: RingkvShardBlocked
        eval_time: 3m
        exp_alerts:
          - exp_labels: {severity: critical, namespace: shop, kvcluster: shop/demo, server: demo-0}
            exp_annotations:
              runbook_url: https://example.com/runbook#ringkvshardblocked
              summary: Long scripts or commands are blocking shard demo-0 of KvCluster shop/demo
              description: >-
                Other commands on that shard wait. "kubectl ringkv status" names the user and the script.

  - name: one table stays incomplete, and another is so only briefly
    interval: 1m
    input_series:
      - series: ringkv_router_table_complete{namespace="shop", kvcluster="shop/demo", pod="demo-router"}
        values: 1 0x10
      - series: ringkv_router_table_complete{namespace="shop", kvcluster="shop/quiet", pod="quiet-router"}
        values: 0 0 1 0 1 0 0 0 1
    alert_rule_test:
      - {alertname: RingkvRoutingTableIncomplete, eval_time: 5m, exp_alerts: []}
      - alertname: RingkvRoutingTableIncomplete
        eval_time: 7m
        exp_alerts:
          - exp_labels: {severity: critical, namespace: shop, kvcluster: shop/demo, pod: demo-router}
            exp_annotations:
              runbook_url: https://example.com/runbook#ringkvroutingtableincomplete
              summary: Pod shop/demo-router cannot route some keys
              description: >-
                The router does not know the owner of every range, so commands on those keys fail.

  - name: unknown outcomes recur, unlike after a single failover
    interval: 1m
    input_series:
      - series: ringkv_router_outcomes_unknown_total{namespace="shop", kvcluster="shop/demo", pod="demo-router"}
        values: 0+1x20
      - series: ringkv_router_outcomes_unknown_total{namespace="shop", kvcluster="shop/quiet", pod="quiet-router"}
        values: 0 0 500x18
    alert_rule_test:
      - {alertname: RingkvUnknownOutcomes, eval_time: 15m, exp_alerts: []}
      - alertname: RingkvUnknownOutcomes
        eval_time: 17m
        exp_alerts:
          - exp_labels: {severity: warning, namespace: shop, kvcluster: shop/demo}
            exp_annotations:
              runbook_url: https://example.com/runbook#ringkvunknownoutcomes
              summary: Writes to KvCluster shop/demo keep ending with an unknown outcome
              description: >-
                Routers are losing connections to shards while writes are in flight.

  - name: a key dominates a busy shard, but neither an idle shard nor an even load counts
    interval: 1m
    input_series:
      - series: ringkv_hottest_key_share{namespace="shop", kvcluster="shop/demo", pod="demo-0", server="demo-0"}
        values: 0.6x40
      - series: ringkv_commands_total{namespace="shop", kvcluster="shop/demo", pod="demo-0", server="demo-0", kind="read"}
        values: 0+40000x40
      - series: ringkv_commands_total{namespace="shop", kvcluster="shop/demo", pod="demo-0", server="demo-0", kind="write"}
        values: 0+40000x40
      - series: ringkv_hottest_key_share{namespace="shop", kvcluster="shop/demo", pod="demo-1", server="demo-1"}
        values: 1x40
      - series: ringkv_commands_total{namespace="shop", kvcluster="shop/demo", pod="demo-1", server="demo-1"}
        values: 0+600x40
      - series: ringkv_hottest_key_share{namespace="shop", kvcluster="shop/demo", pod="demo-2", server="demo-2"}
        values: 0.1x40
      - series: ringkv_commands_total{namespace="shop", kvcluster="shop/demo", pod="demo-2", server="demo-2"}
        values: 0+900000x40
    alert_rule_test:
      - {alertname: RingkvHotKey, eval_time: 29m, exp_alerts: []}
      - alertname: RingkvHotKey
        eval_time: 38m
        exp_alerts:
          - exp_labels: {severity: info, namespace: shop, kvcluster: shop/demo, server: demo-0}
            exp_annotations:
              runbook_url: https://example.com/runbook#ringkvhotkey
              summary: Shard demo-0 of KvCluster shop/demo has a hot key
              description: >-
                One key gets more than a quarter of the shard's commands. The console names it.

  - name: the record of a transaction stays unreadable
    interval: 1m
    input_series:
      - series: ringkv_transaction_damaged_records{namespace="shop", kvcluster="shop/demo", pod="demo-0", server="demo-0"}
        values: 0x4 1x5
    alert_rule_test:
      - {alertname: RingkvTransactionDamaged, eval_time: 5m, exp_alerts: []}
      - alertname: RingkvTransactionDamaged
        eval_time: 7m
        exp_alerts:
          - exp_labels: {severity: critical, namespace: shop, kvcluster: shop/demo, server: demo-0}
            exp_annotations:
              runbook_url: https://example.com/runbook#ringkvtransactiondamaged
              summary: Shard demo-0 of KvCluster shop/demo cannot finish a transaction
              description: Its record cannot be read, so commands on the affected keys fail.

  - name: a long rebalance stops moving data
    interval: 1m
    input_series:
      - series: ringkv_operator_scaling{namespace="ringkv-system", service="ringkv-metrics", kvcluster="shop/demo"}
        values: 1x80
      - series: ringkv_operator_rebalance_moved_bytes{namespace="ringkv-system", service="ringkv-metrics", kvcluster="shop/demo"}
        values: 0+1000x39 40000x40
      - series: ringkv_operator_scaling{namespace="ringkv-system", service="ringkv-metrics", kvcluster="shop/quiet"}
        values: 0x80
      - series: ringkv_operator_rebalance_moved_bytes{namespace="ringkv-system", service="ringkv-metrics", kvcluster="shop/quiet"}
        values: 0x80
    alert_rule_test:
      - {alertname: RingkvScalingStuck, eval_time: 39m, exp_alerts: []}
      - {alertname: RingkvScalingStuck, eval_time: 65m, exp_alerts: []}
      - alertname: RingkvScalingStuck
        eval_time: 72m
        exp_alerts:
          - exp_labels: {severity: warning, namespace: ringkv-system, service: ringkv-metrics, kvcluster: shop/demo}
            exp_annotations:
              runbook_url: https://example.com/runbook#ringkvscalingstuck
              summary: Scaling of KvCluster shop/demo is not making progress
              description: >-
                No data is moving. The Progressing condition says what the operator is waiting for.

  - name: a rebalance never starts
    interval: 1m
    input_series:
      - series: ringkv_operator_scaling{namespace="ringkv-system", service="ringkv-metrics", kvcluster="shop/demo"}
        values: 0x19 1x30
      - series: ringkv_operator_rebalance_moved_bytes{namespace="ringkv-system", service="ringkv-metrics", kvcluster="shop/demo"}
        values: 0x50
    alert_rule_test:
      - {alertname: RingkvScalingStuck, eval_time: 39m, exp_alerts: []}
      - alertname: RingkvScalingStuck
        eval_time: 41m
        exp_alerts:
          - exp_labels: {severity: warning, namespace: ringkv-system, service: ringkv-metrics, kvcluster: shop/demo}
            exp_annotations:
              runbook_url: https://example.com/runbook#ringkvscalingstuck
              summary: Scaling of KvCluster shop/demo is not making progress
              description: >-
                No data is moving. The Progressing condition says what the operator is waiting for.

  - name: one volume fills up, and another has a brief peak
    interval: 1m
    input_series:
      - series: ringkv_volume_available_bytes{namespace="shop", kvcluster="shop/demo", pod="demo-0"}
        values: 20x4 14x20
      - series: ringkv_volume_size_bytes{namespace="shop", kvcluster="shop/demo", pod="demo-0"}
        values: 100x25
      - series: ringkv_volume_available_bytes{namespace="shop", kvcluster="shop/quiet", pod="quiet-0"}
        values: 50x14 5x10
      - series: ringkv_volume_size_bytes{namespace="shop", kvcluster="shop/quiet", pod="quiet-0"}
        values: 100x25
    alert_rule_test:
      - {alertname: RingkvDiskAlmostFull, eval_time: 19m, exp_alerts: []}
      - alertname: RingkvDiskAlmostFull
        eval_time: 21m
        exp_alerts:
          - exp_labels: {severity: warning, namespace: shop, kvcluster: shop/demo, pod: demo-0}
            exp_annotations:
              runbook_url: https://example.com/runbook#ringkvdiskalmostfull
              summary: Pod shop/demo-0 is running out of disk space
              description: >-
                Less than 15 % of its volume is left for data. Raise storage.size, or add shards.

  - name: a small volume has free space, but little of it is left for data
    interval: 1m
    input_series:
      - series: ringkv_volume_available_bytes{namespace="shop", kvcluster="shop/demo", pod="demo-0"}
        values: 30x20
      - series: ringkv_volume_size_bytes{namespace="shop", kvcluster="shop/demo", pod="demo-0"}
        values: 100x20
      - series: ringkv_disk_used_ratio{namespace="shop", kvcluster="shop/demo", pod="demo-0", server="demo-0"}
        values: 0.94x20
    alert_rule_test:
      - alertname: RingkvDiskAlmostFull
        eval_time: 16m
        exp_alerts:
          - exp_labels: {severity: warning, namespace: shop, kvcluster: shop/demo, pod: demo-0}
            exp_annotations:
              runbook_url: https://example.com/runbook#ringkvdiskalmostfull
              summary: Pod shop/demo-0 is running out of disk space
              description: >-
                Less than 15 % of its volume is left for data. Raise storage.size, or add shards.

  - name: a disk is full at most scrapes, and another at only one
    interval: 1m
    input_series:
      - series: ringkv_disk_full{namespace="shop", kvcluster="shop/demo", pod="demo-0", server="demo-0"}
        values: 0 1 1 0 1 1 0 1 0x5
      - series: ringkv_disk_full{namespace="shop", kvcluster="shop/demo", pod="demo-1", server="demo-1"}
        values: 0 1 0x11
    alert_rule_test:
      - {alertname: RingkvDiskFull, eval_time: 5m, exp_alerts: []}
      - alertname: RingkvDiskFull
        eval_time: 7m
        exp_alerts:
          - exp_labels: {severity: critical, namespace: shop, kvcluster: shop/demo, server: demo-0}
            exp_annotations:
              runbook_url: https://example.com/runbook#ringkvdiskfull
              summary: Shard demo-0 of KvCluster shop/demo has a full disk
              description: >-
                It refuses writes that add data. Raise storage.size, or delete keys.
      - {alertname: RingkvDiskFull, eval_time: 12m, exp_alerts: []}

  - name: a single read fails
    interval: 1m
    input_series:
      - series: ringkv_read_failures_total{namespace="shop", kvcluster="shop/demo", pod="demo-0", server="demo-0"}
        values: 0x4 1x70
      - series: ringkv_read_failures_total{namespace="shop", kvcluster="shop/demo", pod="demo-1", server="demo-1"}
        values: 0x75
    alert_rule_test:
      - {alertname: RingkvReadFailures, eval_time: 4m, exp_alerts: []}
      - alertname: RingkvReadFailures
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: critical, namespace: shop, kvcluster: shop/demo, pod: demo-0, server: demo-0}
            exp_annotations:
              runbook_url: https://example.com/runbook#ringkvreadfailures
              summary: Shard demo-0 of KvCluster shop/demo cannot read some of its data
              description: >-
                Commands on the affected keys fail. The pod's log names the file.
      - {alertname: RingkvReadFailures, eval_time: 70m, exp_alerts: []}

  - name: one due time passes, and another is postponed
    interval: 1m
    input_series:
      - series: ringkv_operator_backup_due_timestamp_seconds{namespace="ringkv-system", service="ringkv-metrics", kvcluster="shop/demo"}
        values: 600x20
      - series: ringkv_operator_backup_due_timestamp_seconds{namespace="ringkv-system", service="ringkv-metrics", kvcluster="shop/quiet"}
        values: 600x8 90000x11
    alert_rule_test:
      - {alertname: RingkvBackupOverdue, eval_time: 15m, exp_alerts: []}
      - alertname: RingkvBackupOverdue
        eval_time: 17m
        exp_alerts:
          - exp_labels: {severity: critical, namespace: ringkv-system, service: ringkv-metrics, kvcluster: shop/demo}
            exp_annotations:
              runbook_url: https://example.com/runbook#ringkvbackupoverdue
              summary: KvCluster shop/demo has no recent backup
              description: >-
                No backup has succeeded within spec.backup.maxAgeSeconds. The BackedUp condition
                says why.

  - name: backups keep failing, unlike one that is retried
    interval: 1m
    input_series:
      - series: ringkv_operator_backup_failing{namespace="ringkv-system", service="ringkv-metrics", kvcluster="shop/demo"}
        values: 1x20
      - series: ringkv_operator_backup_failing{namespace="ringkv-system", service="ringkv-metrics", kvcluster="shop/quiet"}
        values: 1x9 0x10
    alert_rule_test:
      - {alertname: RingkvBackupFailing, eval_time: 14m, exp_alerts: []}
      - alertname: RingkvBackupFailing
        eval_time: 16m
        exp_alerts:
          - exp_labels: {severity: warning, namespace: ringkv-system, service: ringkv-metrics, kvcluster: shop/demo}
            exp_annotations:
              runbook_url: https://example.com/runbook#ringkvbackupfailing
              summary: Backups of KvCluster shop/demo are failing
              description: >-
                The last backup failed, or backups cannot run. The BackedUp condition has the error.

  - name: one archive falls behind, and another is turned off
    interval: 1m
    input_series:
      - series: ringkv_operator_archive_due_timestamp_seconds{namespace="ringkv-system", service="ringkv-metrics", kvcluster="shop/demo"}
        values: 600x20
      - series: ringkv_operator_archive_due_timestamp_seconds{namespace="ringkv-system", service="ringkv-metrics", kvcluster="shop/quiet"}
        values: 600x13 stale
    alert_rule_test:
      - {alertname: RingkvArchiveBehind, eval_time: 15m, exp_alerts: []}
      - alertname: RingkvArchiveBehind
        eval_time: 17m
        exp_alerts:
          - exp_labels: {severity: warning, namespace: ringkv-system, service: ringkv-metrics, kvcluster: shop/demo}
            exp_annotations:
              runbook_url: https://example.com/runbook#ringkvarchivebehind
              summary: KvCluster shop/demo has no recent restore point
              description: >-
                The continuous backup has had no new restore point for several minutes. The
                archiver's log says why.

  - name: one TLS change is stuck, and another completes
    interval: 1m
    input_series:
      - series: ringkv_operator_tls_pending{namespace="ringkv-system", service="ringkv-metrics", kvcluster="shop/demo"}
        values: 1x40
      - series: ringkv_operator_tls_pending{namespace="ringkv-system", service="ringkv-metrics", kvcluster="shop/quiet"}
        values: 1x9 0x30
    alert_rule_test:
      - {alertname: RingkvTlsNotApplied, eval_time: 29m, exp_alerts: []}
      - alertname: RingkvTlsNotApplied
        eval_time: 31m
        exp_alerts:
          - exp_labels: {severity: warning, namespace: ringkv-system, service: ringkv-metrics, kvcluster: shop/demo}
            exp_annotations:
              runbook_url: https://example.com/runbook#ringkvtlsnotapplied
              summary: KvCluster shop/demo does not use the desired TLS settings
              description: >-
                A Secret is invalid, or a change is waiting for a pod. The Tls condition says which.

  - name: a certificate of 100 minutes runs out, but an old CA still has a year
    interval: 1m
    input_series:
      - series: ringkv_tls_expiry_timestamp_seconds{namespace="shop", kvcluster="shop/demo", pod="demo-0", scope="internal", certificate="leaf"}
        values: 6000x100
      - series: ringkv_tls_start_timestamp_seconds{namespace="shop", kvcluster="shop/demo", pod="demo-0", scope="internal", certificate="leaf"}
        values: 0x100
      - series: ringkv_tls_expiry_timestamp_seconds{namespace="shop", kvcluster="shop/demo", pod="demo-0", scope="internal", certificate="leaf", server="demo-1"}
        values: 6000x100
      - series: ringkv_tls_start_timestamp_seconds{namespace="shop", kvcluster="shop/demo", pod="demo-0", scope="internal", certificate="leaf", server="demo-1"}
        values: 0x100
      - series: ringkv_tls_expiry_timestamp_seconds{namespace="shop", kvcluster="shop/demo", pod="demo-0", scope="internal", certificate="ca"}
        values: 31536000x100
      - series: ringkv_tls_start_timestamp_seconds{namespace="shop", kvcluster="shop/demo", pod="demo-0", scope="internal", certificate="ca"}
        values: -283824000x100
    alert_rule_test:
      - {alertname: RingkvCertificateExpiring, eval_time: 79m, exp_alerts: []}
      - {alertname: RingkvCertificateExpiring, eval_time: 95m, exp_alerts: []}
      - alertname: RingkvCertificateExpiring
        eval_time: 97m
        exp_alerts:
          - exp_labels: {severity: critical, namespace: shop, kvcluster: shop/demo, pod: demo-0, scope: internal, certificate: leaf}
            exp_annotations:
              runbook_url: https://example.com/runbook#ringkvcertificateexpiring
              summary: Pod shop/demo-0 uses a certificate that expires soon
              description: >-
                Less than a fifth of the lifetime of its internal leaf certificate is left. Once it
                has expired, new connections fail. Check the Tls condition, and whatever issues the
                certificate.

  - name: one replica of a pod cannot load its files
    interval: 1m
    input_series:
      - series: ringkv_tls_reload_failed{namespace="shop", kvcluster="shop/demo", pod="demo-0", scope="internal"}
        values: 0x20
      - series: ringkv_tls_reload_failed{namespace="shop", kvcluster="shop/demo", pod="demo-0", scope="internal", server="demo-1"}
        values: 1x20
      - series: ringkv_tls_reload_failed{namespace="shop", kvcluster="shop/quiet", pod="quiet-0", scope="internal"}
        values: 1 0x19
    alert_rule_test:
      - {alertname: RingkvTlsReloadFailing, eval_time: 14m, exp_alerts: []}
      - alertname: RingkvTlsReloadFailing
        eval_time: 16m
        exp_alerts:
          - exp_labels: {severity: warning, namespace: shop, kvcluster: shop/demo, pod: demo-0, scope: internal}
            exp_annotations:
              runbook_url: https://example.com/runbook#ringkvtlsreloadfailing
              summary: Pod shop/demo-0 cannot load its new TLS files
              description: >-
                It keeps using the previous internal certificate, but may not start again. Its log
                names the problem.

  - name: one shard loses its quorum, and another only a replica
    interval: 1m
    input_series:
      - series: ringkv_operator_copies_complete{namespace="ringkv-system", service="ringkv-metrics", kvcluster="shop/demo"}
        values: 3 0x5
      - series: ringkv_operator_copies_complete{namespace="ringkv-system", service="ringkv-metrics", kvcluster="shop/quiet"}
        values: 3 0 2x4
    alert_rule_test:
      - {alertname: RingkvServerWithoutLeader, eval_time: 2m, exp_alerts: []}
      - alertname: RingkvServerWithoutLeader
        eval_time: 4m
        exp_alerts:
          - exp_labels: {severity: critical, namespace: ringkv-system, service: ringkv-metrics, kvcluster: shop/demo}
            exp_annotations:
              runbook_url: https://example.com/runbook#ringkvserverwithoutleader
              summary: A shard of KvCluster shop/demo has no leader
              description: >-
                The shard has lost its quorum, so its keys are unavailable. The Available condition
                names the shard and explains what to do.

  - name: one replica stays away, and another is replaced
    interval: 1m
    input_series:
      - series: ringkv_operator_copies_complete{namespace="ringkv-system", service="ringkv-metrics", kvcluster="shop/demo"}
        values: 2x40
      - series: ringkv_operator_copies_wanted{namespace="ringkv-system", service="ringkv-metrics", kvcluster="shop/demo"}
        values: 3x40
      - series: ringkv_operator_copies_complete{namespace="ringkv-system", service="ringkv-metrics", kvcluster="shop/quiet"}
        values: 2x14 3x25
      - series: ringkv_operator_copies_wanted{namespace="ringkv-system", service="ringkv-metrics", kvcluster="shop/quiet"}
        values: 3x40
    alert_rule_test:
      - {alertname: RingkvCopiesMissing, eval_time: 29m, exp_alerts: []}
      - alertname: RingkvCopiesMissing
        eval_time: 31m
        exp_alerts:
          - exp_labels: {severity: warning, namespace: ringkv-system, service: ringkv-metrics, kvcluster: shop/demo}
            exp_annotations:
              runbook_url: https://example.com/runbook#ringkvcopiesmissing
              summary: KvCluster shop/demo is missing a replica
              description: >-
                One more failure would make some keys unavailable. The cluster's conditions show
                what the repair is waiting for.

  - name: a lag outlasts a change of leader
    interval: 1m
    input_series:
      - series: ringkv_copy_lag_seconds{namespace="shop", kvcluster="shop/demo", pod="demo-0", server="demo-0"}
        values: 4x4 0x10
      - series: ringkv_copy_lag_seconds{namespace="shop", kvcluster="shop/demo", pod="demo-1", server="demo-0"}
        values: 0x4 4x10
      - series: ringkv_copy_lag_seconds{namespace="shop", kvcluster="shop/demo", pod="demo-1", server="demo-1"}
        values: 0.2x15
    alert_rule_test:
      - {alertname: RingkvReplicaLagging, eval_time: 9m, exp_alerts: []}
      - alertname: RingkvReplicaLagging
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: warning, namespace: shop, kvcluster: shop/demo, server: demo-0}
            exp_annotations:
              runbook_url: https://example.com/runbook#ringkvreplicalagging
              summary: A replica of shard demo-0 of KvCluster shop/demo is lagging
              description: >-
                It is more than a second behind its leader. Check its disk, CPU and network.

  - name: a replica diverges, and is rebuilt
    interval: 1m
    input_series:
      - series: ringkv_operator_copies_different{namespace="ringkv-system", service="ringkv-metrics", kvcluster="shop/demo"}
        values: 0 0 1 1 0 0
    alert_rule_test:
      - {alertname: RingkvReplicaDiverged, eval_time: 1m, exp_alerts: []}
      - alertname: RingkvReplicaDiverged
        eval_time: 2m
        exp_alerts:
          - exp_labels: {severity: critical, namespace: ringkv-system, service: ringkv-metrics, kvcluster: shop/demo}
            exp_annotations:
              runbook_url: https://example.com/runbook#ringkvreplicadiverged
              summary: KvCluster shop/demo has a replica that differs from its leader
              description: >-
                One of the two has faulty memory or a faulty disk. status.servers names the replica.
      - {alertname: RingkvReplicaDiverged, eval_time: 5m, exp_alerts: []}

  - name: replicas stay on one node, unlike during a drain
    interval: 1m
    input_series:
      - series: ringkv_operator_pods_sharing_a_machine{namespace="ringkv-system", service="ringkv-metrics", kvcluster="shop/demo"}
        values: 2x70
      - series: ringkv_operator_pods_sharing_a_machine{namespace="ringkv-system", service="ringkv-metrics", kvcluster="shop/quiet"}
        values: 2x19 0x50
    alert_rule_test:
      - {alertname: RingkvCopiesShareAMachine, eval_time: 59m, exp_alerts: []}
      - alertname: RingkvCopiesShareAMachine
        eval_time: 61m
        exp_alerts:
          - exp_labels: {severity: warning, namespace: ringkv-system, service: ringkv-metrics, kvcluster: shop/demo}
            exp_annotations:
              runbook_url: https://example.com/runbook#ringkvcopiesshareamachine
              summary: KvCluster shop/demo has replicas of one shard on the same node
              description: >-
                Losing that node would make the shard unavailable. The Spread condition names the
                pods.

  - name: replicas stay in one zone, unlike during a drain
    interval: 1m
    input_series:
      - series: ringkv_operator_pods_sharing_a_zone{namespace="ringkv-system", service="ringkv-metrics", kvcluster="shop/demo"}
        values: 2x70
      - series: ringkv_operator_pods_sharing_a_zone{namespace="ringkv-system", service="ringkv-metrics", kvcluster="shop/quiet"}
        values: 2x19 0x50
    alert_rule_test:
      - {alertname: RingkvReplicasShareAZone, eval_time: 29m, exp_alerts: []}
      - alertname: RingkvReplicasShareAZone
        eval_time: 31m
        exp_alerts:
          - exp_labels: {severity: warning, namespace: ringkv-system, service: ringkv-metrics, kvcluster: shop/demo}
            exp_annotations:
              runbook_url: https://example.com/runbook#ringkvreplicasshareazone
              summary: KvCluster shop/demo has replicas of one shard in the same zone
              description: >-
                Losing that zone would make the shard unavailable. The Spread condition names the
                pods.

  - name: leaders keep changing, unlike in a rolling update
    interval: 1m
    input_series:
      - series: ringkv_operator_leader_changes_total{namespace="ringkv-system", service="ringkv-metrics", kvcluster="shop/demo"}
        values: 0+1x80
      - series: ringkv_operator_leader_changes_total{namespace="ringkv-system", service="ringkv-metrics", kvcluster="shop/quiet"}
        values: 0+2x9 20x70
    alert_rule_test:
      - {alertname: RingkvLeadersChangeOften, eval_time: 60m, exp_alerts: []}
      - alertname: RingkvLeadersChangeOften
        eval_time: 75m
        exp_alerts:
          - exp_labels: {severity: warning, namespace: ringkv-system, service: ringkv-metrics, kvcluster: shop/demo}
            exp_annotations:
              runbook_url: https://example.com/runbook#ringkvleaderschangeoften
              summary: Shard leaders in KvCluster shop/demo are changing frequently
              description: >-
                Disks or the network may be stalling. The storage pods log the reason for each
                change.
