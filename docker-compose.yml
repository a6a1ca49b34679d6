# A cluster of three members. Each member runs as three daemons. NATS carries the change feed, and clients
# connect to the gateways.
#
#   docker compose up --build --detach          (if no base image can be pulled, run deploy/docker/build.sh first)
#   etcdctl --endpoints=$(docker compose port gatewayd 2379) put /hello world
#   docker compose up --detach --scale gatewayd=3     (more gateways, on the following ports)
#
# deploy/docs/getting-started.md describes the variables, the console, and the profiles compact, single, backup and observability.

x-daemon: &daemon
  image: ${QUARTET_IMAGE:-quartet:latest}
  restart: unless-stopped
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  mem_limit: 2g

x-health: &health
  interval: 2s
  timeout: 5s
  retries: 30

# A store that swaps its engine is not healthy yet. The first successful check ends the start period.
x-store-health: &store-health
  <<: *health
  start_period: 1h

x-member: &member
  <<: *daemon
  profiles: [compact]
  networks: [members]
  healthcheck: {<<: *store-health, test: [CMD, /quartet, health, "http://127.0.0.1:2379/readyz"]}

x-initial-cluster: &initial-cluster --initial-cluster=m1=http://member-1:2380,m2=http://member-2:2380,m3=http://member-3:2380

services:
  # Issues a certificate for each daemon's role. Use it only for development: the volume contains the CA's private key.
  certs:
    image: ${QUARTET_IMAGE:-quartet:latest}
    build: &build {context: ., dockerfile: deploy/docker/Dockerfile, args: {GO_IMAGE: "${QUARTET_GO_IMAGE:-golang:1.26}"}}
    command: [certs, --dir=/certs, "--hosts=127.0.0.1,localhost,nats,consensusd-1,consensusd-2,consensusd-3,stored-1,stored-2,stored-3,leased-1,leased-2,leased-3"]
    volumes: ["certs:/certs"]
    read_only: true
    network_mode: none

  nats:
    <<: *daemon
    command: [nats, "--listen=0.0.0.0:4222", --tls-cert=/certs/nats.crt, --tls-key=/certs/nats.key, --tls-ca=/certs/ca.crt]
    volumes: ["certs:/certs:ro"]
    networks: [bus]
    depends_on: {certs: {condition: service_completed_successfully}}
    healthcheck: {<<: *health, test: [CMD, /quartet, health, "nats://127.0.0.1:4222", --tls-cert=/certs/nats.crt, --tls-key=/certs/nats.key, --tls-ca=/certs/ca.crt]}

  consensusd-1:
    <<: *daemon
    command: [consensusd, --self-heal, --name=m1, --data-dir=/data, "--listen=0.0.0.0:2480", "--metrics-listen=0.0.0.0:2490", "--log-level=${QUARTET_LOG_LEVEL:-info}",
      "--member=name=m1,peer=https://consensusd-1:2480,store=stored-1:2481,lease=leased-1:2482", "--member=name=m2,peer=https://consensusd-2:2480,store=stored-2:2481,lease=leased-2:2482", "--member=name=m3,peer=https://consensusd-3:2480,store=stored-3:2481,lease=leased-3:2482",
      --tls-cert=/certs/consensusd.crt, --tls-key=/certs/consensusd.key, --tls-ca=/certs/ca.crt]
    volumes: ["consensus-1:/data", "certs:/certs:ro"]
    networks: [daemons]
    depends_on: {certs: {condition: service_completed_successfully}}
    healthcheck: {<<: *health, test: [CMD, /quartet, health, "127.0.0.1:2480", --tls-cert=/certs/consensusd.crt, --tls-key=/certs/consensusd.key, --tls-ca=/certs/ca.crt]}

  stored-1:
    <<: *daemon
    command: [stored, --name=stored-1, --data-dir=/data, "--listen=0.0.0.0:2481", "--metrics-listen=0.0.0.0:2490", "--log-level=${QUARTET_LOG_LEVEL:-info}",
      "--engine=${QUARTET_ENGINE_1:-}", "--member-consensus=consensusd-1:2480,consensusd-2:2480,consensusd-3:2480", "--nats=nats://nats:4222",
      --tls-cert=/certs/stored.crt, --tls-key=/certs/stored.key, --tls-ca=/certs/ca.crt]
    volumes: ["store-1:/data", "certs:/certs:ro"]
    networks: [daemons, bus]
    depends_on: {certs: {condition: service_completed_successfully}, nats: {condition: service_healthy}}
    healthcheck: {<<: *store-health, test: [CMD, /quartet, health, "127.0.0.1:2481", --tls-cert=/certs/stored.crt, --tls-key=/certs/stored.key, --tls-ca=/certs/ca.crt]}

  leased-1:
    <<: *daemon
    command: [leased, "--listen=0.0.0.0:2482", "--metrics-listen=0.0.0.0:2490", "--log-level=${QUARTET_LOG_LEVEL:-info}",
      "--consensus=consensusd-1:2480", "--store=stored-1:2481", "--seed=consensusd-1:2480,consensusd-2:2480,consensusd-3:2480",
      --tls-cert=/certs/leased.crt, --tls-key=/certs/leased.key, --tls-ca=/certs/ca.crt]
    volumes: ["certs:/certs:ro"]
    networks: [daemons]
    depends_on: {certs: {condition: service_completed_successfully}}
    healthcheck: {<<: *health, test: [CMD, /quartet, health, "127.0.0.1:2482", --tls-cert=/certs/leased.crt, --tls-key=/certs/leased.key, --tls-ca=/certs/ca.crt]}

  consensusd-2:
    <<: *daemon
    command: [consensusd, --self-heal, --name=m2, --data-dir=/data, "--listen=0.0.0.0:2480", "--metrics-listen=0.0.0.0:2490", "--log-level=${QUARTET_LOG_LEVEL:-info}",
      "--member=name=m1,peer=https://consensusd-1:2480,store=stored-1:2481,lease=leased-1:2482", "--member=name=m2,peer=https://consensusd-2:2480,store=stored-2:2481,lease=leased-2:2482", "--member=name=m3,peer=https://consensusd-3:2480,store=stored-3:2481,lease=leased-3:2482",
      --tls-cert=/certs/consensusd.crt, --tls-key=/certs/consensusd.key, --tls-ca=/certs/ca.crt]
    volumes: ["consensus-2:/data", "certs:/certs:ro"]
    networks: [daemons]
    depends_on: {certs: {condition: service_completed_successfully}}
    healthcheck: {<<: *health, test: [CMD, /quartet, health, "127.0.0.1:2480", --tls-cert=/certs/consensusd.crt, --tls-key=/certs/consensusd.key, --tls-ca=/certs/ca.crt]}

  stored-2:
    <<: *daemon
    command: [stored, --name=stored-2, --data-dir=/data, "--listen=0.0.0.0:2481", "--metrics-listen=0.0.0.0:2490", "--log-level=${QUARTET_LOG_LEVEL:-info}",
      "--engine=${QUARTET_ENGINE_2:-}", "--member-consensus=consensusd-2:2480,consensusd-1:2480,consensusd-3:2480", "--nats=nats://nats:4222",
      --tls-cert=/certs/stored.crt, --tls-key=/certs/stored.key, --tls-ca=/certs/ca.crt]
    volumes: ["store-2:/data", "certs:/certs:ro"]
    networks: [daemons, bus]
    depends_on: {certs: {condition: service_completed_successfully}, nats: {condition: service_healthy}}
    healthcheck: {<<: *store-health, test: [CMD, /quartet, health, "127.0.0.1:2481", --tls-cert=/certs/stored.crt, --tls-key=/certs/stored.key, --tls-ca=/certs/ca.crt]}

  leased-2:
    <<: *daemon
    command: [leased, "--listen=0.0.0.0:2482", "--metrics-listen=0.0.0.0:2490", "--log-level=${QUARTET_LOG_LEVEL:-info}",
      "--consensus=consensusd-2:2480", "--store=stored-2:2481", "--seed=consensusd-2:2480,consensusd-1:2480,consensusd-3:2480",
      --tls-cert=/certs/leased.crt, --tls-key=/certs/leased.key, --tls-ca=/certs/ca.crt]
    volumes: ["certs:/certs:ro"]
    networks: [daemons]
    depends_on: {certs: {condition: service_completed_successfully}}
    healthcheck: {<<: *health, test: [CMD, /quartet, health, "127.0.0.1:2482", --tls-cert=/certs/leased.crt, --tls-key=/certs/leased.key, --tls-ca=/certs/ca.crt]}

  consensusd-3:
    <<: *daemon
    command: [consensusd, --self-heal, --name=m3, --data-dir=/data, "--listen=0.0.0.0:2480", "--metrics-listen=0.0.0.0:2490", "--log-level=${QUARTET_LOG_LEVEL:-info}",
      "--member=name=m1,peer=https://consensusd-1:2480,store=stored-1:2481,lease=leased-1:2482", "--member=name=m2,peer=https://consensusd-2:2480,store=stored-2:2481,lease=leased-2:2482", "--member=name=m3,peer=https://consensusd-3:2480,store=stored-3:2481,lease=leased-3:2482",
      --tls-cert=/certs/consensusd.crt, --tls-key=/certs/consensusd.key, --tls-ca=/certs/ca.crt]
    volumes: ["consensus-3:/data", "certs:/certs:ro"]
    networks: [daemons]
    depends_on: {certs: {condition: service_completed_successfully}}
    healthcheck: {<<: *health, test: [CMD, /quartet, health, "127.0.0.1:2480", --tls-cert=/certs/consensusd.crt, --tls-key=/certs/consensusd.key, --tls-ca=/certs/ca.crt]}

  stored-3:
    <<: *daemon
    command: [stored, --name=stored-3, --data-dir=/data, "--listen=0.0.0.0:2481", "--metrics-listen=0.0.0.0:2490", "--log-level=${QUARTET_LOG_LEVEL:-info}",
      "--engine=${QUARTET_ENGINE_3:-}", "--member-consensus=consensusd-3:2480,consensusd-1:2480,consensusd-2:2480", "--nats=nats://nats:4222",
      --tls-cert=/certs/stored.crt, --tls-key=/certs/stored.key, --tls-ca=/certs/ca.crt]
    volumes: ["store-3:/data", "certs:/certs:ro"]
    networks: [daemons, bus]
    depends_on: {certs: {condition: service_completed_successfully}, nats: {condition: service_healthy}}
    healthcheck: {<<: *store-health, test: [CMD, /quartet, health, "127.0.0.1:2481", --tls-cert=/certs/stored.crt, --tls-key=/certs/stored.key, --tls-ca=/certs/ca.crt]}

  leased-3:
    <<: *daemon
    command: [leased, "--listen=0.0.0.0:2482", "--metrics-listen=0.0.0.0:2490", "--log-level=${QUARTET_LOG_LEVEL:-info}",
      "--consensus=consensusd-3:2480", "--store=stored-3:2481", "--seed=consensusd-3:2480,consensusd-1:2480,consensusd-2:2480",
      --tls-cert=/certs/leased.crt, --tls-key=/certs/leased.key, --tls-ca=/certs/ca.crt]
    volumes: ["certs:/certs:ro"]
    networks: [daemons]
    depends_on: {certs: {condition: service_completed_successfully}}
    healthcheck: {<<: *health, test: [CMD, /quartet, health, "127.0.0.1:2482", --tls-cert=/certs/leased.crt, --tls-key=/certs/leased.key, --tls-ca=/certs/ca.crt]}

  gatewayd:
    <<: *daemon
    command: [gatewayd, "--client-listen=0.0.0.0:2379", "--console-listen=0.0.0.0:2378", "--log-level=${QUARTET_LOG_LEVEL:-info}",
      "--consensus=consensusd-1:2480,consensusd-2:2480,consensusd-3:2480", "--nats=nats://nats:4222", --unsent-bytes=512MiB,
      --max-connection-age=2m, --tls-cert=/certs/gatewayd.crt, --tls-key=/certs/gatewayd.key, --tls-ca=/certs/ca.crt]
    ports: ["127.0.0.1:${QUARTET_PORTS:-2379-2388}:2379", "127.0.0.1::2378"]
    volumes: ["certs:/certs:ro"]
    networks: [daemons, bus, clients]
    depends_on:
      stored-1: {condition: service_healthy}
      stored-2: {condition: service_healthy}
      stored-3: {condition: service_healthy}
    healthcheck: {<<: *health, test: [CMD, /quartet, health, "127.0.0.1:2379"]}

  # Three members with one container each, without TLS. They are a cluster of their own.
  member-1:
    <<: *member
    build: *build
    command: [member, --self-heal, --name=m1, --data-dir=/data, "--engine=${QUARTET_ENGINE_1:-}", "--log-level=${QUARTET_LOG_LEVEL:-info}",
      "--listen-client-urls=http://0.0.0.0:2379", "--advertise-client-urls=http://127.0.0.1:${QUARTET_COMPACT_PORT_1:-2391}", "--console-listen=0.0.0.0:2378",
      "--listen-peer-urls=http://0.0.0.0:2380", "--initial-advertise-peer-urls=http://member-1:2380", *initial-cluster]
    ports: ["127.0.0.1:${QUARTET_COMPACT_PORT_1:-2391}:2379", "127.0.0.1::2378"]
    volumes: ["member-1:/data"]

  member-2:
    <<: *member
    command: [member, --self-heal, --name=m2, --data-dir=/data, "--engine=${QUARTET_ENGINE_2:-}", "--log-level=${QUARTET_LOG_LEVEL:-info}",
      "--listen-client-urls=http://0.0.0.0:2379", "--advertise-client-urls=http://127.0.0.1:${QUARTET_COMPACT_PORT_2:-2392}", "--console-listen=0.0.0.0:2378",
      "--listen-peer-urls=http://0.0.0.0:2380", "--initial-advertise-peer-urls=http://member-2:2380", *initial-cluster]
    ports: ["127.0.0.1:${QUARTET_COMPACT_PORT_2:-2392}:2379", "127.0.0.1::2378"]
    volumes: ["member-2:/data"]

  member-3:
    <<: *member
    command: [member, --self-heal, --name=m3, --data-dir=/data, "--engine=${QUARTET_ENGINE_3:-}", "--log-level=${QUARTET_LOG_LEVEL:-info}",
      "--listen-client-urls=http://0.0.0.0:2379", "--advertise-client-urls=http://127.0.0.1:${QUARTET_COMPACT_PORT_3:-2393}", "--console-listen=0.0.0.0:2378",
      "--listen-peer-urls=http://0.0.0.0:2380", "--initial-advertise-peer-urls=http://member-3:2380", *initial-cluster]
    ports: ["127.0.0.1:${QUARTET_COMPACT_PORT_3:-2393}:2379", "127.0.0.1::2378"]
    volumes: ["member-3:/data"]

  single:
    <<: *daemon
    profiles: [single]
    build: *build
    command: [member, --data-dir=/data, "--listen-client-urls=http://0.0.0.0:2379", "--advertise-client-urls=http://127.0.0.1:${QUARTET_SINGLE_PORT:-2389}",
      "--console-listen=0.0.0.0:2378", "--engine=${QUARTET_ENGINE_1:-}", "--log-level=${QUARTET_LOG_LEVEL:-info}"]
    ports: ["127.0.0.1:${QUARTET_SINGLE_PORT:-2389}:2379", "127.0.0.1::2378"]
    volumes: ["single:/data"]
    networks: [clients]
    healthcheck: {<<: *health, test: [CMD, /quartet, health, "127.0.0.1:2379"]}

  # Backs up the cluster continuously to the volume "backups". deploy/docs/backup.md explains the commands.
  backup:
    <<: *daemon
    profiles: [backup]
    command: [backup, run, "--endpoints=gatewayd:2379", --to=/data/backups, --temp-dir=/data, "--metrics-listen=0.0.0.0:2490"]
    volumes: ["backups:/data"]
    networks: [clients]
    depends_on: {gatewayd: {condition: service_healthy}}

  prometheus:
    image: prom/prometheus:latest
    profiles: [observability]
    volumes: ["./deploy/monitoring/prometheus:/etc/prometheus:ro"]
    ports: ["127.0.0.1:9090:9090"]
    networks: [daemons, clients]

  grafana:
    image: grafana/grafana:latest
    profiles: [observability]
    volumes:
      - ./deploy/monitoring/grafana/datasource.yml:/etc/grafana/provisioning/datasources/quartet.yml:ro
      - ./deploy/monitoring/grafana/dashboards.yml:/etc/grafana/provisioning/dashboards/quartet.yml:ro
      - ./deploy/monitoring/grafana:/var/lib/grafana/dashboards:ro
    ports: ["127.0.0.1:3000:3000"]
    networks: [clients]

networks:
  daemons: {internal: true}
  bus: {internal: true}
  clients: {}
  members: {}

volumes: {certs: , consensus-1: , consensus-2: , consensus-3: , store-1: , store-2: , store-3: , member-1: , member-2: , member-3: , single: , backups: }
