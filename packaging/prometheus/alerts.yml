# The rules for one cluster. The package installs each `runbook` below /usr/share/doc/holdfast.
groups:
  - name: holdfast
    rules:
      # The leader, or else a master of the newest term. Other masters may have an old state.
      - record: holdfast:reference_master
        expr: topk(1, 2 * master_raft_term + master_elected)

      - record: holdfast:members
        expr: |
          label_replace(
            max by (address) (master_member_info and on (instance) holdfast:reference_master),
            "instance", "$1", "address", "(.*)")

      # Prometheus keeps the last targets of a discovery URL that no longer answers. The last line
      # leaves this empty if targets have other names than the masters advertise.
      - record: holdfast:removed_masters
        expr: |
          (up{job="holdfast-master"} unless on (instance) holdfast:members)
          and on () (holdfast:members and on (instance) holdfast:reference_master)

      # In these two, `instance` is the volume's agent, as in that agent's own metrics.
      - record: holdfast:volumes_unavailable
        expr: |
          max without (address) (label_replace(
            max without (instance, job) (master_volume_unavailable),
            "instance", "$1", "address", "(.*)"))

      - record: holdfast:volumes_over_size
        expr: |
          max without (address) (label_replace(
            max without (instance, job) (master_volume_info)
              and on (agent, role, volume) (master_volume_used_bytes > master_volume_size_bytes),
            "instance", "$1", "address", "(.*)"))

      - alert: HoldfastNoLeader
        expr: |
          absent(master_elected == 1)
          unless on () (master_has_leader == 1 and on (instance) holdfast:reference_master)
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: The cluster has no leader and accepts no changes. Tasks keep running.
          runbook: docs/operate/alerts.md#holdfastnoleader

      - alert: HoldfastMasterDown
        expr: up{job="holdfast-master"} == 0 unless on (instance) holdfast:removed_masters
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Master {{ $labels.instance }} is unreachable.
          runbook: docs/operate/alerts.md#holdfastmasterdown

      - alert: HoldfastMasterUnfit
        expr: master_fitness{state="unfit"} == 1 unless on (instance) holdfast:removed_masters
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Master {{ $labels.instance }} could not lead, so a failover may fail.
          runbook: docs/operate/alerts.md#holdfastmasterunfit

      - alert: HoldfastNoSpareMaster
        expr: max(master_failures_tolerated and on (instance) master_spare_expected == 1) == 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The loss of one more master would stop the cluster.
          runbook: docs/operate/alerts.md#holdfastnosparemaster

      - alert: HoldfastMasterBehind
        expr: |
          scalar(max(master_raft_committed_index)) - master_raft_applied_index > 10000
          unless on (instance) holdfast:removed_masters
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Master {{ $labels.instance }} is {{ $value }} log entries behind.
          runbook: docs/operate/alerts.md#holdfastmasterbehind

      - record: holdfast:unplanned_elections
        expr: max(master_unplanned_elections_total)

      # Below feature level 16, elections have no recorded cause, so every term counts.
      - alert: HoldfastElections
        expr: |
          holdfast:unplanned_elections - min_over_time(holdfast:unplanned_elections[1h]) > 3
          or (max(master_raft_term) - max(master_raft_term offset 1h) > 3 unless on () master_unplanned_elections_total)
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} unplanned elections in the last hour."
          runbook: docs/operate/alerts.md#holdfastelections

      - alert: HoldfastMasterStalled
        expr: master_raft_stalled_seconds{cause!~"disk|catch_up"} > 0
        for: 15s
        labels: {severity: critical}
        annotations:
          summary: "Master {{ $labels.instance }} is stalled: {{ $labels.cause }}."
          runbook: docs/operate/alerts.md#holdfastmasterstalled

      - alert: HoldfastLeaderGaveWay
        expr: increase(master_raft_resignations_total[15m]) > 0 unless on (instance) holdfast:removed_masters
        labels: {severity: warning}
        annotations:
          summary: "Master {{ $labels.instance }} gave way as leader: {{ $labels.cause }}."
          runbook: docs/operate/alerts.md#holdfastleadergaveway

      - alert: HoldfastDiskStalled
        expr: master_raft_disk_stalled_seconds > 0
        for: 15s
        labels: {severity: critical}
        annotations:
          summary: A disk write on master {{ $labels.instance }} is stalled.
          runbook: docs/operate/alerts.md#holdfastdiskstalled

      - alert: HoldfastDiskSlow
        expr: master_raft_fsync_p99_seconds > master_raft_election_timeout_seconds / 4
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The p99 fsync latency of master {{ $labels.instance }} is {{ $value }} s.
          runbook: docs/operate/alerts.md#holdfastdiskslow

      - alert: HoldfastDiskFull
        expr: master_raft_disk_full == 1
        labels: {severity: critical}
        annotations:
          summary: The disk of master {{ $labels.instance }} is full.
          runbook: docs/operate/alerts.md#holdfastdiskfull

      - alert: HoldfastDamagedFile
        expr: master_raft_damaged_files > 0
        labels: {severity: warning}
        annotations:
          summary: Master {{ $labels.instance }} has found damage in its files.
          runbook: docs/operate/alerts.md#holdfastdamagedfile

      - alert: HoldfastStateDiffers
        expr: master_raft_quarantined == 1 or increase(master_raft_divergences_total[1h]) > 0
        labels: {severity: critical}
        annotations:
          summary: The state of master {{ $labels.instance }} diverged from the majority.
          runbook: docs/operate/alerts.md#holdfaststatediffers

      - alert: HoldfastAlarm
        expr: max(master_alarms) > max(master_alarms offset 1h)
        labels: {severity: critical}
        annotations:
          summary: The masters raised a new alarm.
          runbook: docs/operate/alerts.md#holdfastalarm

      - alert: HoldfastOpenFiles
        expr: process_open_fds{job="holdfast-master"} / process_max_fds > 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Master {{ $labels.instance }} is using over 80% of its file descriptors.
          runbook: docs/operate/alerts.md#holdfastopenfiles

      # The total is for a leader of release 0.5.0, which names no hosts.
      - alert: HoldfastAgentsAway
        expr: |
          count by (agent, host) (master_agent_absent_timestamp_seconds{kind!="planned"})
          or (sum(master_agents{state=~"disconnected|unreachable"}) > 0 unless on () master_agents_absent)
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ with $labels.host }}The agent on {{ . }} is{{ else }}{{ $value }} agents are{{ end }} disconnected or unreachable."
          runbook: docs/operate/alerts.md#holdfastagentsaway

      - alert: HoldfastAgentOutOfService
        expr: time() - min by (agent, host, cause) (master_agent_absent_timestamp_seconds{kind="planned"}) > 86400
        labels: {severity: info}
        annotations:
          summary: The {{ $labels.cause }} of {{ $labels.host }} began {{ $value | humanizeDuration }} ago.
          runbook: docs/operate/alerts.md#holdfastagentoutofservice

      - alert: HoldfastOperationsPending
        expr: time() - master_operations_oldest_pending_timestamp_seconds > 300
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: An agent has not confirmed an operation for {{ $value }} s.
          runbook: docs/operate/alerts.md#holdfastoperationspending

      # The agent's own count covers the volumes that no leader names.
      - alert: HoldfastVolumesUnavailable
        expr: |
          holdfast:volumes_unavailable or (agent_volumes_unavailable > 0
            unless agent_volumes_unavailable <= on (instance) group_left count by (instance) (holdfast:volumes_unavailable))
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Agent {{ $labels.instance }} cannot use {{ or $labels.volume "some volumes" }}.
          runbook: docs/operate/alerts.md#holdfastvolumesunavailable

      - alert: HoldfastVolumesOverSize
        expr: |
          holdfast:volumes_over_size or (agent_volumes_over_size > 0
            unless agent_volumes_over_size <= on (instance) group_left count by (instance) (holdfast:volumes_over_size))
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Agent {{ $labels.instance }} has too much data in {{ or $labels.volume "some volumes" }}.
          runbook: docs/operate/alerts.md#holdfastvolumesoversize

      - alert: HoldfastVolumeNearlyFull
        expr: |
          max by (agent, role, service, volume) (
            master_volume_used_ratio * ignoring (address, service) group_left (service) master_volume_info
            or ignoring (service) master_volume_used_ratio) >= 0.9
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Volume {{ $labels.volume }} is {{ $value | humanizePercentage }} full.
          runbook: docs/operate/alerts.md#holdfastvolumenearlyfull

      # Here and below, the total is for a leader of release 0.4.0, which names no services.
      - alert: HoldfastServicesFailing
        expr: |
          max by (role, service) (master_service_faults{fault="failing"}) > 0
          or (sum(master_services{state=~"degraded|halted"}) > 0 unless on () master_service_faults)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: An instance of {{ or $labels.service "a service" }} is failing, or its update is halted.
          runbook: docs/operate/alerts.md#holdfastservicesfailing

      - alert: HoldfastVolumeLeftovers
        expr: agent_volume_leftovers > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: Agent {{ $labels.instance }} keeps the data of {{ $value }} earlier volumes.
          runbook: docs/operate/alerts.md#holdfastvolumeleftovers

      - alert: HoldfastAgentDiskFull
        expr: agent_disk_full == 1
        labels: {severity: critical}
        annotations:
          summary: The disk of the work directory of agent {{ $labels.instance }} is full.
          runbook: docs/operate/alerts.md#holdfastagentdiskfull

      - alert: HoldfastAgentDiskHung
        expr: max by (agent, path) (master_agent_disk_hung) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The disk of {{ $labels.path }} on agent {{ $labels.agent }} completes no writes.
          runbook: docs/operate/alerts.md#holdfastagentdiskhung

      - alert: HoldfastAgentDiskFailed
        expr: max by (agent, path) (master_agent_disk_failed) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Writes to the disk of {{ $labels.path }} on agent {{ $labels.agent }} fail.
          runbook: docs/operate/alerts.md#holdfastagentdiskfailed

      - alert: HoldfastServicesDown
        expr: |
          max by (role, service) (master_service_faults{fault="down"}) > 0
          or (sum(master_services_down) > 0 unless on () master_service_faults)
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: No instance of {{ or $labels.service "a service" }} is healthy.
          runbook: docs/operate/alerts.md#holdfastservicesdown

      - alert: HoldfastSnapshotFailing
        expr: master_scheduled_snapshot_failing == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Master {{ $labels.instance }} cannot save its scheduled backup.
          runbook: docs/operate/alerts.md#holdfastsnapshotfailing

      - alert: HoldfastNoRecentSnapshot
        expr: |
          count(master_failures_tolerated) unless count(master_scheduled_snapshot_failing == 0)
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: No master has a recent backup that verifies.
          runbook: docs/operate/alerts.md#holdfastnorecentsnapshot

      - alert: HoldfastCrashLoop
        expr: |
          max by (role, service) (master_service_faults{fault="crashing"}) > 0
          or (sum(master_service_instances_crashing) > 0 unless on () master_service_faults)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: An instance of {{ or $labels.service "a service" }} keeps exiting.
          runbook: docs/operate/alerts.md#holdfastcrashloop

      - alert: HoldfastServicesUnauthorized
        expr: |
          max by (role, service) (master_service_faults{fault="unauthorized"}) > 0
          or (sum(master_services_unauthorized) > 0 unless on () master_service_faults)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The ACLs keep {{ or $labels.service "a service" }} from restarting its instances.
          runbook: docs/operate/alerts.md#holdfastservicesunauthorized

      - alert: HoldfastBackupFailed
        expr: |
          max by (role, service) (master_service_faults{fault="backup_failed"}) > 0
          or (sum(master_backups_failed) > 0 unless on () master_service_faults)
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: A backup of {{ or $labels.service "a service" }} has failed or is damaged.
          runbook: docs/operate/alerts.md#holdfastbackupfailed

      - alert: HoldfastBackupOverdue
        expr: |
          max by (role, service) (master_service_faults{fault="backup_overdue"}) > 0
          or (sum(master_backups_overdue) > 0 unless on () master_service_faults)
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: A backup of {{ or $labels.service "a service" }} is overdue.
          runbook: docs/operate/alerts.md#holdfastbackupoverdue

      # Adds the role, if the principal may view it.
      - record: holdfast:proven_backup_timestamp_seconds
        expr: |
          max by (role, service, service_instance) (
            master_instance_proven_backup_timestamp_seconds + ignoring (role) group_left (role) 0 * master_instance_healthy
            or ignoring (role) master_instance_proven_backup_timestamp_seconds)

      - alert: HoldfastNoProvenBackup
        expr: holdfast:proven_backup_timestamp_seconds == 0
        for: 2h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.service_instance }} has no backup that another agent has read."
          runbook: docs/operate/alerts.md#holdfastnoprovenbackup

      - alert: HoldfastProvenBackupOld
        expr: time() - (holdfast:proven_backup_timestamp_seconds > 0) > 2 * 86400
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The newest proven backup of {{ $labels.service_instance }} is {{ $value | humanizeDuration }} old.
          runbook: docs/operate/alerts.md#holdfastprovenbackupold

      - alert: HoldfastAgentDiskNearlyFull
        expr: max by (agent, path) (master_agent_disk_used_ratio) >= 0.9
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The disk of {{ $labels.path }} on agent {{ $labels.agent }} is nearly full.
          runbook: docs/operate/alerts.md#holdfastagentdisknearlyfull

      - alert: HoldfastCertificateExpires
        expr: master_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: A certificate of {{ or $labels.agent $labels.instance }} has less than 14 days left.
          runbook: docs/operate/alerts.md#holdfastcertificateexpires

      - alert: HoldfastCertificateWrongHost
        expr: master_certificate_wrong_host == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: A certificate of {{ or $labels.agent $labels.instance }} does not name its host.
          runbook: docs/operate/alerts.md#holdfastcertificatewronghost

      - alert: HoldfastFrameworkDown
        expr: min by (framework, name) (master_framework_down_remaining_seconds)
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: >-
            Framework {{ $labels.name }} is down, with
            {{ range printf "max(master_framework_down_tasks{framework=%q})" $labels.framework | query }}{{ .Value }}{{ end }} tasks and
            {{ range printf "max(master_framework_down_volumes{framework=%q})" $labels.framework | query }}{{ .Value }}{{ end }} volumes.
            In {{ $value | humanizeDuration }} it is removed, and its tasks are killed.
          runbook: docs/operate/alerts.md#holdfastframeworkdown

      # A scheduler in a crash loop is never down for long enough to raise the alert above.
      - alert: HoldfastFrameworkRefused
        expr: max by (framework, name) (master_framework_refused)
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: The masters refuse the subscription or a role of framework {{ $labels.name }}.
          runbook: docs/operate/alerts.md#holdfastframeworkrefused

      - alert: HoldfastDrillFailed
        expr: max(master_drill_failed and on (instance) holdfast:reference_master) == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: A failover drill has failed, and none has passed since.
          runbook: docs/operate/alerts.md#holdfastdrillfailed

      - alert: HoldfastDrillOverdue
        expr: time() - max(master_drill_overdue_timestamp_seconds and on (instance) holdfast:reference_master) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: A scheduled failover drill is {{ $value | humanizeDuration }} overdue.
          runbook: docs/operate/alerts.md#holdfastdrilloverdue

      - alert: HoldfastHealingRefused
        expr: max(master_healing_refused and on (instance) holdfast:reference_master) == 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: Healing has refused its next step for a lost machine.
          runbook: docs/operate/alerts.md#holdfasthealingrefused

      - alert: HoldfastHealingFailed
        expr: max(master_healing_failed and on (instance) holdfast:reference_master) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: A power cycle or another step of healing has failed.
          runbook: docs/operate/alerts.md#holdfasthealingfailed

      - alert: HoldfastHealingLostWrites
        expr: max(master_healing_lost_writes and on (instance) holdfast:reference_master) == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: Healing has recovered a service from a backup, without its later writes.
          runbook: docs/operate/alerts.md#holdfasthealinglostwrites

      - alert: HoldfastRepeatedPowerCycles
        expr: max by (agent, host) (master_healing_power_cycles and on (instance) holdfast:reference_master) > 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: Healing has cycled the power of {{ $labels.host }} {{ $value }} times within a week.
          runbook: docs/operate/alerts.md#holdfastrepeatedpowercycles

      # After an outage of the masters, the timers need some time for their next run.
      - alert: HoldfastTimerStopped
        expr: |
          time() - max by (principal, host) (
            master_timer_overdue_timestamp_seconds and on (instance) holdfast:reference_master
          ) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: A success of the timer of {{ $labels.principal }} on {{ $labels.host }} is {{ $value | humanizeDuration }} overdue.
          runbook: docs/operate/alerts.md#holdfasttimerstopped

      # A week leaves time to try a release before giving up the way back.
      - alert: HoldfastUpgradeUnfinished
        expr: max(master_upgrade_unfinished unless on (instance) holdfast:removed_masters) == 1
        for: 7d
        labels: {severity: info}
        annotations:
          summary: An upgrade has been unfinished for a week.
          runbook: docs/operate/alerts.md#holdfastupgradeunfinished

      # The range keeps an election from restarting the week.
      - alert: HoldfastAgentsOutdated
        expr: max(max_over_time(master_agents_outdated[10m])) > 0
        for: 7d
        labels: {severity: info}
        annotations:
          summary: "{{ $value }} agents have run an earlier release than the leader for a week."
          runbook: docs/operate/alerts.md#holdfastagentsoutdated

      - alert: HoldfastHostsNotScraped
        expr: |
          label_replace(
            max(master_raft_masters and on (instance) holdfast:reference_master)
              - count(up{job="holdfast-master"} unless on (instance) holdfast:removed_masters) > 0,
            "kind", "master", "", "")
          or label_replace(
            max(master_agents{state="connected"}) - (count(agent_registered) or vector(0)) > 0,
            "kind", "agent", "", "")
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Prometheus has no metrics from {{ $value }} of the {{ $labels.kind }}s.
          runbook: docs/operate/alerts.md#holdfasthostsnotscraped

      # An address that is ready and belongs to no member is a shared name.
      - alert: HoldfastDiscoveryAtRisk
        expr: |
          count(up{job="holdfast-discovery"} and on (instance) holdfast:members) == 1
          and count(holdfast:members) > 1
          unless on () (up{job="holdfast-discovery"} == 1 unless on (instance) holdfast:members)
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Only one master in Prometheus' configuration is left. Update it before that master goes.
          runbook: docs/operate/alerts.md#holdfastdiscoveryatrisk

      # A Prometheus that starts while no configured master answers has no targets at all.
      - alert: HoldfastDiscoveryLost
        expr: |
          (max(up{job="holdfast-discovery"}) == 0 or absent(master_elected))
          unless on () (master_has_leader == 0 and on (instance) holdfast:reference_master)
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: None of the masters in Prometheus' configuration is ready, so its targets are no longer updated.
          runbook: docs/operate/alerts.md#holdfastdiscoverylost
