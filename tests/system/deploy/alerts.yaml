# Outages that a live cluster cannot show in a short test. Run with `promtool test rules`.
rule_files:
  - ../../../deploy/monitoring/alerts.yaml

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
              runbook: docs/operating/MONITORING.md#purlinclusterdown

  - name: the audit's findings and a wrong clock raise their own alerts, and no other
    interval: 1m
    input_series:
      - { series: 'purlin_health_finding{job="purlin", instance="1", code="replica_diverged"}', values: 1x30 }
      - { series: 'purlin_health_finding{job="purlin", instance="1", code="replicas_disagree"}', values: 1x30 }
      - { series: 'purlin_health_finding{job="purlin", instance="2", code="replicas_disagree"}', values: 1x30 }
      - { series: 'purlin_health_finding{job="purlin", instance="3", code="clock_wrong"}', values: 1x30 }
    alert_rule_test:
      - { eval_time: 20m, alertname: PurlinNodeUnhealthy }
      - eval_time: 20m
        alertname: PurlinReplicaDiverged
        exp_alerts:
          - exp_labels: { job: purlin, instance: "1", code: replica_diverged, severity: warning }
            exp_annotations:
              summary: A replica on 1 differed from the majority, and is copied again
              runbook: docs/operating/MONITORING.md#purlinreplicadiverged
      - eval_time: 20m
        alertname: PurlinReplicasDisagree
        exp_alerts:
          - exp_labels: { job: purlin, severity: critical }
            exp_annotations:
              summary: Replicas in purlin hold different records, and no majority decides
              runbook: docs/operating/MONITORING.md#purlinreplicasdisagree
      - eval_time: 20m
        alertname: PurlinExpirySuspended
        exp_alerts:
          - exp_labels: { job: purlin, instance: "3", code: clock_wrong, severity: warning }
            exp_annotations:
              summary: 3 does not trust its clock, and may expire data late (clock_wrong)
              runbook: docs/operating/MONITORING.md#purlinexpirysuspended

  - name: a rebuild that is blocked raises its own alert, and a disk that sheds raises none
    interval: 1m
    input_series:
      - { series: 'purlin_replacement_replicas{job="purlin", instance="1", state="blocked"}', values: 4x90 }
      - { series: 'purlin_replacement_replicas{job="purlin", instance="2", state="blocked"}', values: 0x90 }
      - { series: 'purlin_health_finding{job="purlin", instance="1", code="replacement_blocked"}', values: 1x90 }
      - { series: 'purlin_disks_crowded{job="purlin", instance="1"}', values: 1x150 }
      - { series: 'purlin_replicas_shedding{job="purlin", instance="1"}', values: 2x70 0x80 }
    alert_rule_test:
      - { eval_time: 20m, alertname: PurlinNodeUnhealthy }
      - eval_time: 20m
        alertname: PurlinReplacementBlocked
        exp_alerts:
          - exp_labels: { job: purlin, severity: critical }
            exp_annotations:
              summary: 4 replicas of dead nodes in purlin cannot be rebuilt
              runbook: docs/operating/MONITORING.md#purlinreplacementblocked
      - { eval_time: 70m, alertname: PurlinDiskCrowded }
      - eval_time: 140m
        alertname: PurlinDiskCrowded
        exp_alerts:
          - exp_labels: { job: purlin, severity: warning }
            exp_annotations:
              summary: 1 disks of purlin are above their threshold, and shed nothing
              runbook: docs/operating/MONITORING.md#purlindiskcrowded

  - name: late uploads and unreadable remote records raise their own alerts, and a short outage none
    interval: 1m
    input_series:
      - { series: 'purlin_remote_upload_lag_seconds{job="purlin", instance="1", topic="a"}', values: 0+60x20 0x10 }
      - { series: 'purlin_remote_upload_lag_seconds{job="purlin", instance="1", topic="b"}', values: 0+60x20 0x10 }
      - { series: 'purlin_remote_upload_lag_seconds{job="purlin", instance="2", topic="a"}', values: 0x12 0+60x7 0x10 }
      - { series: 'purlin_remote_unreadable_partitions{job="purlin", instance="1"}', values: 2x20 0x10 }
      - { series: 'purlin_remote_unreadable_partitions{job="purlin", instance="2"}', values: 0x19 1 0x10 }
      - { series: 'purlin_health_finding{job="purlin", instance="1", code="remote_upload_lagging"}', values: 1x20 }
      - { series: 'purlin_health_finding{job="purlin", instance="1", code="remote_unreadable"}', values: 1x20 }
    alert_rule_test:
      - { eval_time: 20m, alertname: PurlinNodeUnhealthy }
      - eval_time: 20m
        alertname: PurlinUploadsLagging
        exp_alerts:
          - exp_labels: { job: purlin, instance: "1", severity: warning }
            exp_annotations:
              summary: Uploads of 1 to the object store are over 5 minutes late
              runbook: docs/operating/MONITORING.md#purlinuploadslagging
      - { eval_time: 22m, alertname: PurlinUploadsLagging }
      - eval_time: 20m
        alertname: PurlinRemoteUnreadable
        exp_alerts:
          - exp_labels: { job: purlin, instance: "1", severity: critical }
            exp_annotations:
              summary: 1 cannot read the remote records of 2 partitions
              runbook: docs/operating/MONITORING.md#purlinremoteunreadable
      - { eval_time: 22m, alertname: PurlinRemoteUnreadable }

  - name: a group near retention raises one alert, with the time that is left
    interval: 1m
    input_series:
      - { series: 'purlin_group_retention_left_seconds{job="purlin", instance="1", group="g", topic="t"}', values: 7200x20 }
      - { series: 'purlin_health_finding{job="purlin", instance="1", code="group_retention_near"}', values: 1x20 }
    alert_rule_test:
      - eval_time: 15m
        alertname: PurlinGroupNearRetention
        exp_alerts:
          - exp_labels: { job: purlin, instance: "1", group: g, topic: t, severity: warning }
            exp_annotations:
              summary: In 2h 0m 0s, retention may delete records of t that the group g has not read
              runbook: docs/operating/MONITORING.md#purlingroupnearretention
      - { eval_time: 15m, alertname: PurlinNodeUnhealthy }

  - name: only a mirror that stays behind raises an alert
    interval: 1m
    input_series:
      - { series: 'purlin_mirror_lag_seconds{job="purlin", instance="1", mirror="a", topic="t"}', values: 0+60x20 0x10 }
      - { series: 'purlin_mirror_lag_seconds{job="purlin", instance="1", mirror="b", topic="u"}', values: 2x30 }
    alert_rule_test:
      - eval_time: 20m
        alertname: PurlinMirrorLagging
        exp_alerts:
          - exp_labels: { job: purlin, mirror: a, severity: warning }
            exp_annotations:
              summary: Mirror a is over 5 minutes behind its source
              runbook: docs/operating/MONITORING.md#purlinmirrorlagging
      - { eval_time: 22m, alertname: PurlinMirrorLagging }

  - name: scattered bad records raise no alert, and a run does
    interval: 1m
    input_series:
      - { series: 'purlin_connect_consecutive_bad_records{job="pipelines", pipeline="scattered"}', values: 9 0 9 9 9 }
      - { series: 'purlin_connect_consecutive_bad_records{job="pipelines", pipeline="broken"}', values: 0 5 10 20 30 }
    alert_rule_test:
      - eval_time: 4m
        alertname: PurlinPipelineBadRecords
        exp_alerts:
          - exp_labels: { job: pipelines, pipeline: broken, severity: warning }
            exp_annotations:
              summary: Pipeline broken has made dead letters of 30 records in a row
              runbook: docs/operating/MONITORING.md#purlinpipelinebadrecords
