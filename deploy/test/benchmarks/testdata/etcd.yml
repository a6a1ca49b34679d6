# The scorecard's target etcd37-docker: three members of etcd on one network, each with a volume and a published port.

x-member: &member
  image: ${ETCD_IMAGE}
  environment:
    ETCD_DATA_DIR: /data/etcd
    ETCD_LISTEN_CLIENT_URLS: http://0.0.0.0:2379
    ETCD_LISTEN_PEER_URLS: http://0.0.0.0:2380
    ETCD_INITIAL_CLUSTER: m1=http://m1:2380,m2=http://m2:2380,m3=http://m3:2380
    ETCD_QUOTA_BACKEND_BYTES: ${ETCD_QUOTA_BYTES}

services:
  m1:
    <<: *member
    command: [--name=m1, "--advertise-client-urls=http://m1:2379", "--initial-advertise-peer-urls=http://m1:2380"]
    ports: ["127.0.0.1:${ETCD_PORT_1}:2379"]
    volumes: ["m1:/data"]
  m2:
    <<: *member
    command: [--name=m2, "--advertise-client-urls=http://m2:2379", "--initial-advertise-peer-urls=http://m2:2380"]
    ports: ["127.0.0.1:${ETCD_PORT_2}:2379"]
    volumes: ["m2:/data"]
  m3:
    <<: *member
    command: [--name=m3, "--advertise-client-urls=http://m3:2379", "--initial-advertise-peer-urls=http://m3:2380"]
    ports: ["127.0.0.1:${ETCD_PORT_3}:2379"]
    volumes: ["m3:/data"]

volumes: {m1: , m2: , m3: }
