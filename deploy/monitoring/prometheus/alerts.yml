# Alerts with the severity "page" need immediate attention; those with "ticket" or "warning" can wait for working hours.
# The annotation "action" of each alert gives the remedy. An alert for the condition of a finding has the severity and the
# remedy of that finding in services/lib/diagnosis/catalogue.go, unless the catalogue declares it as an escalation.
# Jobs are named after the daemons, as in prometheus.yml. Name the job "member" if its targets are
# `quartet member` processes or the gateways of `quartet up`. In a job whose name contains "etcd", a target is such a
# member, unless its label "daemon" names a separate daemon.
# An action begins with a step that destroys nothing. One gateway, one member and Prometheus itself may all be cut off from a
# cluster that serves, so no alert claims more than they see.
# If one Prometheus scrapes several clusters, give the targets of each a label "cluster". The chart sets the label "quartet".
groups:
  - name: quartet
    rules:
      - alert: QuartetRequestsFail
        # The cause is no label, because a changing cause must not restart the delay.
        expr: group by (cluster, quartet) (quartet_gatewayd_findings{severity="page"})
        for: 1m
        labels: {severity: page}
        annotations:
          summary: 'A gateway reports a failure{{ range printf "topk by (subject) (1, quartet_gatewayd_findings{severity=`page`, cluster=%q, quartet=%q})" $labels.cluster $labels.quartet | query }}; {{ .Labels.subject }} at {{ .Labels.instance }}{{ end }}'
          action: Run `quartet status` with the endpoints of all members and gateways. That gateway may only be cut off from a cluster that serves.
      - alert: QuartetDegraded
        # The excluded kinds have their own alerts.
        expr: group by (cluster, quartet, subject) (quartet_gatewayd_findings{severity="ticket", kind!~"certificate|joining|memory|outage|quota"})
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "The cluster needs attention: {{ $labels.subject }}"
          action: Run `quartet status` with all endpoints for the cause and the remedy.
      - alert: QuartetNoLeader
        expr: sum by (cluster, quartet) (quartet_consensusd_is_leader) < 1
        for: 30s
        labels: {severity: page}
        annotations:
          summary: No member that Prometheus reaches is the leader
          action: Run `quartet status` with the endpoints of all members, because the others may still serve. Start the members that are down. Check the network between the members, and the disks of their Raft logs. `quartet member recover` loses writes and can split the cluster. Use it only after you have seen on the machines of a majority that their data is gone.
      - alert: QuartetQuorumLost
        # A leader proves a quorum even if learners are down. The second term finds a cluster whose members have all
        # disappeared from service discovery, and the third a total outage in a job with an unexpected name.
        expr: |
          sum by (cluster, quartet) (up{job=~"consensusd|member|.*etcd.*", daemon=~"|consensusd|member"})
              <= count by (cluster, quartet) (up{job=~"consensusd|member|.*etcd.*", daemon=~"|consensusd|member"}) / 2
            unless on (cluster, quartet) quartet_consensusd_is_leader == 1
          or 0 * group by (cluster, quartet) (max_over_time(up{job=~"consensusd|member|.*etcd.*", daemon=~"|consensusd|member"}[1h]))
            unless on (cluster, quartet) up{job=~"consensusd|member|.*etcd.*", daemon=~"|consensusd|member"}
          or 0 * group by (cluster, quartet) (max_over_time(quartet_consensusd_is_leader[1h]))
            unless on (cluster, quartet) quartet_consensusd_is_leader
        for: 30s
        labels: {severity: page}
        annotations:
          summary: "Prometheus reaches only {{ $value }} of the members, which is less than a quorum"
          action: Run `quartet status` with the endpoints of all members, because Prometheus may be cut off. Then start any stopped member with its data, and check the network.
      - alert: QuartetTwoQuorums
        # No gateway sees both sides. An endpoint counts if it serves linearizable reads and its member leads.
        expr: |
          count by (cluster, quartet) (group by (cluster, quartet, server_id) (
            etcd_server_id and on (cluster, quartet, instance) etcd_server_is_leader == 1
              and on (cluster, quartet, instance) quartet_gatewayd_quorum_healthy == 1
          )) > 1
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "{{ $value }} members each lead a quorum of their own"
          action: Run `quartet status` with the endpoints of all members. If they are separate clusters, give their targets the label "cluster". Otherwise keep all data directories, because each side may have writes that the other lacks; send all clients to one side, and follow "Two histories" in docs/troubleshooting.md.
      - alert: QuartetDaemonDown
        expr: up{job=~"consensusd|stored|leased|gatewayd|member|.*etcd.*", daemon!="backup"} == 0
        for: 2m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.job }} {{ $labels.instance }} is down"
          action: Start what has stopped, with its data directory; if it exits again, its log gives the cause; if it runs, check its disks and the network. Run `quartet member replace` only if you have seen that the disk of a member is lost, and `quartet status` with all endpoints shows a healthy quorum without it.
      - alert: QuartetOutage
        # Gateways report what `up` cannot: NATS is no target, and a dead gateway drops out of service discovery.
        expr: group by (cluster, quartet, process, name) (quartet_gatewayd_outage{process!="leased"})
        for: 2m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.process }} {{ $labels.name }} is down or cut off"
          action: Restart the gateway, or check its network; a gateway that is permanently gone is forgotten after 10 minutes. If NATS is named, restart NATS, or check its permissions, the network and each --nats; until then, the gateways read the change feed from the stores.
      - alert: QuartetWeakerGuard
        # The delay lets a rolling change of a flag or a file finish.
        expr: group by (cluster, quartet, name, flag) (quartet_gatewayd_weaker_guard)
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Gateway {{ $labels.name }} has a weaker {{ $labels.flag }} than other endpoints"
          action: Use the stricter setting, unless the difference is intended. In that case, silence the alert. quartet status has the details.
      - alert: QuartetNoGateway
        # A gateway that has left service discovery may have been removed on purpose, if compact members serve the clients.
        expr: |
          (
            up{job="gatewayd"} == 0 or up{daemon="gatewayd"} == 0
              or (max_over_time(up{job="gatewayd"}[1h]) or max_over_time(up{daemon="gatewayd"}[1h]))
                unless on (cluster, quartet) up{job=~"member|.*etcd.*", daemon=~"|member"} == 1
          ) unless on (cluster, quartet) (up{job="gatewayd"} == 1 or up{daemon="gatewayd"} == 1)
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "gatewayd {{ $labels.instance }} is down, and no other separate gateway is up"
          action: Start a gateway. If it was removed on purpose, remove its target from Prometheus.
      - alert: QuartetGatewayNeedsStores
        expr: |
          rate(quartet_gatewayd_serializable_misses_total[5m]) / rate(quartet_gatewayd_serializable_reads_total[5m]) > 0.05
            and quartet_gatewayd_max_staleness_seconds > 0
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: "Gateway {{ $labels.instance }} needs a store for {{ $value | humanizePercentage }} of its serializable reads, which would fail in an outage despite --max-staleness"
          action: Raise --cache-bytes or the gateway's memory budget, and check that --cache-prefixes covers the keys that clients read.
      - alert: QuartetGatewayWithoutQuorum
        # A gateway that has not reached any member yet lacks the metric.
        expr: |
          quartet_gatewayd_quorum_healthy == 0
            or (up{job="gatewayd"} == 1 or up{daemon="gatewayd"} == 1) unless on (cluster, quartet, instance) quartet_gatewayd_quorum_healthy
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "Gateway {{ $labels.instance }} cannot serve linearizable reads"
          action: Run `quartet status` with the endpoints of all members and gateways, because the cluster may still serve. If it does, direct clients to another endpoint. Then start any stopped member with its data, and check the network.
      - alert: QuartetLeaderChanges
        # increase extrapolates, so four changes can count as slightly more than 4.
        expr: round(increase(quartet_consensusd_leader_changes_total[15m])) > 4
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} saw {{ $value | humanize }} leader changes in 15 minutes"
          action: Check the disks and the network with `quartet doctor`. If the members are in different regions, raise --election-timeout on every member.
      - alert: QuartetMemberNotVoting
        expr: sum by (cluster, quartet, reason) (quartet_consensusd_pending_voters{reason!~"ready|cooldown"}) > 0
        for: 30m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $value }} added members are not voters yet: {{ $labels.reason }}"
          action: Run `quartet status` to see what each member is waiting for. Start the member unless it runs, and let it catch up; remove it only if it was added by mistake.
      - alert: QuartetSlowLog
        expr: histogram_quantile(0.99, sum by (cluster, quartet, instance, member, le) (rate(quartet_consensusd_append_seconds_bucket[5m]))) > 0.1
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: "The p99 latency of Raft log appends on {{ $labels.instance }} is {{ $value | humanizeDuration }}"
          action: Measure the disk with `quartet doctor`, and look for other programs that use it. If it stays slow, give the Raft log a dedicated or faster disk. Every write waits for the log to be synced.
      - alert: QuartetStoreBehind
        expr: max by (cluster, quartet) (quartet_consensusd_commit_index) - on (cluster, quartet) group_right quartet_stored_applied_index > 10000
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "Store {{ $labels.instance }} is {{ $value | humanize }} entries behind the Raft log"
          action: Let the store catch up; if it stays behind, check the load, the disk and the network of the member.
      - alert: QuartetStoreFenced
        # Like the next alert, it describes one member. QuartetDataAtRisk pages if too few healthy stores remain.
        expr: quartet_stored_fenced == 1
        for: 30m
        labels: {severity: ticket}
        annotations:
          summary: "Store {{ $labels.instance }} is fenced and serves no requests, because its data is corrupt or differs from the majority"
          action: Run `quartet status` to see the repair. Keep the member running with its data directory, and check its disk; the store repairs itself, or says what it waits for.
      - alert: QuartetRepairBlocked
        expr: quartet_stored_repair_blocked == 1 or quartet_consensusd_repair_blocked == 1
        for: 2m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} cannot repair itself"
          action: Run `quartet status` with all endpoints, because the member may only be cut off from a cluster that serves. Keep the member's data directory; it continues by itself when the named cause is removed. If its store is fenced, keep the member running with its data directory, and check its disk; the store repairs itself, or says what it waits for.
      - alert: QuartetDataAtRisk
        # The cluster may still serve, but a fenced store copies the data only while a majority of the stores is healthy.
        expr: avg by (cluster, quartet) (quartet_stored_repair_blocked) >= 0.5
        for: 2m
        labels: {severity: page}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the stores that Prometheus reaches serve no requests and cannot repair themselves"
          action: Run `quartet status` with all endpoints to see what each store waits for. Keep all data directories, and stop no member. While the cluster serves, save a snapshot. Then follow "A store is fenced" in docs/troubleshooting.md.
      - alert: QuartetMemberRepaired
        expr: |
          time() - (quartet_stored_last_repair_timestamp_seconds > 0) < 3600
            or time() - (quartet_consensusd_last_repair_timestamp_seconds > 0) < 3600
            or quartet_stored_kept_stores > 0
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} has repaired itself"
          action: quartet status gives the cause. Check the disk and the memory of the machine. A kept store may have writes that the cluster lacks, so remove it only after you have saved a copy elsewhere.
      - alert: QuartetIndexRebuilt
        # A rebuild at the start can precede the first scrape, and then the counter never increases.
        expr: |
          increase(quartet_stored_index_rebuilds_total[1h]) > 0
            or quartet_stored_index_rebuilds_total > 0 unless quartet_stored_index_rebuilds_total offset 1h
        labels: {severity: ticket}
        annotations:
          summary: "Store {{ $labels.instance }} found its index corrupt and rebuilt it"
          action: No data was lost. The store's log gives the cause. Check the disk and the memory of the machine. If this recurs, move the member to other hardware with `quartet member replace`, after `quartet status` with all endpoints has shown that the others are healthy.
      - alert: QuartetScrubOverdue
        # Stores with --scrub-interval=0 have verified no bytes and are excluded.
        expr: time() - quartet_stored_scrub_timestamp_seconds > 24 * 3600 and quartet_stored_scrubbed_bytes_total > 0
        for: 24h
        labels: {severity: ticket}
        annotations:
          summary: "Store {{ $labels.instance }} has not finished a scrub for more than a day"
          action: Corruption of data that no client reads stays undetected. Check --scrub-interval and the read throughput of the disk.
      - alert: QuartetSpaceQuota
        expr: etcd_mvcc_db_total_size_in_use_in_bytes / (etcd_server_quota_backend_bytes > 0) > 0.9
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the space quota is in use; writes are rejected when the quota is reached"
          action: Raise --quota-backend-bytes; or, if `quartet usage` shows history that no client needs, save a snapshot and compact it.
      - alert: QuartetNoPrimaryLessor
        # The sum is absent if all lessors are down.
        expr: sum by (cluster, quartet) (quartet_leased_is_primary) < 1 or max by (cluster, quartet) (up{job="leased"} or up{daemon="leased"}) == 0
        for: 1m
        labels: {severity: page}
        annotations:
          summary: No lessor that Prometheus reaches is the primary; without one, keep-alives block and no lease expires
          action: Run `quartet status` with all endpoints, because a lessor needs its store and a quorum. Start a leased process; if one runs, check its log, and that the gateways and the other lessors reach it at the member's lease address.
      - alert: QuartetCertificateExpires
        expr: quartet_certificate_expiry_timestamp_seconds - time() < 28 * 24 * 3600
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: "A certificate of {{ $labels.source }} at {{ $labels.instance }} has expired, or expires within 28 days"
          action: Replace the certificate, because new connections fail after its end; only NATS then needs a restart.
      - alert: QuartetWritesLeftOpen
        expr: increase(quartet_session_lost_commands_total[15m]) > 0
        labels: {severity: ticket}
        annotations:
          summary: "{{ $value | humanize }} writes at {{ $labels.instance }} ended with an unknown outcome"
          action: Look for stores that restarted or fell behind at that time. Clients must read the keys to find out whether their writes were applied.
      - alert: QuartetShortOfMemory
        # The findings also cover gateways that are not scraped.
        expr: group by (cluster, quartet, subject) (max_over_time(quartet_gatewayd_findings{kind="memory"}[10m]))
        labels: {severity: ticket}
        annotations:
          summary: "Clients were refused or disconnected for lack of {{ $labels.subject }}"
          action: Raise the container's memory limit or --memory-budget, or add gateways; the gateway's log names the limit and the clients.
      - alert: QuartetGatewaysSaturated
        # A short dip of the load ends the finding for 20 seconds, which must not restart the delay.
        expr: group by (cluster, quartet) (max_over_time(quartet_gatewayd_findings{kind="gateways-saturated"}[1m]))
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: All separate gateways are at their CPU limit
          action: Add a gateway where cores are idle (with Compose, raise QUARTET_GATEWAYS), or give the gateways more CPU.
      - alert: QuartetFailedCalls
        expr: |
          sum by (cluster, quartet, instance, grpc_method) (rate(grpc_server_handled_total{grpc_code=~"Unknown|ResourceExhausted|Internal|Unavailable|DataLoss|DeadlineExceeded"}[5m]))
            / sum by (cluster, quartet, instance, grpc_method) (rate(grpc_server_handled_total[5m])) > 0.05
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $value | humanizePercentage }} of {{ $labels.grpc_method }} requests at {{ $labels.instance }} fail"
          action: Check the gateway's log for the cause.
      - alert: QuartetBackupBehind
        expr: quartet_backup_lag_seconds > 60
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "The backup {{ $labels.instance }} lacks the changes of the last {{ $value | humanizeDuration }}"
          action: Start the backup, or read its log. It may be unable to reach the cluster or the target, or the target may be too slow or full.
      - alert: QuartetBackupFailing
        # The lag stays low while only new bases or the pruning fail.
        expr: increase(quartet_backup_errors_total[30m]) > 0
        for: 2h
        labels: {severity: ticket}
        annotations:
          summary: "Operations of the backup {{ $labels.instance }} keep failing"
          action: Check the backup's log and the space in --temp-dir. Without new bases, the target grows and a restore takes longer.
      - alert: QuartetBackupGaps
        # increase extrapolates, so two new chains can count as slightly more than 2.
        expr: round(increase(quartet_backup_chains_started_total[6h])) >= 3
        labels: {severity: ticket}
        annotations:
          summary: "The backup {{ $labels.instance }} keeps starting new chains"
          action: The backup's log gives the reason. If it is a compaction, make the cluster keep its history for longer than a snapshot takes.
      - alert: QuartetBackupDown
        # The second term finds a backup that has disappeared from service discovery.
        expr: max by (cluster, quartet, job) (up{job="backup"}) == 0 or (group by (cluster, quartet, job) (max_over_time(up{job="backup"}[1d])) unless on (cluster, quartet, job) up)
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: No backup process is running
          action: Start the backup, or read its log, before the cluster compacts the revisions that the backup lacks.
