# Three nodes on the ports 7001 to 7003 of this machine, with dashboards on 8001 to 8003. Other containers may also use
# Sentinel mode, at node-1:26379 to node-3:26379. See docs/installing.md.
#
#     RINGKV_PASSWORD=... RINGKV_SECRET=... docker compose up --build --wait
name: ringkv

x-environment: &environment
  RINGKV_CONFIG: /etc/ringkv/cluster.toml
  RINGKV_REQUIREPASS: ${RINGKV_PASSWORD:?set RINGKV_PASSWORD to a password for the cluster}
  RINGKV_SECRET: ${RINGKV_SECRET:?set RINGKV_SECRET to the output of openssl rand -hex 32, and keep it}

x-node: &node
  build: .
  command: ["--http", "0.0.0.0:8001", "--sentinel-port", "26379"]
  restart: unless-stopped
  stop_grace_period: 1m
  # Each node has a volume at /tmp, through which a backup or an export passes large values.
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

services:
  node-1:
    <<: *node
    environment: { <<: *environment, RINGKV_NODE: node-1 }
    ports: ["127.0.0.1:7001:6379", "127.0.0.1:8001:8001"]
    volumes: ["./deploy/compose:/etc/ringkv:ro", "node-1:/data", /tmp]
  node-2:
    <<: *node
    environment: { <<: *environment, RINGKV_NODE: node-2 }
    ports: ["127.0.0.1:7002:6379", "127.0.0.1:8002:8001"]
    volumes: ["./deploy/compose:/etc/ringkv:ro", "node-2:/data", /tmp]
  node-3:
    <<: *node
    environment: { <<: *environment, RINGKV_NODE: node-3 }
    ports: ["127.0.0.1:7003:6379", "127.0.0.1:8003:8001"]
    volumes: ["./deploy/compose:/etc/ringkv:ro", "node-3:/data", /tmp]

volumes:
  node-1:
  node-2:
  node-3:
