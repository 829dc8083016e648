# Three nodes with TLS on one machine, for development and trials; see docs/operate/install.md.
name: raft-kv

x-container: &container
  image: raft-kv
  pull_policy: never
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-client: &client
  RAFT_KV_CACERT: /etc/raft-kv/tls/ca.crt
  RAFT_KV_CERT: /etc/raft-kv/tls/admin.crt
  RAFT_KV_KEY: /etc/raft-kv/tls/admin.key

x-cluster: &cluster
  # For the health check.
  <<: *client
  RAFT_KV_HOST: 0.0.0.0
  RAFT_KV_CLUSTER: node1=node1:5001,node2=node2:5001,node3=node3:5001
  RAFT_KV_TLS_CLIENT_CA: /etc/raft-kv/tls/ca.crt
  RAFT_KV_PEERS_CA: /etc/raft-kv/tls/ca.crt

x-node: &node
  <<: *container
  restart: unless-stopped
  stop_grace_period: 30s
  depends_on:
    certificates:
      condition: service_completed_successfully
  healthcheck:
    test: [CMD, raft-kv-client, --endpoints, "https://localhost:5001", --no-direct, --timeout, 3s, status, --node]
    interval: 5s
    timeout: 5s
    start_period: 5m

services:
  # Issues the certificates at the first start. The CA's key stays in a volume that no node has.
  certificates:
    <<: *container
    entrypoint:
      - sh
      - -ec
      - |
        [ ! -e /etc/raft-kv/tls/ca.crt ] || exit 0
        cd /var/lib/raft-kv && rm -rf certs
        raft-kv-client certs init
        for node in node1 node2 node3; do raft-kv-client certs node $$node $$node; done
        raft-kv-client certs client admin
        cp certs/node* certs/admin.* certs/ca.crt /etc/raft-kv/tls/
    volumes: [ca:/var/lib/raft-kv, tls:/etc/raft-kv/tls]

  node1:
    <<: *node
    environment:
      <<: *cluster
      RAFT_KV_NODE_ID: node1
      RAFT_KV_TLS_CERT: /etc/raft-kv/tls/node1.crt
      RAFT_KV_TLS_KEY: /etc/raft-kv/tls/node1.key
      RAFT_KV_PEERS_CERT: /etc/raft-kv/tls/node1.crt
      RAFT_KV_PEERS_KEY: /etc/raft-kv/tls/node1.key
    ports: ["127.0.0.1:5001:5001"]
    volumes: [node1:/var/lib/raft-kv, tls:/etc/raft-kv/tls:ro]

  node2:
    <<: *node
    environment:
      <<: *cluster
      RAFT_KV_NODE_ID: node2
      RAFT_KV_TLS_CERT: /etc/raft-kv/tls/node2.crt
      RAFT_KV_TLS_KEY: /etc/raft-kv/tls/node2.key
      RAFT_KV_PEERS_CERT: /etc/raft-kv/tls/node2.crt
      RAFT_KV_PEERS_KEY: /etc/raft-kv/tls/node2.key
    ports: ["127.0.0.1:5002:5001"]
    volumes: [node2:/var/lib/raft-kv, tls:/etc/raft-kv/tls:ro]

  node3:
    <<: *node
    environment:
      <<: *cluster
      RAFT_KV_NODE_ID: node3
      RAFT_KV_TLS_CERT: /etc/raft-kv/tls/node3.crt
      RAFT_KV_TLS_KEY: /etc/raft-kv/tls/node3.key
      RAFT_KV_PEERS_CERT: /etc/raft-kv/tls/node3.crt
      RAFT_KV_PEERS_KEY: /etc/raft-kv/tls/node3.key
    ports: ["127.0.0.1:5003:5001"]
    volumes: [node3:/var/lib/raft-kv, tls:/etc/raft-kv/tls:ro]

  client:
    <<: *container
    profiles: [client]
    entrypoint: [raft-kv-client]
    environment:
      <<: *client
      RAFT_KV_ENDPOINTS: https://node1:5001,https://node2:5001,https://node3:5001
    volumes: [tls:/etc/raft-kv/tls:ro]

volumes:
  ca:
  tls:
  node1:
  node2:
  node3:
