# Scrapes the nodes of scripts/start_cluster.sh or compose.yaml. The rules expect the job name `ringkv`.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files: [alerts.yml]

scrape_configs:
  - job_name: ringkv
    # With a password; in the encrypted cluster of docs/installing.md the user is `monitor`:
    # basic_auth: { username: default, password_file: /etc/prometheus/ringkv-password }
    # With TLS:
    # scheme: https
    # tls_config: { ca_file: /etc/prometheus/ringkv-ca.crt }
    static_configs:
      - targets: ["127.0.0.1:8001", "127.0.0.1:8002", "127.0.0.1:8003"]
