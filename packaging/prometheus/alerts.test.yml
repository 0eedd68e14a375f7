# Run with `promtool test rules`. Each series is healthy for two hours, faulty for one, then healthy
# for two. Each alert must fire during the fault, and neither before nor after it.
rule_files:
  - alerts.yml

evaluation_interval: 5m

tests:
  - interval: 1m
    input_series:
      - series: 'master_elected{instance="m1:5050",job="holdfast-master"}'
        values: 1+0x119 0+0x59 1+0x119
    alert_rule_test:
      - {eval_time: 110m, alertname: HoldfastNoLeader}
      - eval_time: 170m
        alertname: HoldfastNoLeader
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: The cluster has no leader and accepts no changes. Tasks keep running.
              runbook: docs/recover/runbook.md#there-is-no-leader
      - {eval_time: 290m, alertname: HoldfastNoLeader}
  - interval: 1m
    input_series:
      - series: 'up{instance="m1:5050",job="holdfast-master"}'
        values: 1+0x119 0+0x59 1+0x119
    alert_rule_test:
      - {eval_time: 110m, alertname: HoldfastMasterDown}
      - eval_time: 170m
        alertname: HoldfastMasterDown
        exp_alerts:
          - exp_labels: {severity: critical, instance: "m1:5050", job: "holdfast-master"}
            exp_annotations:
              summary: Master m1:5050 is unreachable.
              runbook: docs/recover/runbook.md#a-master-is-down-or-lost
      - {eval_time: 290m, alertname: HoldfastMasterDown}
  - interval: 1m
    input_series:
      - series: 'master_fitness{instance="m1:5050",state="unfit"}'
        values: 0+0x119 1+0x59 0+0x119
    alert_rule_test:
      - {eval_time: 110m, alertname: HoldfastMasterUnfit}
      - eval_time: 170m
        alertname: HoldfastMasterUnfit
        exp_alerts:
          - exp_labels: {severity: critical, instance: "m1:5050", state: unfit}
            exp_annotations:
              summary: Master m1:5050 could not lead, so a failover may fail.
              runbook: docs/operate/alerts.md#holdfastmasterunfit
      - {eval_time: 290m, alertname: HoldfastMasterUnfit}
  - interval: 1m
    input_series:
      - series: 'master_raft_applied_index{instance="m1:5050",job="holdfast-master"}'
        values: 30000+0x119 5000+0x59 30000+0x119
      - series: 'master_raft_committed_index{instance="m2:5050",job="holdfast-master"}'
        values: 30000+0x119 30000+0x59 30000+0x119
    alert_rule_test:
      - {eval_time: 110m, alertname: HoldfastMasterBehind}
      - eval_time: 170m
        alertname: HoldfastMasterBehind
        exp_alerts:
          - exp_labels: {severity: warning, instance: "m1:5050", job: "holdfast-master"}
            exp_annotations:
              summary: Master m1:5050 is 25000 log entries behind.
              runbook: docs/operate/alerts.md#holdfastmasterbehind
      - {eval_time: 290m, alertname: HoldfastMasterBehind}
  - interval: 1m
    input_series:
      - series: 'master_raft_term{instance="m1:5050",job="holdfast-master"}'
        values: 3+0x119 9+0x59 3+0x119
    alert_rule_test:
      - {eval_time: 110m, alertname: HoldfastElections}
      - eval_time: 170m
        alertname: HoldfastElections
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: 6 unplanned elections in the last hour.
              runbook: docs/operate/alerts.md#holdfastelections
      - {eval_time: 290m, alertname: HoldfastElections}
  - interval: 1m
    input_series:
      - series: 'master_raft_disk_stalled_seconds{instance="m1:5050",job="holdfast-master"}'
        values: 0+0x119 20+0x59 0+0x119
    alert_rule_test:
      - {eval_time: 110m, alertname: HoldfastDiskStalled}
      - eval_time: 170m
        alertname: HoldfastDiskStalled
        exp_alerts:
          - exp_labels: {severity: critical, instance: "m1:5050", job: "holdfast-master"}
            exp_annotations:
              summary: A disk write on master m1:5050 is stalled.
              runbook: docs/operate/alerts.md#holdfastdiskstalled
      - {eval_time: 290m, alertname: HoldfastDiskStalled}
  - interval: 1m
    input_series:
      - series: 'master_raft_stalled_seconds{cause="large_packets",instance="m1:5050",job="holdfast-master"}'
        values: 0+0x119 20+0x59 0+0x119
    alert_rule_test:
      - {eval_time: 110m, alertname: HoldfastMasterStalled}
      - eval_time: 170m
        alertname: HoldfastMasterStalled
        exp_alerts:
          - exp_labels: {severity: critical, cause: large_packets, instance: "m1:5050", job: "holdfast-master"}
            exp_annotations:
              summary: "Master m1:5050 is stalled: large_packets."
              runbook: docs/operate/alerts.md#holdfastmasterstalled
      - {eval_time: 290m, alertname: HoldfastMasterStalled}
  - interval: 1m
    input_series:
      - series: 'master_raft_resignations_total{cause="large_packets",instance="m1:5050",job="holdfast-master"}'
        values: 0+0x119 1+0x179
    alert_rule_test:
      - {eval_time: 110m, alertname: HoldfastLeaderGaveWay}
      - eval_time: 125m
        alertname: HoldfastLeaderGaveWay
        exp_alerts:
          - exp_labels: {severity: warning, cause: large_packets, instance: "m1:5050", job: "holdfast-master"}
            exp_annotations:
              summary: "Master m1:5050 gave way as leader: large_packets."
              runbook: docs/operate/alerts.md#holdfastleadergaveway
      - {eval_time: 290m, alertname: HoldfastLeaderGaveWay}
  - interval: 1m
    input_series:
      - series: 'master_raft_fsync_p99_seconds{instance="m1:5050",job="holdfast-master"}'
        values: 0.002+0x119 0.2+0x59 0.002+0x119
      - series: 'master_raft_election_timeout_seconds{instance="m1:5050",job="holdfast-master"}'
        values: 0.3+0x119 0.3+0x59 0.3+0x119
    alert_rule_test:
      - {eval_time: 110m, alertname: HoldfastDiskSlow}
      - eval_time: 170m
        alertname: HoldfastDiskSlow
        exp_alerts:
          - exp_labels: {severity: warning, instance: "m1:5050", job: "holdfast-master"}
            exp_annotations:
              summary: The p99 fsync latency of master m1:5050 is 0.2 s.
              runbook: docs/operate/alerts.md#holdfastdiskslow
      - {eval_time: 290m, alertname: HoldfastDiskSlow}
  - interval: 1m
    input_series:
      - series: 'master_raft_disk_full{instance="m1:5050",job="holdfast-master"}'
        values: 0+0x119 1+0x59 0+0x119
    alert_rule_test:
      - {eval_time: 110m, alertname: HoldfastDiskFull}
      - eval_time: 170m
        alertname: HoldfastDiskFull
        exp_alerts:
          - exp_labels: {severity: critical, instance: "m1:5050", job: "holdfast-master"}
            exp_annotations:
              summary: The disk of master m1:5050 is full.
              runbook: docs/recover/runbook.md#a-masters-disk-is-full
      - {eval_time: 290m, alertname: HoldfastDiskFull}
  - interval: 1m
    input_series:
      - series: 'master_raft_damaged_files{instance="m1:5050",job="holdfast-master"}'
        values: 0+0x119 1+0x59 0+0x119
    alert_rule_test:
      - {eval_time: 110m, alertname: HoldfastDamagedFile}
      - eval_time: 170m
        alertname: HoldfastDamagedFile
        exp_alerts:
          - exp_labels: {severity: warning, instance: "m1:5050", job: "holdfast-master"}
            exp_annotations:
              summary: Master m1:5050 has found damage in its files.
              runbook: docs/recover/runbook.md#a-masters-files-are-damaged
      - {eval_time: 290m, alertname: HoldfastDamagedFile}
  - interval: 1m
    input_series:
      - series: 'master_raft_quarantined{instance="m1:5050",job="holdfast-master"}'
        values: 0+0x119 1+0x59 0+0x119
    alert_rule_test:
      - {eval_time: 110m, alertname: HoldfastStateDiffers}
      - eval_time: 170m
        alertname: HoldfastStateDiffers
        exp_alerts:
          - exp_labels: {severity: critical, instance: "m1:5050", job: "holdfast-master"}
            exp_annotations:
              summary: The state of master m1:5050 diverged from the majority.
              runbook: docs/operate/alerts.md#holdfaststatediffers
      - {eval_time: 290m, alertname: HoldfastStateDiffers}
  - interval: 1m
    input_series:
      - series: 'master_alarms{instance="m1:5050",job="holdfast-master"}'
        values: 1+0x119 2+0x59 1+0x119
    alert_rule_test:
      - {eval_time: 110m, alertname: HoldfastAlarm}
      - eval_time: 170m
        alertname: HoldfastAlarm
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: The masters raised a new alarm.
              runbook: docs/operate/alerts.md#holdfastalarm
      - {eval_time: 290m, alertname: HoldfastAlarm}
  - interval: 1m
    input_series:
      - series: 'process_open_fds{instance="m1:5050",job="holdfast-master"}'
        values: 100+0x119 900+0x59 100+0x119
      - series: 'process_max_fds{instance="m1:5050",job="holdfast-master"}'
        values: 1024+0x119 1024+0x59 1024+0x119
    alert_rule_test:
      - {eval_time: 110m, alertname: HoldfastOpenFiles}
      - eval_time: 170m
        alertname: HoldfastOpenFiles
        exp_alerts:
          - exp_labels: {severity: warning, instance: "m1:5050", job: "holdfast-master"}
            exp_annotations:
              summary: Master m1:5050 is using over 80% of its file descriptors.
              runbook: docs/operate/alerts.md#holdfastopenfiles
      - {eval_time: 290m, alertname: HoldfastOpenFiles}
  - interval: 1m
    input_series:
      - series: 'master_agents{instance="m1:5050",job="holdfast-master",state="unreachable"}'
        values: 0+0x119 2+0x59 0+0x119
    alert_rule_test:
      - {eval_time: 110m, alertname: HoldfastAgentsAway}
      - eval_time: 170m
        alertname: HoldfastAgentsAway
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: 2 agents are disconnected or unreachable.
              runbook: docs/recover/runbook.md#a-machine-is-absent
      - {eval_time: 290m, alertname: HoldfastAgentsAway}
  - interval: 1m
    input_series:
      - series: 'master_operations_oldest_pending_timestamp_seconds{instance="m1:5050",job="holdfast-master"}'
        values: _x120 7200+0x59 _x120
    alert_rule_test:
      - {eval_time: 110m, alertname: HoldfastOperationsPending}
      - eval_time: 170m
        alertname: HoldfastOperationsPending
        exp_alerts:
          - exp_labels: {severity: warning, instance: "m1:5050", job: "holdfast-master"}
            exp_annotations:
              summary: An agent has not confirmed an operation for 3000 s.
              runbook: docs/operate/alerts.md#holdfastoperationspending
      - {eval_time: 290m, alertname: HoldfastOperationsPending}
  - interval: 1m
    input_series:
      - series: 'agent_volumes_unavailable{instance="a1:5051",job="holdfast-agent"}'
        values: 0+0x119 1+0x59 0+0x119
    alert_rule_test:
      - {eval_time: 110m, alertname: HoldfastVolumesUnavailable}
      - eval_time: 170m
        alertname: HoldfastVolumesUnavailable
        exp_alerts:
          - exp_labels: {severity: critical, instance: "a1:5051", job: "holdfast-agent"}
            exp_annotations:
              summary: Agent a1:5051 cannot use some volumes.
              runbook: docs/recover/runbook.md#a-volume-is-unavailable
      - {eval_time: 290m, alertname: HoldfastVolumesUnavailable}
  - interval: 1m
    input_series:
      - series: 'agent_volumes_over_size{instance="a1:5051",job="holdfast-agent"}'
        values: 0+0x119 3+0x59 0+0x119
    alert_rule_test:
      - {eval_time: 110m, alertname: HoldfastVolumesOverSize}
      - eval_time: 170m
        alertname: HoldfastVolumesOverSize
        exp_alerts:
          - exp_labels: {severity: warning, instance: "a1:5051", job: "holdfast-agent"}
            exp_annotations:
              summary: Agent a1:5051 has too much data in some volumes.
              runbook: docs/operate/alerts.md#holdfastvolumesoversize
      - {eval_time: 290m, alertname: HoldfastVolumesOverSize}
  - interval: 1m
    input_series:
      - series: 'master_volume_used_ratio{instance="m1:5050",agent="c-S0",role="ads",volume="v1"}'
        values: 0.89+0x119 0.95+0x59 0.5+0x119
    alert_rule_test:
      - {eval_time: 110m, alertname: HoldfastVolumeNearlyFull}
      - eval_time: 170m
        alertname: HoldfastVolumeNearlyFull
        exp_alerts:
          - exp_labels: {severity: warning, agent: c-S0, role: ads, volume: v1}
            exp_annotations:
              summary: Volume v1 is 95% full.
              runbook: docs/operate/alerts.md#holdfastvolumenearlyfull
      - {eval_time: 290m, alertname: HoldfastVolumeNearlyFull}
  - interval: 1m
    input_series:
      - series: 'master_services{instance="m1:5050",state="halted"}'
        values: 0+0x119 2+0x59 0+0x119
    alert_rule_test:
      - {eval_time: 110m, alertname: HoldfastServicesFailing}
      - eval_time: 170m
        alertname: HoldfastServicesFailing
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: An instance of a service is failing, or its update is halted.
              runbook: docs/operate/alerts.md#holdfastservicesfailing
      - {eval_time: 290m, alertname: HoldfastServicesFailing}
  - interval: 1m
    input_series:
      - series: 'agent_volume_leftovers{instance="a1:5051",job="holdfast-agent"}'
        values: 0+0x119 2+0x89 0+0x89
    alert_rule_test:
      - {eval_time: 110m, alertname: HoldfastVolumeLeftovers}
      - eval_time: 200m
        alertname: HoldfastVolumeLeftovers
        exp_alerts:
          - exp_labels: {severity: warning, instance: "a1:5051", job: "holdfast-agent"}
            exp_annotations:
              summary: Agent a1:5051 keeps the data of 2 earlier volumes.
              runbook: docs/operate/alerts.md#holdfastvolumeleftovers
      - {eval_time: 290m, alertname: HoldfastVolumeLeftovers}
  - interval: 1m
    input_series:
      - series: 'agent_disk_full{instance="a1:5051",job="holdfast-agent"}'
        values: 0+0x119 1+0x59 0+0x119
    alert_rule_test:
      - {eval_time: 110m, alertname: HoldfastAgentDiskFull}
      - eval_time: 170m
        alertname: HoldfastAgentDiskFull
        exp_alerts:
          - exp_labels: {severity: critical, instance: "a1:5051", job: "holdfast-agent"}
            exp_annotations:
              summary: The disk of the work directory of agent a1:5051 is full.
              runbook: docs/recover/runbook.md#an-agents-disk-is-full-or-failing
      - {eval_time: 290m, alertname: HoldfastAgentDiskFull}
  - interval: 1m
    input_series:
      - series: 'master_agent_disk_hung{instance="m1:5050",agent="c-S0",path="/ssd"}'
        values: _x120 1+0x59 _x120
    alert_rule_test:
      - {eval_time: 110m, alertname: HoldfastAgentDiskHung}
      - eval_time: 170m
        alertname: HoldfastAgentDiskHung
        exp_alerts:
          - exp_labels: {severity: critical, agent: c-S0, path: /ssd}
            exp_annotations:
              summary: The disk of /ssd on agent c-S0 completes no writes.
              runbook: docs/recover/runbook.md#an-agents-disk-is-full-or-failing
      - {eval_time: 290m, alertname: HoldfastAgentDiskHung}
  - interval: 1m
    input_series:
      - series: 'master_agent_disk_failed{instance="m1:5050",agent="c-S0",path="/ssd"}'
        values: _x120 1+0x59 _x120
    alert_rule_test:
      - {eval_time: 110m, alertname: HoldfastAgentDiskFailed}
      - eval_time: 170m
        alertname: HoldfastAgentDiskFailed
        exp_alerts:
          - exp_labels: {severity: critical, agent: c-S0, path: /ssd}
            exp_annotations:
              summary: Writes to the disk of /ssd on agent c-S0 fail.
              runbook: docs/recover/runbook.md#an-agents-disk-is-full-or-failing
      - {eval_time: 290m, alertname: HoldfastAgentDiskFailed}
  - interval: 1m
    input_series:
      - series: 'master_services_down{instance="m1:5050"}'
        values: 0+0x119 2+0x59 0+0x119
    alert_rule_test:
      - {eval_time: 110m, alertname: HoldfastServicesDown}
      - eval_time: 170m
        alertname: HoldfastServicesDown
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: No instance of a service is healthy.
              runbook: docs/operate/alerts.md#holdfastservicesdown
      - {eval_time: 290m, alertname: HoldfastServicesDown}
  - interval: 1m
    input_series:
      - series: 'master_service_instances_crashing{instance="m1:5050"}'
        values: 0+0x119 2+0x59 0+0x119
    alert_rule_test:
      - {eval_time: 110m, alertname: HoldfastCrashLoop}
      - eval_time: 170m
        alertname: HoldfastCrashLoop
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: An instance of a service keeps exiting.
              runbook: docs/operate/alerts.md#holdfastcrashloop
      - {eval_time: 290m, alertname: HoldfastCrashLoop}
  - interval: 1m
    input_series:
      - series: 'master_scheduled_snapshot_failing{instance="m1:5050"}'
        values: 0+0x119 1+0x59 0+0x119
    alert_rule_test:
      - {eval_time: 110m, alertname: HoldfastSnapshotFailing}
      - eval_time: 170m
        alertname: HoldfastSnapshotFailing
        exp_alerts:
          - exp_labels: {severity: warning, instance: "m1:5050"}
            exp_annotations:
              summary: Master m1:5050 cannot save its scheduled backup.
              runbook: docs/operate/alerts.md#holdfastsnapshotfailing
      - {eval_time: 290m, alertname: HoldfastSnapshotFailing}
  - interval: 1m
    input_series:
      - series: 'master_failures_tolerated{instance="m1:5050"}'
        values: 1+0x299
      - series: 'master_scheduled_snapshot_failing{instance="m1:5050"}'
        values: 1+0x299
      - series: 'master_scheduled_snapshot_failing{instance="m2:5050"}'
        values: 0+0x119 1+0x59 0+0x119
    alert_rule_test:
      - {eval_time: 110m, alertname: HoldfastNoRecentSnapshot}
      - eval_time: 170m
        alertname: HoldfastNoRecentSnapshot
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: No master has a recent backup that verifies.
              runbook: docs/operate/alerts.md#holdfastnorecentsnapshot
      - {eval_time: 290m, alertname: HoldfastNoRecentSnapshot}
  - interval: 1m
    input_series:
      - series: 'master_services_unauthorized{instance="m1:5050"}'
        values: 0+0x119 2+0x59 0+0x119
    alert_rule_test:
      - {eval_time: 110m, alertname: HoldfastServicesUnauthorized}
      - eval_time: 170m
        alertname: HoldfastServicesUnauthorized
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: The ACLs keep a service from restarting its instances.
              runbook: docs/operate/alerts.md#holdfastservicesunauthorized
      - {eval_time: 290m, alertname: HoldfastServicesUnauthorized}
  - interval: 1m
    input_series:
      - series: 'master_instance_proven_backup_timestamp_seconds{instance="m1:5050", service_instance="db-0"}'
        values: 0+0x179 10800+0x3000
    alert_rule_test:
      - {eval_time: 110m, alertname: HoldfastNoProvenBackup}
      - eval_time: 130m
        alertname: HoldfastNoProvenBackup
        exp_alerts:
          - exp_labels: {severity: warning, service_instance: db-0}
            exp_annotations:
              summary: db-0 has no backup that another agent has read.
              runbook: docs/operate/alerts.md#holdfastnoprovenbackup
      - {eval_time: 190m, alertname: HoldfastNoProvenBackup}
      - {eval_time: 50h, alertname: HoldfastProvenBackupOld}
      - eval_time: 52h
        alertname: HoldfastProvenBackupOld
        exp_alerts:
          - exp_labels: {severity: warning, service_instance: db-0}
            exp_annotations:
              summary: The newest proven backup of db-0 is 2d 1h 0m 0s old.
              runbook: docs/operate/alerts.md#holdfastprovenbackupold
  - interval: 1m
    input_series:
      - series: 'master_backups_overdue{instance="m1:5050"}'
        values: 0+0x19 2+0x19 0+0x19
    alert_rule_test:
      - {eval_time: 25m, alertname: HoldfastBackupOverdue}
      - eval_time: 35m
        alertname: HoldfastBackupOverdue
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: A backup of a service is overdue.
              runbook: docs/operate/alerts.md#holdfastbackupoverdue
      - {eval_time: 55m, alertname: HoldfastBackupOverdue}
  - interval: 1m
    input_series:
      - series: 'master_backups_failed{instance="m1:5050"}'
        values: 0+0x19 2+0x19 0+0x19
    alert_rule_test:
      - {eval_time: 25m, alertname: HoldfastBackupFailed}
      - eval_time: 35m
        alertname: HoldfastBackupFailed
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: A backup of a service has failed or is damaged.
              runbook: docs/operate/alerts.md#holdfastbackupfailed
      - {eval_time: 55m, alertname: HoldfastBackupFailed}
  - interval: 1m
    input_series:
      - series: 'master_agent_disk_used_ratio{instance="m1:5050",agent="c-S0",path="/ssd"}'
        values: 0.5+0x119 0.95+0x59 0.5+0x119
    alert_rule_test:
      - {eval_time: 110m, alertname: HoldfastAgentDiskNearlyFull}
      - eval_time: 170m
        alertname: HoldfastAgentDiskNearlyFull
        exp_alerts:
          - exp_labels: {severity: warning, agent: "c-S0", path: "/ssd"}
            exp_annotations:
              summary: The disk of /ssd on agent c-S0 is nearly full.
              runbook: docs/operate/alerts.md#holdfastagentdisknearlyfull
      - {eval_time: 290m, alertname: HoldfastAgentDiskNearlyFull}
  - interval: 1m
    input_series:
      - series: 'master_certificate_expiry_timestamp_seconds{instance="m1:5050",listener="peer"}'
        values: 9000000+0x119 86400+0x59 9000000+0x119
    alert_rule_test:
      - {eval_time: 110m, alertname: HoldfastCertificateExpires}
      - eval_time: 170m
        alertname: HoldfastCertificateExpires
        exp_alerts:
          - exp_labels: {severity: critical, instance: "m1:5050", listener: "peer"}
            exp_annotations:
              summary: A certificate of m1:5050 has less than 14 days left.
              runbook: docs/operate/alerts.md#holdfastcertificateexpires
      - {eval_time: 290m, alertname: HoldfastCertificateExpires}
  - interval: 1m
    input_series:
      - series: 'master_certificate_wrong_host{instance="m1:5050",agent="c-S0"}'
        values: 0+0x119 1+0x59 0+0x119
    alert_rule_test:
      - {eval_time: 110m, alertname: HoldfastCertificateWrongHost}
      - eval_time: 170m
        alertname: HoldfastCertificateWrongHost
        exp_alerts:
          - exp_labels: {severity: critical, instance: "m1:5050", agent: "c-S0"}
            exp_annotations:
              summary: A certificate of c-S0 does not name its host.
              runbook: docs/operate/alerts.md#holdfastcertificatewronghost
      - {eval_time: 290m, alertname: HoldfastCertificateWrongHost}
