# What to wake somebody for (page) and what to look at by day (ticket). Every alert says what to do.
# Jobs are named after the daemons, as in prometheus.yml. Name the job "member" if its targets are
# `quartet member` processes or the gateways of `quartet up`.
groups:
  - name: quartet
    rules:
      - alert: QuartetNoLeader
        expr: sum(quartet_consensusd_is_leader) < 1
        for: 30s
        labels: {severity: page}
        annotations:
          summary: No member leads, so nothing can be written
          action: See which consensusd do not answer and start them. If most disks are lost for good, `quartet member recover` goes on with one member.
      - alert: QuartetQuorumLost
        expr: count(up{job=~"consensusd|member"} == 1) <= count(up{job=~"consensusd|member"}) / 2
        for: 30s
        labels: {severity: page}
        annotations:
          summary: "Only {{ $value }} consensusd answer, which is no majority"
          action: Start those that are down.
      - alert: QuartetDaemonDown
        expr: up{job=~"consensusd|stored|leased|gatewayd|member"} == 0
        for: 2m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.job }} {{ $labels.instance }} does not answer"
          action: Start it again, before another one of its kind fails. If its disk is lost, `quartet member replace`.
      - alert: QuartetGatewayWithoutQuorum
        expr: quartet_gatewayd_quorum_healthy == 0
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "Gateway {{ $labels.instance }} cannot read linearizably"
          action: If others can, look at the network between this one and the members; clients should use another gateway meanwhile.
      - alert: QuartetLeaderChanges
        expr: increase(quartet_consensusd_leader_changes_total[15m]) > 4
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} saw {{ $value | humanize }} changes of the leader in 15 minutes"
          action: Look for slow disks and a slow network with `quartet doctor`. Between regions, raise --election-timeout on every member.
      - alert: QuartetMemberNotVoting
        expr: sum by (reason) (quartet_consensusd_pending_voters{reason!~"ready|cooldown"}) > 0
        for: 30m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $value }} added members do not vote yet: {{ $labels.reason }}"
          action: "`quartet status` says more. If one was added by mistake, remove it; it costs nothing meanwhile."
      - alert: QuartetSlowLog
        expr: histogram_quantile(0.99, sum by (instance, member, le) (rate(quartet_consensusd_append_seconds_bucket[5m]))) > 0.1
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: "The log of {{ $labels.instance }} takes {{ $value | humanizeDuration }} to reach the disk"
          action: Give the log a disk of its own, or a faster one. Every write waits for it.
      - alert: QuartetStoreBehind
        expr: scalar(max(quartet_consensusd_commit_index)) - quartet_stored_applied_index > 10000
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "Store {{ $labels.instance }} is {{ $value | humanize }} entries behind the log"
          action: If it is being filled, wait. Else look at its disk, and at what reads from it.
      - alert: QuartetStoreFenced
        expr: quartet_stored_fenced == 1
        labels: {severity: page}
        annotations:
          summary: "Store {{ $labels.instance }} is damaged, or not what the others are, and serves nothing"
          action: Keep its data directory. If quartet status shows a healthy store on another member, run etcdctl alarm disarm to copy that store. Otherwise restore a snapshot into a new directory.
      - alert: QuartetIndexRebuilt
        # A rebuild at the start can precede the first scrape, and then the counter never increases.
        expr: |
          increase(quartet_stored_index_rebuilds_total[1h]) > 0
            or quartet_stored_index_rebuilds_total > 0 unless quartet_stored_index_rebuilds_total offset 1h
        labels: {severity: ticket}
        annotations:
          summary: "Store {{ $labels.instance }} found its index corrupt and rebuilt it"
          action: No data was lost. The store's log gives the cause. Check the disk and the memory of the machine, and replace the member if this recurs.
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
        labels: {severity: page}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the space quota is in use; at all of it writes are refused"
          action: Compact old revisions, delete keys, or raise the quota.
      - alert: QuartetNoPrimaryLessor
        expr: sum(quartet_leased_is_primary) < 1
        for: 1m
        labels: {severity: page}
        annotations:
          summary: Nobody keeps the time of leases, so keep-alives wait and nothing expires
          action: Start the leased that are down.
      - alert: QuartetWritesLeftOpen
        expr: increase(quartet_session_lost_commands_total[15m]) > 0
        labels: {severity: ticket}
        annotations:
          summary: "{{ $value | humanize }} writes of {{ $labels.instance }} ended without saying whether they were applied"
          action: Look for stores that restarted or fell behind at that time. Clients have to read what became of their writes.
      - alert: QuartetFailedCalls
        expr: |
          sum by (instance, grpc_method) (rate(grpc_server_handled_total{grpc_code=~"Unknown|ResourceExhausted|Internal|Unavailable|DataLoss|DeadlineExceeded"}[5m]))
            / sum by (instance, grpc_method) (rate(grpc_server_handled_total[5m])) > 0.05
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $value | humanizePercentage }} of {{ $labels.grpc_method }} at {{ $labels.instance }} fail"
          action: The gateway's log says why.
