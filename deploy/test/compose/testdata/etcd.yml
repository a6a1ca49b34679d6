# The ways in which Compose files use etcd's image.
services:
  variables:
    image: ${QUARTET_IMAGE}
    environment:
      ETCD_LISTEN_CLIENT_URLS: http://0.0.0.0:2379
      ETCD_ADVERTISE_CLIENT_URLS: http://variables:2379
  flags:
    image: ${QUARTET_IMAGE}
    command: /usr/local/bin/etcd --data-dir /etcd
    volumes: ["${DATA}:/etcd"]
    healthcheck: {test: [CMD, etcdctl, endpoint, health], interval: 1s, retries: 60}
  gateway:
    image: ${QUARTET_IMAGE}
    command: etcd gateway start --listen-addr=0.0.0.0:23790 --endpoints=http://variables:2379
    ports: ["127.0.0.1:${QUARTET_PORTS}:23790"]
  seed:
    image: ${QUARTET_IMAGE}
    command: etcdctl --endpoints=gateway:23790 put seeded yes
    restart: on-failure
