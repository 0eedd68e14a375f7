# Each alert has a runbook section with the same name in docs/operate/alerts.md.
groups:
  - name: holdfast
    rules:
      - alert: HoldfastNoLeader
        expr: absent(master_elected == 1)
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: The cluster has no leader and accepts no changes. Tasks keep running.

      - alert: HoldfastMasterDown
        expr: up{job="holdfast-master"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Master {{ $labels.instance }} is unreachable.

      - alert: HoldfastMasterUnfit
        expr: master_fitness{state="unfit"} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Master {{ $labels.instance }} could not lead, so a failover may fail.

      - alert: HoldfastMasterBehind
        expr: scalar(max(master_raft_committed_index)) - master_raft_applied_index > 10000
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Master {{ $labels.instance }} is {{ $value }} log entries behind.

      - alert: HoldfastElections
        expr: max(master_raft_term) - max(master_raft_term offset 1h) > 3
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} new Raft terms in the last hour."

      - alert: HoldfastDiskStalled
        expr: master_raft_disk_stalled_seconds > 0
        for: 15s
        labels: {severity: critical}
        annotations:
          summary: A disk write on master {{ $labels.instance }} is stalled.

      - alert: HoldfastDiskSlow
        expr: master_raft_fsync_p99_seconds > master_raft_election_timeout_seconds / 4
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The p99 fsync latency of master {{ $labels.instance }} is {{ $value }} s.

      - alert: HoldfastDiskFull
        expr: master_raft_disk_full == 1
        labels: {severity: critical}
        annotations:
          summary: The disk of master {{ $labels.instance }} is full.

      - alert: HoldfastStateDiffers
        expr: master_raft_quarantined == 1 or increase(master_raft_divergences_total[1h]) > 0
        labels: {severity: critical}
        annotations:
          summary: The state of master {{ $labels.instance }} diverged from the majority.

      - alert: HoldfastAlarm
        expr: max(master_alarms) > max(master_alarms offset 1h)
        labels: {severity: critical}
        annotations:
          summary: The masters raised a new alarm.

      - alert: HoldfastOpenFiles
        expr: process_open_fds{job="holdfast-master"} / process_max_fds > 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Master {{ $labels.instance }} is using over 80% of its file descriptors.

      - alert: HoldfastAgentsAway
        expr: sum(master_agents{state=~"disconnected|unreachable"}) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} agents are disconnected or unreachable."

      - alert: HoldfastOperationsPending
        expr: time() - master_operations_oldest_pending_timestamp_seconds > 300
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: An agent has not confirmed an operation for {{ $value }} s.

      - alert: HoldfastVolumesUnavailable
        expr: agent_volumes_unavailable > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Agent {{ $labels.instance }} cannot use {{ $value }} of its volumes.

      - alert: HoldfastVolumesOverSize
        expr: agent_volumes_over_size > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Agent {{ $labels.instance }} has {{ $value }} volumes that exceed their size.

      - alert: HoldfastVolumeNearlyFull
        expr: max by (agent, role, volume) (master_volume_used_ratio) >= 0.9
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Volume {{ $labels.volume }} is {{ $value | humanizePercentage }} full.

      - alert: HoldfastServicesFailing
        expr: sum(master_services{state=~"degraded|halted"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The cluster has {{ $value }} degraded or halted services.

      - alert: HoldfastVolumeLeftovers
        expr: agent_volume_leftovers > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: Agent {{ $labels.instance }} keeps the data of {{ $value }} earlier volumes.

      - alert: HoldfastAgentDiskFull
        expr: agent_disk_full == 1
        labels: {severity: critical}
        annotations:
          summary: The disk of the work directory of agent {{ $labels.instance }} is full.

      - alert: HoldfastAgentDiskHung
        expr: max by (agent, path) (master_agent_disk_hung) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The disk of {{ $labels.path }} on agent {{ $labels.agent }} completes no writes.

      - alert: HoldfastAgentDiskFailed
        expr: max by (agent, path) (master_agent_disk_failed) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Writes to the disk of {{ $labels.path }} on agent {{ $labels.agent }} fail.

      - alert: HoldfastServicesDown
        expr: sum(master_services_down) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: The cluster has {{ $value }} services without a healthy instance.

      - alert: HoldfastSnapshotFailing
        expr: master_scheduled_snapshot_failing == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Master {{ $labels.instance }} cannot save its scheduled backup.

      - alert: HoldfastCrashLoop
        expr: sum(master_service_instances_crashing) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The cluster has {{ $value }} instances that keep exiting.

      - alert: HoldfastServicesUnauthorized
        expr: sum(master_services_unauthorized) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The ACLs keep {{ $value }} services from restarting their instances.

      - alert: HoldfastBackupFailed
        expr: sum(master_backups_failed) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} instances have a failed or damaged backup."

      - alert: HoldfastBackupOverdue
        expr: sum(master_backups_overdue) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} instances have an overdue backup."

      - alert: HoldfastNoProvenBackup
        expr: max by (service_instance) (master_instance_proven_backup_timestamp_seconds) == 0
        for: 2h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.service_instance }} has no backup that another agent has read."

      - alert: HoldfastProvenBackupOld
        expr: time() - max by (service_instance) (master_instance_proven_backup_timestamp_seconds > 0) > 2 * 86400
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The newest proven backup of {{ $labels.service_instance }} is {{ $value | humanizeDuration }} old.

      - alert: HoldfastAgentDiskNearlyFull
        expr: max by (agent, path) (master_agent_disk_used_ratio) >= 0.9
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The disk of {{ $labels.path }} on agent {{ $labels.agent }} is nearly full.

      - alert: HoldfastCertificateExpires
        expr: master_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: A certificate of {{ or $labels.agent $labels.instance }} has less than 14 days left.

      - alert: HoldfastCertificateWrongHost
        expr: master_certificate_wrong_host == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: A certificate of {{ or $labels.agent $labels.instance }} does not name its host.
