# Three workers. The page "Other platforms" of the book has the commands.
name: compute
services:
  compute:
    build: { context: .., dockerfile: deploy/Containerfile }
    deploy: { replicas: 3 }
    # A restarted container keeps its host name, and so its place in the quorum.
    entrypoint: [sh, -c, 'RPCNET_NODE_ID="$$HOSTNAME" RPCNET_MONITORING_TOKEN="$$(cat /run/secrets/compute/monitoring.token)" exec /compute "$$@"', compute]
    # Only their owner can read the secrets.
    user: "${SECRETS_OWNER:?set it to the output of id -u}"
    volumes: ["../secrets/worker:/run/secrets/compute:ro"]
    # ANCHOR: env
    environment:
      RPCNET_CLUSTER: "${COMPOSE_PROJECT_NAME}"
      RPCNET_STORE: "${RPCNET_STORE:?set it to the URL of the store for keyed calls}"
      RPCNET_SEEDS: "compute:7946" # the name of a service resolves to all its replicas
      RPCNET_GOSSIP_ADDRESS: "0.0.0.0:7946"
      RPCNET_RPC_ADDRESS: "0.0.0.0:7001"
      RPCNET_HTTP_ADDRESS: "0.0.0.0:9090"
      RPCNET_SECURITY: /run/secrets/compute/security.toml
    stop_grace_period: 30s # RPCNET_DRAIN_SECONDS plus 10 s
    # ANCHOR_END: env
    # Each replica gets free ports of the host.
    ports: ["127.0.0.1::7001", "127.0.0.1::9090"]
    restart: on-failure
