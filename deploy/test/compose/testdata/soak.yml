# The soak lowers the limits of caches, of the Raft log and of the backup, so that all reach them during its warm-up.
services:
  gatewayd: {environment: {QUARTET_GATEWAYD_MEMORY_BUDGET: 64MiB}}
  stored-1: &stored {environment: {QUARTET_STORED_MEMORY_BUDGET: 96MiB}}
  stored-2: *stored
  stored-3: *stored
  consensusd-1: &consensusd {environment: {QUARTET_CONSENSUSD_SEGMENT_BYTES: 4MiB}}
  consensusd-2: *consensusd
  consensusd-3: *consensusd
  backup:
    command: [backup, run, "--endpoints=gatewayd:2379", --to=/data/backups, --temp-dir=/data, "--metrics-listen=0.0.0.0:2490", --retention=3m]
