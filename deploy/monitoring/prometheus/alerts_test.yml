# promtool test rules alerts_test.yml
rule_files: [alerts.yml]
evaluation_interval: 10s
tests:
  - name: a member dies, then another one
    interval: 10s
    input_series:
      - {series: 'up{job="consensusd", instance="a"}', values: '1x60'}
      - {series: 'up{job="consensusd", instance="b"}', values: '1x6 0x54'}
      - {series: 'up{job="consensusd", instance="c"}', values: '1x30 0x30'}
      - {series: 'quartet_consensusd_is_leader{instance="a"}', values: '1x30 0x30'}
      - {series: 'quartet_consensusd_is_leader{instance="b"}', values: '0x60'}
    alert_rule_test:
      - {eval_time: 4m, alertname: QuartetQuorumLost}
      - {eval_time: 4m, alertname: QuartetNoLeader}
      - eval_time: 4m
        alertname: QuartetDaemonDown
        exp_alerts:
          - exp_labels: {severity: ticket, job: consensusd, instance: b}
            exp_annotations:
              summary: consensusd b is down
              action: Start what has stopped, with its data directory; if it exits again, its log gives the cause; if it runs, check its disks and the network. Run `quartet member replace` only if you have seen that the disk of a member is lost, and `quartet status` with all endpoints shows a healthy quorum without it.
      - eval_time: 6m
        alertname: QuartetNoLeader
        exp_alerts:
          - exp_labels: {severity: page}
            exp_annotations:
              summary: No member that Prometheus reaches is the leader
              action: Run `quartet status` with the endpoints of all members, because the others may still serve. Start the members that are down. Check the network between the members, and the disks of their Raft logs. `quartet member recover` loses writes and can split the cluster. Use it only after you have seen on the machines of a majority that their data is gone.
      - eval_time: 6m
        alertname: QuartetQuorumLost
        exp_alerts:
          - exp_labels: {severity: page}
            exp_annotations: {summary: "Prometheus reaches only 1 of the members, which is less than a quorum", action: "Run `quartet status` with the endpoints of all members, because Prometheus may be cut off. Then start any stopped member with its data, and check the network."}
  - name: NATS fails, and the gateways drop out of service discovery
    interval: 1m
    input_series:
      - {series: 'up{job="gatewayd", instance="a"}', values: '1x9 stale'}
      - {series: 'up{job="gatewayd", instance="b"}', values: '1x4 stale'}
      - {series: 'quartet_gatewayd_outage{instance="a", process="nats", name="nats:4222"}', values: '1x4 stale'}
      - {series: 'quartet_gatewayd_outage{instance="b", process="nats", name="nats:4222"}', values: '1x4 stale'}
    alert_rule_test:
      - eval_time: 3m
        alertname: QuartetOutage
        exp_alerts:
          - exp_labels: {severity: ticket, process: nats, name: "nats:4222"}
            exp_annotations:
              summary: nats nats:4222 is down or cut off
              action: Restart the gateway, or check its network; a gateway that is permanently gone is forgotten after 10 minutes. If NATS is named, restart NATS, or check its permissions, the network and each --nats; until then, the gateways read the change feed from the stores.
      - {eval_time: 9m, alertname: QuartetNoGateway}
      - eval_time: 12m
        alertname: QuartetNoGateway
        exp_alerts:
          - exp_labels: {severity: page, job: gatewayd, instance: a}
            exp_annotations: {summary: "gatewayd a is down, and no other separate gateway is up", action: "Start a gateway. If it was removed on purpose, remove its target from Prometheus."}
          - exp_labels: {severity: page, job: gatewayd, instance: b}
            exp_annotations: {summary: "gatewayd b is down, and no other separate gateway is up", action: "Start a gateway. If it was removed on purpose, remove its target from Prometheus."}
  - name: only a gateway with --max-staleness needs to serve its reads alone
    interval: 1m
    input_series:
      - {series: 'quartet_gatewayd_max_staleness_seconds{instance="small"}', values: '60x20'}
      - {series: 'quartet_gatewayd_serializable_reads_total{instance="small"}', values: '0+100x20'}
      - {series: 'quartet_gatewayd_serializable_misses_total{instance="small"}', values: '0+10x20'}
      - {series: 'quartet_gatewayd_max_staleness_seconds{instance="large"}', values: '60x20'}
      - {series: 'quartet_gatewayd_serializable_reads_total{instance="large"}', values: '0+100x20'}
      - {series: 'quartet_gatewayd_serializable_misses_total{instance="large"}', values: '0+4x20'}
      - {series: 'quartet_gatewayd_max_staleness_seconds{instance="plain"}', values: '0x20'}
      - {series: 'quartet_gatewayd_serializable_reads_total{instance="plain"}', values: '0+100x20'}
      - {series: 'quartet_gatewayd_serializable_misses_total{instance="plain"}', values: '0+100x20'}
    alert_rule_test:
      - {eval_time: 14m, alertname: QuartetGatewayNeedsStores}
      - eval_time: 18m
        alertname: QuartetGatewayNeedsStores
        exp_alerts:
          - exp_labels: {severity: ticket, instance: small}
            exp_annotations:
              summary: Gateway small needs a store for 10% of its serializable reads, which would fail in an outage despite --max-staleness
              action: Raise --cache-bytes or the gateway's memory budget, and check that --cache-prefixes covers the keys that clients read.
  - name: two members report a gateway without a revocation list, until it gets one
    interval: 1m
    input_series:
      - {series: 'quartet_gatewayd_weaker_guard{instance="a", name="g", flag="--client-crl-file"}', values: '1x14 stale'}
      - {series: 'quartet_gatewayd_weaker_guard{instance="b", name="g", flag="--client-crl-file"}', values: '1x14 stale'}
    alert_rule_test:
      - {eval_time: 5m, alertname: QuartetWeakerGuard}
      - eval_time: 11m
        alertname: QuartetWeakerGuard
        exp_alerts:
          - exp_labels: {severity: warning, name: g, flag: --client-crl-file}
            exp_annotations:
              summary: Gateway g has a weaker --client-crl-file than other endpoints
              action: Use the stricter setting, unless the difference is intended. In that case, silence the alert. quartet status has the details.
      - {eval_time: 16m, alertname: QuartetWeakerGuard}
  - name: a gateway refuses clients for a moment
    interval: 10s
    input_series:
      - {series: 'quartet_gatewayd_findings{instance="a", severity="ticket", kind="memory", subject="memory of gateway g"}', values: '_x6 1x2 stale'}
    alert_rule_test:
      - {eval_time: 30s, alertname: QuartetShortOfMemory}
      - eval_time: 5m
        alertname: QuartetShortOfMemory
        exp_alerts:
          - exp_labels: {severity: ticket, subject: memory of gateway g}
            exp_annotations:
              summary: Clients were refused or disconnected for lack of memory of gateway g
              action: Raise the container's memory limit or --memory-budget, or add gateways; the gateway's log names the limit and the clients.
      - {eval_time: 12m, alertname: QuartetShortOfMemory}
  - name: the gateways are saturated for ten minutes with one dip, and those of another cluster for two minutes
    interval: 10s
    input_series:
      - {series: 'quartet_gatewayd_findings{instance="a", severity="warning", kind="gateways-saturated", subject="gateways"}', values: '1x18 stale _x2 1x38 stale'}
      - {series: 'quartet_gatewayd_findings{instance="b", severity="warning", kind="gateways-saturated", subject="gateways"}', values: '1x18 stale _x2 1x38 stale'}
      - {series: 'quartet_gatewayd_findings{cluster="other", instance="c", severity="warning", kind="gateways-saturated", subject="gateways"}', values: '1x12 stale'}
    alert_rule_test:
      - {eval_time: 4m, alertname: QuartetGatewaysSaturated}
      - eval_time: 6m
        alertname: QuartetGatewaysSaturated
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: All separate gateways are at their CPU limit
              action: Add a gateway where cores are idle (with Compose, raise QUARTET_GATEWAYS), or give the gateways more CPU.
      - {eval_time: 10m, alertname: QuartetDegraded}
      - {eval_time: 12m, alertname: QuartetGatewaysSaturated}
  - name: two of three compact members are down
    interval: 10s
    input_series:
      - {series: 'up{job="member", instance="a"}', values: '1x30'}
      - {series: 'up{job="member", instance="b"}', values: '0x30'}
      - {series: 'up{job="member", instance="c"}', values: '1x18 0x12'}
    alert_rule_test:
      - eval_time: 3m
        alertname: QuartetDaemonDown
        exp_alerts:
          - exp_labels: {severity: ticket, job: member, instance: b}
            exp_annotations:
              summary: member b is down
              action: Start what has stopped, with its data directory; if it exits again, its log gives the cause; if it runs, check its disks and the network. Run `quartet member replace` only if you have seen that the disk of a member is lost, and `quartet status` with all endpoints shows a healthy quorum without it.
      - eval_time: 4m
        alertname: QuartetQuorumLost
        exp_alerts:
          - exp_labels: {severity: page}
            exp_annotations: {summary: "Prometheus reaches only 1 of the members, which is less than a quorum", action: "Run `quartet status` with the endpoints of all members, because Prometheus may be cut off. Then start any stopped member with its data, and check the network."}
  - name: one member was added and never started, another one becomes a voter
    interval: 1m
    input_series:
      - {series: 'quartet_consensusd_pending_voters{instance="a", reason="not_started"}', values: '1x40'}
      - {series: 'quartet_consensusd_pending_voters{instance="a", reason="ready"}', values: '1x40'}
      - {series: 'quartet_consensusd_pending_voters{instance="b", reason="not_started"}', values: '0x40'}
    alert_rule_test:
      - {eval_time: 29m, alertname: QuartetMemberNotVoting}
      - eval_time: 31m
        alertname: QuartetMemberNotVoting
        exp_alerts:
          - exp_labels: {severity: ticket, reason: not_started}
            exp_annotations:
              summary: "1 added members are not voters yet: not_started"
              action: Run `quartet status` to see what each member is waiting for. Start the member unless it runs, and let it catch up; remove it only if it was added by mistake.
  - name: a quota of 100 bytes, and none
    interval: 1m
    input_series:
      - {series: 'etcd_mvcc_db_total_size_in_use_in_bytes{instance="a"}', values: '95x30'}
      - {series: 'etcd_server_quota_backend_bytes{instance="a"}', values: '100x30'}
      - {series: 'etcd_mvcc_db_total_size_in_use_in_bytes{instance="b"}', values: '95x30'}
      - {series: 'etcd_server_quota_backend_bytes{instance="b"}', values: '0x30'}
    alert_rule_test:
      - eval_time: 15m
        alertname: QuartetSpaceQuota
        exp_alerts:
          - exp_labels: {severity: ticket, instance: a}
            exp_annotations:
              summary: 95% of the space quota is in use; writes are rejected when the quota is reached
              action: Raise --quota-backend-bytes; or, if `quartet usage` shows history that no client needs, save a snapshot and compact it.
  - name: one store rebuilds its index while it runs, and one before its first scrape
    interval: 1m
    input_series:
      - {series: 'quartet_stored_index_rebuilds_total{instance="a"}', values: '0x70 1x130'}
      - {series: 'quartet_stored_index_rebuilds_total{instance="b"}', values: '_x70 1x130'}
      - {series: 'quartet_stored_index_rebuilds_total{instance="c"}', values: '0x200'}
    alert_rule_test:
      - {eval_time: 65m, alertname: QuartetIndexRebuilt}
      - eval_time: 80m
        alertname: QuartetIndexRebuilt
        exp_alerts:
          - exp_labels: {severity: ticket, instance: a}
            exp_annotations:
              summary: Store a found its index corrupt and rebuilt it
              action: &rebuilt No data was lost. The store's log gives the cause. Check the disk and the memory of the machine. If this recurs, move the member to other hardware with `quartet member replace`, after `quartet status` with all endpoints has shown that the others are healthy.
          - exp_labels: {severity: ticket, instance: b}
            exp_annotations: {summary: Store b found its index corrupt and rebuilt it, action: *rebuilt}
      - {eval_time: 140m, alertname: QuartetIndexRebuilt}
  - name: one store finishes no scrub, one scrubs regularly, and one has scrubs disabled
    interval: 4m
    input_series:
      - {series: 'quartet_stored_scrub_timestamp_seconds{instance="a"}', values: '0x750'}
      - {series: 'quartet_stored_scrubbed_bytes_total{instance="a"}', values: '1+1x750'}
      - {series: 'quartet_stored_scrub_timestamp_seconds{instance="b"}', values: '0+240x750'}
      - {series: 'quartet_stored_scrubbed_bytes_total{instance="b"}', values: '1+1x750'}
      - {series: 'quartet_stored_scrub_timestamp_seconds{instance="c"}', values: '0x750'}
      - {series: 'quartet_stored_scrubbed_bytes_total{instance="c"}', values: '0x750'}
    alert_rule_test:
      - {eval_time: 47h, alertname: QuartetScrubOverdue}
      - eval_time: 49h
        alertname: QuartetScrubOverdue
        exp_alerts:
          - exp_labels: {severity: ticket, instance: a}
            exp_annotations:
              summary: Store a has not finished a scrub for more than a day
              action: Corruption of data that no client reads stays undetected. Check --scrub-interval and the read throughput of the disk.
  - name: one backup loses its target for ten minutes, and another one for three
    interval: 1m
    input_series:
      - {series: 'quartet_backup_lag_seconds{instance="a"}', values: '0+60x10 1x5'}
      - {series: 'quartet_backup_lag_seconds{instance="b"}', values: '0+60x3 1x12'}
    alert_rule_test:
      - {eval_time: 6m, alertname: QuartetBackupBehind}
      - eval_time: 8m
        alertname: QuartetBackupBehind
        exp_alerts:
          - exp_labels: {severity: ticket, instance: a}
            exp_annotations:
              summary: The backup a lacks the changes of the last 8m 0s
              action: Start the backup, or read its log. It may be unable to reach the cluster or the target, or the target may be too slow or full.
      - {eval_time: 12m, alertname: QuartetBackupBehind}
  - name: the bases of one backup fail for three hours, and those of another one for an hour
    interval: 1m
    input_series:
      - {series: 'quartet_backup_errors_total{instance="a"}', values: '0+6x180 1080x60'}
      - {series: 'quartet_backup_errors_total{instance="b"}', values: '0+6x60 360x180'}
    alert_rule_test:
      - {eval_time: 115m, alertname: QuartetBackupFailing}
      - eval_time: 125m
        alertname: QuartetBackupFailing
        exp_alerts:
          - exp_labels: {severity: ticket, instance: a}
            exp_annotations:
              summary: Operations of the backup a keep failing
              action: Check the backup's log and the space in --temp-dir. Without new bases, the target grows and a restore takes longer.
      - {eval_time: 220m, alertname: QuartetBackupFailing}
  - name: one backup starts three chains within an hour, and another one starts two
    interval: 1m
    input_series:
      - {series: 'quartet_backup_chains_started_total{instance="a"}', values: '0x9 1x9 2x9 3x400'}
      - {series: 'quartet_backup_chains_started_total{instance="b"}', values: '0x9 1x9 2x410'}
    alert_rule_test:
      - {eval_time: 25m, alertname: QuartetBackupGaps}
      - eval_time: 35m
        alertname: QuartetBackupGaps
        exp_alerts:
          - exp_labels: {severity: ticket, instance: a}
            exp_annotations:
              summary: The backup a keeps starting new chains
              action: The backup's log gives the reason. If it is a compaction, make the cluster keep its history for longer than a snapshot takes.
      - {eval_time: 400m, alertname: QuartetBackupGaps}
  - name: a backup moves to another address, fails, returns, and disappears
    interval: 1m
    input_series:
      - {series: 'up{job="backup", instance="a"}', values: '1 stale'}
      - {series: 'up{job="backup", instance="b"}', values: '_ 1x8 0x9 1x4 stale'}
    alert_rule_test:
      - {eval_time: 9m, alertname: QuartetBackupDown}
      - eval_time: 16m
        alertname: QuartetBackupDown
        exp_alerts: &backupDown
          - exp_labels: {severity: ticket, job: backup}
            exp_annotations:
              summary: No backup process is running
              action: Start the backup, or read its log, before the cluster compacts the revisions that the backup lacks.
      - {eval_time: 22m, alertname: QuartetBackupDown}
      - {eval_time: 35m, alertname: QuartetBackupDown, exp_alerts: *backupDown}
  - name: blocked stores page unless most stores are healthy
    interval: 1m
    input_series:
      - {series: 'quartet_stored_repair_blocked{cluster="one-of-three", instance="a"}', values: '1x9'}
      - {series: 'quartet_stored_repair_blocked{cluster="one-of-three", instance="b"}', values: '0x9'}
      - {series: 'quartet_stored_repair_blocked{cluster="one-of-three", instance="c"}', values: '0x9'}
      - {series: 'quartet_stored_repair_blocked{cluster="two-of-three", instance="a"}', values: '1x9'}
      - {series: 'quartet_stored_repair_blocked{cluster="two-of-three", instance="b"}', values: '1x9'}
      - {series: 'quartet_stored_repair_blocked{cluster="two-of-three", instance="c"}', values: '0x9'}
      - {series: 'quartet_stored_repair_blocked{cluster="one-down", instance="a"}', values: '1x9'}
      - {series: 'quartet_stored_repair_blocked{cluster="one-down", instance="b"}', values: '0x9'}
      - {series: 'quartet_stored_repair_blocked{cluster="one-down", instance="c"}', values: '0 stale'}
      - {series: 'quartet_stored_repair_blocked{quartet="single", instance="a"}', values: '1x9'}
    alert_rule_test:
      - {eval_time: 1m, alertname: QuartetDataAtRisk}
      - eval_time: 4m
        alertname: QuartetDataAtRisk
        exp_alerts:
          - exp_labels: {severity: page, cluster: two-of-three}
            exp_annotations:
              summary: 66.67% of the stores that Prometheus reaches serve no requests and cannot repair themselves
              action: &atRisk Run `quartet status` with all endpoints to see what each store waits for. Keep all data directories, and stop no member. While the cluster serves, save a snapshot. Then follow "A store is fenced" in docs/troubleshooting.md.
          - exp_labels: {severity: page, cluster: one-down}
            exp_annotations:
              summary: 50% of the stores that Prometheus reaches serve no requests and cannot repair themselves
              action: *atRisk
          - exp_labels: {severity: page, quartet: single}
            exp_annotations:
              summary: 100% of the stores that Prometheus reaches serve no requests and cannot repair themselves
              action: *atRisk
  - name: repairs
    interval: 1m
    input_series:
      - {series: 'quartet_stored_last_repair_timestamp_seconds{instance="a"}', values: '0x4 300x90'}
      - {series: 'quartet_consensusd_last_repair_timestamp_seconds{instance="b"}', values: '0x4 300x90'}
      - {series: 'quartet_stored_kept_stores{instance="c"}', values: '0x4 1x90'}
      - {series: 'quartet_stored_repair_blocked{instance="a"}', values: '1x4 0x90'}
      - {series: 'quartet_consensusd_repair_blocked{instance="b"}', values: '1x4 0x90'}
    alert_rule_test:
      - {eval_time: 1m, alertname: QuartetRepairBlocked}
      - {eval_time: 1m, alertname: QuartetMemberRepaired}
      - eval_time: 3m
        alertname: QuartetRepairBlocked
        exp_alerts:
          - exp_labels: {severity: ticket, instance: a}
            exp_annotations:
              summary: a cannot repair itself
              action: &blocked Run `quartet status` with all endpoints, because the member may only be cut off from a cluster that serves. Keep the member's data directory; it continues by itself when the named cause is removed. If its store is fenced, keep the member running with its data directory, and check its disk; the store repairs itself, or says what it waits for.
          - exp_labels: {severity: ticket, instance: b}
            exp_annotations:
              summary: b cannot repair itself
              action: *blocked
      - eval_time: 6m
        alertname: QuartetMemberRepaired
        exp_alerts:
          - exp_labels: {severity: ticket, instance: a}
            exp_annotations:
              summary: a has repaired itself
              action: quartet status gives the cause. Check the disk and the memory of the machine. A kept store may have writes that the cluster lacks, so remove it only after you have saved a copy elsewhere.
          - exp_labels: {severity: ticket, instance: b}
            exp_annotations:
              summary: b has repaired itself
              action: quartet status gives the cause. Check the disk and the memory of the machine. A kept store may have writes that the cluster lacks, so remove it only after you have saved a copy elsewhere.
          - exp_labels: {severity: ticket, instance: c}
            exp_annotations:
              summary: c has repaired itself
              action: quartet status gives the cause. Check the disk and the memory of the machine. A kept store may have writes that the cluster lacks, so remove it only after you have saved a copy elsewhere.
      - eval_time: 80m
        alertname: QuartetMemberRepaired
        exp_alerts:
          - exp_labels: {severity: ticket, instance: c}
            exp_annotations:
              summary: c has repaired itself
              action: quartet status gives the cause. Check the disk and the memory of the machine. A kept store may have writes that the cluster lacks, so remove it only after you have saved a copy elsewhere.
  - name: all lessors are down
    interval: 1m
    input_series:
      - {series: 'up{job="leased", instance="a"}', values: '1x4 0x5'}
      - {series: 'quartet_leased_is_primary{instance="a"}', values: '1x4 stale'}
    alert_rule_test:
      - {eval_time: 4m, alertname: QuartetNoPrimaryLessor}
      - eval_time: 7m
        alertname: QuartetNoPrimaryLessor
        exp_alerts:
          - exp_labels: {severity: page}
            exp_annotations:
              summary: No lessor that Prometheus reaches is the primary; without one, keep-alives block and no lease expires
              action: Run `quartet status` with all endpoints, because a lessor needs its store and a quorum. Start a leased process; if one runs, check its log, and that the gateways and the other lessors reach it at the member's lease address.
  - name: a certificate has 28 days and 3 hours left, and is renewed after 5 hours
    interval: 5m
    input_series:
      - {series: 'quartet_certificate_expiry_timestamp_seconds{instance="a", source="s.crt"}', values: '2430000x60 99999999x12'}
    alert_rule_test:
      - {eval_time: 2h, alertname: QuartetCertificateExpires}
      - eval_time: 5h
        alertname: QuartetCertificateExpires
        exp_alerts:
          - exp_labels: {severity: ticket, instance: a, source: s.crt}
            exp_annotations:
              summary: A certificate of s.crt at a has expired, or expires within 28 days
              action: Replace the certificate, because new connections fail after its end; only NATS then needs a restart.
      - {eval_time: 6h, alertname: QuartetCertificateExpires}
  - name: a healthy cluster hides no fault of another, whichever label tells them apart
    interval: 1m
    input_series:
      - {series: 'up{job="member", instance="a", cluster="well"}', values: '1x130'}
      - {series: 'up{job="member", instance="learner", cluster="well"}', values: '0x130'}
      - {series: 'up{job="gatewayd", instance="g", cluster="well"}', values: '1x130'}
      - {series: 'quartet_gatewayd_quorum_healthy{instance="g", cluster="well"}', values: '1x130'}
      - {series: 'up{job="gatewayd", instance="g"}', values: '1x130'}
      - {series: 'up{job="backup", instance="b", cluster="well"}', values: '1x130'}
      - {series: 'quartet_consensusd_is_leader{cluster="well"}', values: '1x130'}
      - {series: 'quartet_leased_is_primary{cluster="well"}', values: '1x130'}
      - {series: 'quartet_consensusd_commit_index{cluster="well"}', values: '900000x130'}
      - {series: 'up{job="member", instance="a", cluster="gone"}', values: '1 1 stale'}
      - {series: 'up{job="backup", instance="b", cluster="gone"}', values: '1 1 stale'}
      - {series: 'up{job="member", instance="a", quartet="dead"}', values: '1 0x130'}
      - {series: 'up{job="gatewayd", instance="g", quartet="dead"}', values: '1 0x130'}
      - {series: 'quartet_consensusd_is_leader', values: '0x130'}
      - {series: 'quartet_leased_is_primary', values: '0x130'}
      - {series: 'quartet_consensusd_commit_index', values: '7x130'}
      - {series: 'quartet_stored_applied_index', values: '7x130'}
    promql_expr_test:
      - expr: group by (alertname, cluster, quartet) (ALERTS{alertstate="firing", alertname!="QuartetDaemonDown"})
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="QuartetQuorumLost", cluster="gone"}', value: 1}
          - {labels: '{alertname="QuartetBackupDown", cluster="gone"}', value: 1}
          - {labels: '{alertname="QuartetQuorumLost", quartet="dead"}', value: 1}
          - {labels: '{alertname="QuartetNoGateway", quartet="dead"}', value: 1}
          - {labels: '{alertname="QuartetGatewayWithoutQuorum"}', value: 1}
          - {labels: '{alertname="QuartetNoLeader"}', value: 1}
          - {labels: '{alertname="QuartetNoPrimaryLessor"}', value: 1}
      - expr: count(ALERTS{severity="page", quartet="dead"})
        eval_time: 2h
        exp_samples: [{value: 2}]
  - name: findings page although their cause changes, and name the cause of their own cluster
    interval: 30s
    input_series:
      - {series: 'quartet_gatewayd_findings{instance="g", severity="page", kind="leader", subject="leader"}', values: '1 stale 1 stale'}
      - {series: 'quartet_gatewayd_findings{instance="g", severity="page", kind="quorum", subject="quorum"}', values: '_ 1 stale 1 stale'}
      - {series: 'quartet_gatewayd_findings{instance="g", severity="page", kind="alarm", subject="alarm", cluster="b"}', values: '1x4 stale'}
      - {series: 'quartet_gatewayd_findings{severity="ticket", kind="log", subject="Raft log of m1"}', values: '1x20'}
      - {series: 'quartet_gatewayd_findings{severity="warning", kind="configuration", subject="configuration of m1"}', values: '1x20'}
    alert_rule_test:
      - eval_time: 100s
        alertname: QuartetRequestsFail
        exp_alerts:
          - exp_labels: {severity: page}
            exp_annotations: {summary: A gateway reports a failure; quorum at g, action: "Run `quartet status` with the endpoints of all members and gateways. That gateway may only be cut off from a cluster that serves."}
          - exp_labels: {severity: page, cluster: b}
            exp_annotations: {summary: A gateway reports a failure; alarm at g, action: "Run `quartet status` with the endpoints of all members and gateways. That gateway may only be cut off from a cluster that serves."}
      - eval_time: 6m
        alertname: QuartetDegraded
        exp_alerts:
          - exp_labels: {severity: ticket, subject: Raft log of m1}
            exp_annotations: {summary: "The cluster needs attention: Raft log of m1", action: "Run `quartet status` with all endpoints for the cause and the remedy."}
  - name: a finding of any kind pages if it has that severity
    interval: 30s
    input_series:
      - {series: 'quartet_gatewayd_findings{instance="g", severity="page", kind="history", subject="history"}', values: '1x4'}
    promql_expr_test:
      - expr: group by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 90s
        exp_samples: [{labels: '{alertname="QuartetRequestsFail", severity="page"}', value: 1}]
  - name: the last added gateway of compact members is removed, or is dead
    interval: 1m
    input_series:
      - {series: 'up{job="member", instance="a", cluster="removed"}', values: '1x20'}
      - {series: 'up{job="gatewayd", instance="g", cluster="removed"}', values: '1 0 0 stale'}
      - {series: 'up{job="etcd", instance="a", cluster="removed from etcd"}', values: '1x20'}
      - {series: 'up{job="etcd", daemon="gatewayd", instance="g", cluster="removed from etcd"}', values: '1 stale'}
      - {series: 'up{job="member", instance="a", cluster="dead"}', values: '1x20'}
      - {series: 'up{job="gatewayd", instance="g", cluster="dead"}', values: '1 0x20'}
      - {series: 'up{job="consensusd", instance="a", cluster="split"}', values: '1x20'}
      - {series: 'up{job="gatewayd", instance="g", cluster="split"}', values: '1 stale'}
    promql_expr_test:
      - expr: group by (alertname, cluster) (ALERTS{severity="page"})
        eval_time: 4m
        exp_samples:
          - {labels: '{alertname="QuartetNoGateway", cluster="dead"}', value: 1}
          - {labels: '{alertname="QuartetNoGateway", cluster="split"}', value: 1}
  - name: outages page in a job for etcd's dashboard, and a total one in any job
    interval: 1m
    input_series:
      - {series: 'up{job="etcd", instance="a", cluster="total"}', values: '1 0x130'}
      - {series: 'up{job="etcd", instance="b", cluster="total"}', values: '1 0x130'}
      - {series: 'up{job="kube-etcd", instance="a", cluster="gone"}', values: '1 stale'}
      - {series: 'up{job="etcd", daemon="consensusd", instance="a", cluster="no log"}', values: '1 0x130'}
      - {series: 'up{job="etcd", daemon="stored", instance="b", cluster="no log"}', values: '1x130'}
      - {series: 'up{job="etcd", daemon="stored", instance="c", cluster="no log"}', values: '1x130'}
      - {series: 'up{job="etcd", daemon="consensusd", instance="a", cluster="only log"}', values: '1x130'}
      - {series: 'up{job="etcd", daemon="gatewayd", instance="b", cluster="only log"}', values: '1 0x130'}
      - {series: 'up{job="etcd", daemon="leased", instance="c", cluster="only log"}', values: '1 0x130'}
      - {series: 'up{job="etcd", daemon="gatewayd", instance="g", cluster="unconnected"}', values: '1x130'}
      - {series: 'up{job="etcd", instance="a", cluster="well"}', values: '1x130'}
      - {series: 'up{job="etcd", instance="b", cluster="well"}', values: '1x130'}
      - {series: 'up{job="etcd", instance="c", cluster="well"}', values: '0x130'}
      - {series: 'up{job="database", instance="a", cluster="other job"}', values: '1 0x130'}
      - {series: 'quartet_consensusd_is_leader{job="database", instance="a", cluster="other job"}', values: '1 stale'}
    promql_expr_test:
      - expr: group by (alertname, cluster) (ALERTS{severity="page", alertstate="firing"})
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="QuartetQuorumLost", cluster="total"}', value: 1}
          - {labels: '{alertname="QuartetQuorumLost", cluster="gone"}', value: 1}
          - {labels: '{alertname="QuartetQuorumLost", cluster="no log"}', value: 1}
          - {labels: '{alertname="QuartetNoGateway", cluster="only log"}', value: 1}
          - {labels: '{alertname="QuartetNoPrimaryLessor", cluster="only log"}', value: 1}
          - {labels: '{alertname="QuartetGatewayWithoutQuorum", cluster="unconnected"}', value: 1}
          - {labels: '{alertname="QuartetQuorumLost", cluster="other job"}', value: 1}
      - expr: group by (alertname, cluster) (ALERTS{alertstate="firing", cluster=~"total|well"})
        eval_time: 2h
        exp_samples:
          - {labels: '{alertname="QuartetQuorumLost", cluster="total"}', value: 1}
          - {labels: '{alertname="QuartetDaemonDown", cluster="total"}', value: 1}
          - {labels: '{alertname="QuartetDaemonDown", cluster="well"}', value: 1}
  - name: four leader changes raise no ticket, and five do
    interval: 1m
    input_series:
      - {series: 'quartet_consensusd_leader_changes_total{instance="four"}', values: '1x20 2 3 4 5x10'}
      - {series: 'quartet_consensusd_leader_changes_total{instance="five"}', values: '1x20 2 3 4 5 6x10'}
    promql_expr_test:
      - expr: group by (instance) (ALERTS{alertname="QuartetLeaderChanges"})
        eval_time: 28m30s
        exp_samples: [{labels: '{instance="five"}', value: 1}]
  - name: only two leaders whose endpoints keep serving are two quorums
    interval: 10s
    input_series:
      - {series: 'etcd_server_id{cluster="split", instance="a", server_id="1"}', values: '1x20'}
      - {series: 'etcd_server_id{cluster="split", instance="b", server_id="2"}', values: '1x20'}
      - {series: 'etcd_server_id{cluster="two gateways", instance="a", server_id="1"}', values: '1x20'}
      - {series: 'etcd_server_id{cluster="two gateways", instance="b", server_id="1"}', values: '1x20'}
      - {series: 'etcd_server_id{cluster="cut off", instance="a", server_id="1"}', values: '1x20'}
      - {series: 'etcd_server_id{cluster="cut off", instance="b", server_id="2"}', values: '1x20'}
      - {series: 'etcd_server_is_leader{cluster="split", instance="a"}', values: '1x20'}
      - {series: 'quartet_gatewayd_quorum_healthy{cluster="split", instance="a"}', values: '1x20'}
      - {series: 'etcd_server_is_leader{cluster="split", instance="b"}', values: '1x20'}
      - {series: 'quartet_gatewayd_quorum_healthy{cluster="split", instance="b"}', values: '1x20'}
      - {series: 'etcd_server_is_leader{cluster="two gateways", instance="a"}', values: '1x20'}
      - {series: 'quartet_gatewayd_quorum_healthy{cluster="two gateways", instance="a"}', values: '1x20'}
      - {series: 'etcd_server_is_leader{cluster="two gateways", instance="b"}', values: '1x20'}
      - {series: 'quartet_gatewayd_quorum_healthy{cluster="two gateways", instance="b"}', values: '1x20'}
      - {series: 'etcd_server_is_leader{cluster="cut off", instance="a"}', values: '1x20'}
      - {series: 'quartet_gatewayd_quorum_healthy{cluster="cut off", instance="a"}', values: '1x20'}
      - {series: 'etcd_server_is_leader{cluster="cut off", instance="b"}', values: '1x20'}
      - {series: 'quartet_gatewayd_quorum_healthy{cluster="cut off", instance="b"}', values: '0x20'}
    promql_expr_test:
      - expr: group by (cluster) (ALERTS{alertname="QuartetTwoQuorums", alertstate="firing"})
        eval_time: 2m
        exp_samples: [{labels: '{cluster="split"}', value: 1}]
