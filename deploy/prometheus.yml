global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files: [alerts.yml]

scrape_configs:
  # One job per cluster. The alerts and the dashboard use all jobs whose name starts with `rpcnet`.
  - job_name: rpcnet-compute
    dns_sd_configs:
      - { names: [compute-nodes.default.svc.cluster.local], type: A, port: 9090, refresh_interval: 10s }
      - { names: [compute-nodes.default.svc.cluster.local], type: AAAA, port: 9090, refresh_interval: 10s }
    scheme: https
    tls_config: { ca_file: /run/secrets/prometheus/ca.crt, server_name: compute-nodes }
    authorization: { credentials_file: /run/secrets/prometheus/monitoring.token }
