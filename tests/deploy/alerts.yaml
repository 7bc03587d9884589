# Outages that a live cluster cannot show in a short test. Run with `promtool test rules`.
rule_files:
  - ../../deploy/monitoring/alerts.yaml

tests:
  - name: service discovery drops every node of one cluster, and another cluster keeps one
    interval: 1m
    input_series:
      - { series: 'up{job="purlin-a", instance="1"}', values: 1 1 stale }
      - { series: 'up{job="purlin-a", instance="2"}', values: 1 1 stale }
      - { series: 'up{job="purlin-b", instance="1"}', values: 1 0x120 }
      - { series: 'up{job="purlin-b", instance="2"}', values: 1x121 }
      - { series: 'up{job="other", instance="1"}', values: 0x121 }
    alert_rule_test:
      - { eval_time: 1m, alertname: PurlinClusterDown }
      - eval_time: 2h
        alertname: PurlinClusterDown
        exp_alerts:
          - exp_labels: { job: purlin-a, severity: critical }
            exp_annotations:
              summary: No node of purlin-a can be scraped
              runbook: docs/MONITORING.md#purlinclusterdown
