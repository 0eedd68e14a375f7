# Run with `promtool test rules`. Each test is one situation of a cluster, and lists every alert
# that fires in it.
rule_files:
  - alerts.yml

evaluation_interval: 5m

tests:
  - name: removed masters raise nothing, and a member that is down does, also without a leader
    interval: 1m
    input_series:
      - &term {series: 'master_raft_term{instance="m4"}', values: 9+0x130}
      - {series: 'master_elected{instance="m4"}', values: 1+0x20 0+0x20}
      - {series: 'master_has_leader{instance="m4"}', values: 1+0x20 0+0x20}
      - {series: 'master_member_info{instance="m4",address="m4"}', values: 1+0x130}
      - {series: 'master_member_info{instance="m4",address="m5"}', values: 1+0x130}
      - {series: 'up{job="holdfast-master",instance="m1"}', values: 0+0x130}
      - {series: 'up{job="holdfast-master",instance="m2"}', values: 1+0x130}
      - {series: 'up{job="holdfast-master",instance="m4"}', values: 1+0x130}
      - {series: 'up{job="holdfast-master",instance="m5"}', values: 1+0x10 0+0x30}
      - {series: 'up{job="holdfast-discovery",instance="m1"}', values: 0+0x130}
      - {series: 'up{job="holdfast-discovery",instance="m4"}', values: 1+0x20 0+0x20}
      - {series: 'up{job="holdfast-discovery",instance="m5"}', values: 1+0x10 0+0x30}
      - {series: 'master_raft_resignations_total{instance="m1"}', values: 0 1 stale}
      - {series: 'master_raft_term{instance="m2"}', values: 8+0x130}
      - {series: 'master_elected{instance="m2"}', values: 0+0x130}
      - {series: 'master_member_info{instance="m2",address="m1"}', values: 1+0x130}
      - {series: 'master_fitness{instance="m2",state="unfit"}', values: 1+0x130}
      - {series: 'master_drill_failed{instance="m2"}', values: 1+0x130}
    promql_expr_test:
      - expr: &firing count without (alertstate, severity, job) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples: []
      - expr: *firing
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="HoldfastMasterDown",instance="m5"}', value: 1}
      - expr: *firing
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="HoldfastMasterDown",instance="m5"}', value: 1}
          - {labels: '{alertname="HoldfastNoLeader"}', value: 1}

  - name: targets under other names do not count as removed
    interval: 1m
    input_series:
      - *term
      - &elected {series: 'master_elected{instance="m4"}', values: 1+0x130}
      - {series: 'master_member_info{instance="m4",address="10.0.0.4"}', values: 1+0x130}
      - {series: 'master_member_info{instance="m4",address="10.0.0.5"}', values: 1+0x130}
      - {series: 'up{job="holdfast-master",instance="m4"}', values: 1+0x130}
      - {series: 'up{job="holdfast-master",instance="m5"}', values: 0+0x130}
    promql_expr_test:
      - expr: *firing
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="HoldfastMasterDown",instance="m5"}', value: 1}

  - name: all configured masters are replaced, and the leader is no target
    interval: 1m
    input_series:
      - *term
      - {series: 'master_elected{instance="m4"}', values: 0+0x130}
      - {series: 'master_has_leader{instance="m4"}', values: 1+0x130}
      - {series: 'master_raft_masters{instance="m4"}', values: 2+0x130}
      - {series: 'master_member_info{instance="m4",address="m4"}', values: 1+0x130}
      - {series: 'master_member_info{instance="m4",address="m5"}', values: 1+0x130}
      - {series: 'up{job="holdfast-master",instance="m1"}', values: 0+0x130}
      - {series: 'up{job="holdfast-master",instance="m4"}', values: 1+0x130}
      - {series: 'up{job="holdfast-discovery",instance="m1"}', values: 0+0x130}
    promql_expr_test:
      - expr: *firing
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="HoldfastDiscoveryLost"}', value: 1}
          - {labels: '{alertname="HoldfastHostsNotScraped",kind="master"}', value: 1}

  - name: the last configured master raises a warning, until Prometheus gets a shared name
    interval: 1m
    input_series:
      - *term
      - *elected
      - {series: 'master_member_info{instance="m4",address="m3"}', values: 1+0x20 stale}
      - {series: 'master_member_info{instance="m4",address="m4"}', values: 1+0x130}
      - {series: 'master_member_info{instance="m4",address="m5"}', values: 1+0x130}
      - {series: 'up{job="holdfast-discovery",instance="m2"}', values: 0+0x130}
      - {series: 'up{job="holdfast-discovery",instance="m3"}', values: 1+0x20 0+0x100}
      - {series: 'up{job="holdfast-discovery",instance="m4"}', values: 1+0x130}
      - {series: 'up{job="holdfast-discovery",instance="api"}', values: _x41 1+0x20}
    promql_expr_test:
      - {expr: *firing, eval_time: 20m, exp_samples: []}
      - expr: *firing
        eval_time: 40m
        exp_samples:
          - {labels: '{alertname="HoldfastDiscoveryAtRisk"}', value: 1}
      - {expr: *firing, eval_time: 50m, exp_samples: []}

  - name: a cluster of one master is well, then dead, and then Prometheus restarts without targets
    interval: 1m
    input_series:
      - {series: 'master_raft_term{instance="m1"}', values: 1+0x20 stale}
      - {series: 'master_elected{instance="m1"}', values: 1+0x20 stale}
      - {series: 'master_member_info{instance="m1",address="m1"}', values: 1+0x20 stale}
      - {series: 'up{job="holdfast-master",instance="m1"}', values: 1+0x20 0+0x20 stale}
      - {series: 'up{job="holdfast-discovery",instance="m1"}', values: 1+0x20 0+0x20 stale}
    promql_expr_test:
      - {expr: *firing, eval_time: 20m, exp_samples: []}
      - expr: *firing
        eval_time: 40m
        exp_samples:
          - {labels: '{alertname="HoldfastNoLeader"}', value: 1}
          - {labels: '{alertname="HoldfastDiscoveryLost"}', value: 1}
          - {labels: '{alertname="HoldfastMasterDown",instance="m1"}', value: 1}
      - expr: *firing
        eval_time: 60m
        exp_samples:
          - {labels: '{alertname="HoldfastNoLeader"}', value: 1}
          - {labels: '{alertname="HoldfastDiscoveryLost"}', value: 1}

  - name: a connected agent must be scraped, and a gone one need not be
    interval: 1m
    input_series:
      - *term
      - *elected
      - {series: 'master_agents{state="connected"}', values: 1+0x130}
      - {series: 'up{job="holdfast-agent",instance="gone"}', values: 0+0x130}
      - {series: 'agent_registered{instance="a1"}', values: _x11 1+0x10}
    promql_expr_test:
      - expr: *firing
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="HoldfastHostsNotScraped",kind="agent"}', value: 1}
      - expr: *firing
        eval_time: 20m
        exp_samples: []

  - name: only unplanned elections count, and drills are optional
    interval: 1m
    input_series:
      - *elected
      - {series: 'master_raft_term{instance="m4"}', values: 1+1x130}
      - {series: 'master_unplanned_elections_total{instance="m4"}', values: 7+0x20 11+0x110}
      - {series: 'master_unplanned_elections_total{instance="new"}', values: 0 7+0x70}
      - {series: 'master_drill_failed{instance="m4"}', values: 0+0x130}
    promql_expr_test:
      - expr: *firing
        eval_time: 100m
        exp_samples: []
      - expr: *firing
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="HoldfastElections"}', value: 1}

  - name: a framework is refused and stays down, and then returns
    interval: 1m
    input_series:
      - *term
      - *elected
      - {series: 'master_framework_down_remaining_seconds{framework="f1",name="web"}', values: 600+0x20 stale}
      - {series: 'master_framework_down_tasks{framework="f1",name="web"}', values: 13+0x20 stale}
      - {series: 'master_framework_down_volumes{framework="f1",name="web"}', values: 3+0x20 stale}
      - {series: 'master_framework_refused{framework="f1",name="web"}', values: 1+0x20 stale}
    alert_rule_test:
      - eval_time: 10m
        alertname: HoldfastFrameworkDown
        exp_alerts:
          - exp_labels: {severity: critical, framework: f1, name: web}
            exp_annotations:
              summary: Framework web is down, with 13 tasks and 3 volumes. In 10m 0s it is removed, and its tasks are killed.
              runbook: docs/operate/alerts.md#holdfastframeworkdown
    promql_expr_test:
      - expr: *firing
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="HoldfastFrameworkDown",framework="f1",name="web"}', value: 1}
          - {labels: '{alertname="HoldfastFrameworkRefused",framework="f1",name="web"}', value: 1}
      - expr: *firing
        eval_time: 30m
        exp_samples: []

  - name: a drill fails, becomes overdue, and then passes
    interval: 1m
    input_series:
      - *term
      - *elected
      - {series: 'master_drill_failed{instance="m4"}', values: 0+0x10 1+0x30 0+0x10}
      - {series: 'master_drill_overdue_timestamp_seconds{instance="m4"}', values: 1500+0x41 9000+0x10}
    promql_expr_test:
      - expr: *firing
        eval_time: 10m
        exp_samples: []
      - expr: *firing
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="HoldfastDrillFailed"}', value: 1}
      - expr: *firing
        eval_time: 40m
        exp_samples:
          - {labels: '{alertname="HoldfastDrillFailed"}', value: 1}
          - {labels: '{alertname="HoldfastDrillOverdue"}', value: 1}
      - expr: *firing
        eval_time: 50m
        exp_samples: []

  - name: a stopped timer and a second power cycle raise alerts, and a former leader raises none
    interval: 1m
    input_series:
      - *term
      - *elected
      - series: 'master_timer_overdue_timestamp_seconds{instance="m4",principal="healer",host="a"}'
        values: 600+0x29 stale
      - series: 'master_timer_overdue_timestamp_seconds{instance="m4",principal="healer",host="b"}'
        values: 900+60x50
      - series: 'master_timer_overdue_timestamp_seconds{instance="m2",principal="healer",host="b"}'
        values: 0+0x50
      - {series: 'master_healing_power_cycles{instance="m4",agent="S0",host="c"}', values: 1+0x34 2+0x9 stale}
      - {series: 'master_healing_power_cycles{instance="m2",agent="S0",host="c"}', values: 2+0x50}
    promql_expr_test:
      - expr: *firing
        eval_time: 15m
        exp_samples: []
      - expr: *firing
        eval_time: 25m
        exp_samples:
          - {labels: '{alertname="HoldfastTimerStopped",host="a",principal="healer"}', value: 1}
      - expr: *firing
        eval_time: 40m
        exp_samples:
          - {labels: '{alertname="HoldfastRepeatedPowerCycles",agent="S0",host="c"}', value: 1}
      - expr: *firing
        eval_time: 50m
        exp_samples: []

  - name: an upgrade raises alerts after a week, also if an election interrupts it
    interval: 5m
    input_series:
      - {series: 'master_elected{instance="m4"}', values: 1+0x2040}
      - {series: 'master_upgrade_unfinished{instance="m4"}', values: 1+0x2025 0+0x15}
      - {series: 'master_agents_outdated{instance="m2"}', values: 2+0x999 stale}
      - {series: 'master_agents_outdated{instance="m4"}', values: _x1001 2+0x1024 0+0x15}
    promql_expr_test:
      - expr: *firing
        eval_time: 167h
        exp_samples: []
      - expr: *firing
        eval_time: 168h30m
        exp_samples:
          - {labels: '{alertname="HoldfastUpgradeUnfinished"}', value: 1}
          - {labels: '{alertname="HoldfastAgentsOutdated"}', value: 1}
      - expr: *firing
        eval_time: 170h
        exp_samples: []

  - name: healing alerts follow the leader, and a pause or a short refusal raises none
    interval: 1m
    input_series:
      - *term
      - *elected
      - {series: 'master_healing_paused{instance="m4"}', values: 1+0x5 0+0x45}
      - {series: 'master_healing_refused{instance="m4"}', values: 0+0x7 1+0x14 0+0x30}
      - {series: 'master_healing_failed{instance="m4"}', values: 0+0x22 1+0x9 0+0x20}
      - {series: 'master_healing_lost_writes{instance="m4"}', values: 0+0x32 1+0x9 0+0x10}
      - {series: 'master_healing_refused{instance="m2"}', values: 1+0x50}
      - {series: 'master_healing_failed{instance="m2"}', values: 1+0x50}
      - {series: 'master_healing_lost_writes{instance="m2"}', values: 1+0x50}
    promql_expr_test:
      - expr: *firing
        eval_time: 5m
        exp_samples: []
      - expr: *firing
        eval_time: 10m
        exp_samples: []
      - expr: *firing
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="HoldfastHealingRefused"}', value: 1}
      - expr: *firing
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="HoldfastHealingFailed"}', value: 1}
      - expr: *firing
        eval_time: 40m
        exp_samples:
          - {labels: '{alertname="HoldfastHealingLostWrites"}', value: 1}
      - expr: *firing
        eval_time: 50m
        exp_samples: []

  - name: alerts name their service, and a hidden service raises one without a name
    interval: 1m
    input_series:
      - *term
      - *elected
      - {series: 'master_service_faults{fault="down",role="ads",service="down"}', values: 1+0x130}
      - {series: 'master_service_faults{fault="failing",role="ads",service="failing"}', values: 1+0x130}
      - {series: 'master_service_faults{fault="crashing",role="ads",service="crashing"}', values: 1+0x130}
      - {series: 'master_service_faults{fault="unauthorized",role="ads",service="unauthorized"}', values: 1+0x130}
      - {series: 'master_service_faults{fault="backup_failed",role="ads",service="failed"}', values: 1+0x130}
      - {series: 'master_service_faults{fault="backup_overdue",role="ads",service="overdue"}', values: 1+0x130}
      - {series: 'master_service_faults{fault="down"}', values: 0+0x130}
      - {series: 'master_services_down', values: 1+0x130}
      - {series: 'master_service_faults{fault="crashing"}', values: 2+0x130}
      - {series: 'master_instance_proven_backup_timestamp_seconds{service="db",service_instance="db-0"}', values: 0+0x130}
      - {series: 'master_instance_healthy{role="ads",service="db",service_instance="db-0"}', values: 1+0x130}
    promql_expr_test:
      - expr: *firing
        eval_time: 125m
        exp_samples:
          - {labels: '{alertname="HoldfastServicesDown",role="ads",service="down"}', value: 1}
          - {labels: '{alertname="HoldfastServicesFailing",role="ads",service="failing"}', value: 1}
          - {labels: '{alertname="HoldfastCrashLoop",role="ads",service="crashing"}', value: 1}
          - {labels: '{alertname="HoldfastServicesUnauthorized",role="ads",service="unauthorized"}', value: 1}
          - {labels: '{alertname="HoldfastBackupFailed",role="ads",service="failed"}', value: 1}
          - {labels: '{alertname="HoldfastBackupOverdue",role="ads",service="overdue"}', value: 1}
          - {labels: '{alertname="HoldfastCrashLoop"}', value: 1}
          - {labels: '{alertname="HoldfastNoProvenBackup",role="ads",service="db",service_instance="db-0"}', value: 1}

  - name: a volume raises one alert while two masters report it, and a hidden volume raises another
    interval: 1m
    input_series:
      - *term
      - *elected
      - {series: 'master_volume_info{instance="m4",address="a1",agent="S0",role="ads",volume="v",service="db"}', values: 1+0x130}
      - {series: 'master_volume_info{instance="m5",address="a1",agent="S0",role="ads",volume="v",service="db"}', values: 1+0x130}
      - {series: 'master_volume_unavailable{instance="m4",address="a1",agent="S0",role="ads",volume="v",service="db"}', values: 1+0x130}
      - {series: 'master_volume_unavailable{instance="m5",address="a1",agent="S0",role="ads",volume="v",service="db"}', values: 1+0x130}
      - {series: 'master_volume_used_ratio{instance="m4",agent="S0",role="ads",volume="v"}', values: 2+0x130}
      - {series: 'master_volume_used_bytes{instance="m4",agent="S0",role="ads",volume="v"}', values: 8+0x130}
      - {series: 'master_volume_size_bytes{instance="m4",agent="S0",role="ads",volume="v"}', values: 4+0x130}
      - {series: 'agent_volumes_over_size{job="holdfast-agent",instance="a1"}', values: 1+0x130}
      - {series: 'agent_volumes_unavailable{job="holdfast-agent",instance="a1"}', values: 1+0x20 2+0x10}
    promql_expr_test:
      - expr: *firing
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="HoldfastVolumeNearlyFull",agent="S0",role="ads",volume="v",service="db"}', value: 1}
          - {labels: '{alertname="HoldfastVolumesOverSize",instance="a1",agent="S0",role="ads",volume="v",service="db"}', value: 1}
          - {labels: '{alertname="HoldfastVolumesUnavailable",instance="a1",agent="S0",role="ads",volume="v",service="db"}', value: 1}
      - expr: *firing
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="HoldfastVolumeNearlyFull",agent="S0",role="ads",volume="v",service="db"}', value: 1}
          - {labels: '{alertname="HoldfastVolumesOverSize",instance="a1",agent="S0",role="ads",volume="v",service="db"}', value: 1}
          - {labels: '{alertname="HoldfastVolumesUnavailable",instance="a1",agent="S0",role="ads",volume="v",service="db"}', value: 1}
          - {labels: '{alertname="HoldfastVolumesUnavailable",instance="a1"}', value: 1}

  - name: a lost host is named, and a planned absence only after a day
    interval: 1m
    input_series:
      - *elected
      - {series: 'master_agents{state="disconnected"}', values: 2+0x130}
      - {series: 'master_agents_absent{kind="planned"}', values: 1+0x130}
      - {series: 'master_agent_absent_timestamp_seconds{agent="S0",host="a",kind="planned",cause="drain"}', values: -85000+0x40 stale}
      - {series: 'master_agent_absent_timestamp_seconds{agent="S1",host="b",kind="brief",cause="disconnected"}', values: 0 0 stale}
      - {series: 'master_agent_absent_timestamp_seconds{agent="S1",host="b",kind="lost",cause="disconnected"}', values: _ _ 0+0x10 stale}
    promql_expr_test:
      - expr: *firing
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="HoldfastAgentsAway",agent="S1",host="b"}', value: 1}
      - {expr: *firing, eval_time: 20m, exp_samples: []}
      - expr: *firing
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="HoldfastAgentOutOfService",agent="S0",host="a",cause="drain"}', value: 1}
      - {expr: *firing, eval_time: 50m, exp_samples: []}

  - name: a single master raises nothing, unless the cluster is meant to have more
    interval: 1m
    input_series:
      - *elected
      - {series: 'master_scheduled_snapshot_failing{instance="m4"}', values: 0+0x130}
      - {series: 'master_failures_tolerated{instance="m4"}', values: 0+0x60 1+0x30}
      - {series: 'master_spare_expected{instance="m4"}', values: 0+0x30 1+0x60}
    promql_expr_test:
      - {expr: *firing, eval_time: 30m, exp_samples: []}
      - expr: *firing
        eval_time: 60m
        exp_samples:
          - {labels: '{alertname="HoldfastNoSpareMaster"}', value: 1}
      - {expr: *firing, eval_time: 70m, exp_samples: []}
