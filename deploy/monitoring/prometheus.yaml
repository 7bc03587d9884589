# Scrapes a secure cluster; docs/operating/MONITORING.md explains the setup.
# Without security, remove scheme, basic_auth and tls_config.

global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - alerts.yaml

scrape_configs:
  - job_name: purlin
    scheme: https
    basic_auth:
      username: prometheus
      password_file: purlin-password
    tls_config:
      ca_file: purlin-ca.pem
    static_configs:
      - targets: [node1:9644, node2:9644, node3:9644]

  # The address of each `purlin connect run --metrics`.
  - job_name: pipelines
    static_configs:
      - targets: []
