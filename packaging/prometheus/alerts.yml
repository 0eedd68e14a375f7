# The rules for one cluster. The package installs each `runbook` below /usr/share/doc/holdfast.
# The comment above each alert becomes its section of docs/operate/alerts.md.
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

      # No master that Prometheus reaches knows a leader. The cluster accepts no changes, but tasks
      # keep running. If `holdfast status` shows a leader, [check
      # Prometheus](#holdfasthostsnotscraped).
      - alert: HoldfastNoLeader
        expr: |
          absent(master_elected == 1)
          unless on () (master_has_leader == 1 and on (instance) holdfast:reference_master)
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: The cluster has no leader and accepts no changes. Tasks keep running.
          runbook: docs/recover/runbook.md#there-is-no-leader

      # A master is unreachable, so another failure may stop the cluster. Run `systemctl status
      # holdfast-master` on its host.
      - alert: HoldfastMasterDown
        expr: up{job="holdfast-master"} == 0 unless on (instance) holdfast:removed_masters
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Master {{ $labels.instance }} is unreachable.
          runbook: docs/recover/runbook.md#a-master-is-down-or-lost

      # A master [could not lead](docs/operate/masters.md#fitness-to-lead). Remove the cause that
      # `holdfast doctor` names. Stop no master while `holdfast status` says that the cluster can
      # lose 0.
      - alert: HoldfastMasterUnfit
        expr: master_fitness{state="unfit"} == 1 unless on (instance) holdfast:removed_masters
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Master {{ $labels.instance }} could not lead, so a failover may fail.
          runbook: docs/operate/alerts.md#holdfastmasterunfit

      # For 15 minutes, the cluster could not have survived the loss of a master, because it has too
      # few [spares](docs/operate/masters.md#spare-masters). Repair the masters that `holdfast
      # doctor` names, or [add masters](docs/operate/hosts.md) until there are three. A single
      # master raises this alert only if `holdfast recover` left others behind. To stay with that
      # one master, move `recovery.json` out of its work directory and restart it.
      - alert: HoldfastNoSpareMaster
        expr: max(master_failures_tolerated and on (instance) master_spare_expected == 1) == 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The loss of one more master would stop the cluster.
          runbook: docs/recover/runbook.md#a-master-is-down-or-lost

      # A master is over 10,000 log entries behind. After long downtime, it first downloads a Raft
      # snapshot. Otherwise, check its disk latency and round-trip times in `holdfast doctor`.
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

      # There were more than three unplanned elections in an hour. Drills, transfers and orderly
      # stops do not count. `holdfast server elections` lists the causes. Look for crashes, an
      # overloaded host, packet loss or a slow disk. If you cannot remove the cause, raise
      # `--election-timeout` on all masters.
      - alert: HoldfastElections
        # Below feature level 16, elections have no recorded cause, so every term counts.
        expr: |
          holdfast:unplanned_elections - min_over_time(holdfast:unplanned_elections[1h]) > 3
          or (max(master_raft_term) - max(master_raft_term offset 1h) > 3 unless on () master_unplanned_elections_total)
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} unplanned elections in the last hour."
          runbook: docs/operate/alerts.md#holdfastelections

      # A part of a master makes no progress. [Stalls](docs/operate/masters.md#stalls) says what to
      # check for each cause. If the master still leads, no other voter could do better, so look for
      # a fault that they share.
      - alert: HoldfastMasterStalled
        expr: master_raft_stalled_seconds{cause!~"disk|catch_up"} > 0
        for: 15s
        labels: {severity: critical}
        annotations:
          summary: "Master {{ $labels.instance }} is stalled: {{ $labels.cause }}."
          runbook: docs/operate/alerts.md#holdfastmasterstalled

      # A leader gave way because of a [stall](docs/operate/masters.md#stalls). The fault may show
      # again only when that master next leads, so look for it even if the cluster works.
      - alert: HoldfastLeaderGaveWay
        expr: increase(master_raft_resignations_total[15m]) > 0 unless on (instance) holdfast:removed_masters
        labels: {severity: warning}
        annotations:
          summary: "Master {{ $labels.instance }} gave way as leader: {{ $labels.cause }}."
          runbook: docs/operate/alerts.md#holdfastleadergaveway

      # A write to a master's disk is hanging. The master gives way if it leads, and after 5 s it
      # stops voting. Check `dmesg` and the underlying storage. If the disk does not recover,
      # [replace the master](docs/operate/hosts.md#replace-a-master).
      - alert: HoldfastDiskStalled
        expr: master_raft_disk_stalled_seconds > 0
        for: 15s
        labels: {severity: critical}
        annotations:
          summary: A disk write on master {{ $labels.instance }} is stalled.
          runbook: docs/operate/alerts.md#holdfastdiskstalled

      # A master's 99th-percentile fsync latency over two minutes exceeds a quarter of the election
      # timeout. Give the master a dedicated or faster disk.
      - alert: HoldfastDiskSlow
        expr: master_raft_fsync_p99_seconds > master_raft_election_timeout_seconds / 4
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The p99 fsync latency of master {{ $labels.instance }} is {{ $value }} s.
          runbook: docs/operate/alerts.md#holdfastdiskslow

      # A master's disk is full. The master recovers when you free some space.
      - alert: HoldfastDiskFull
        expr: master_raft_disk_full == 1
        labels: {severity: critical}
        annotations:
          summary: The disk of master {{ $labels.instance }} is full.
          runbook: docs/recover/runbook.md#a-masters-disk-is-full

      # A running master has found damage in one of its files. `holdfast doctor` names the file, and
      # says whether it is repaired. Test the host's disk and memory. After the repair, a restart of
      # the master ends the alert.
      - alert: HoldfastDamagedFile
        expr: master_raft_damaged_files > 0
        labels: {severity: warning}
        annotations:
          summary: Master {{ $labels.instance }} has found damage in its files.
          runbook: docs/recover/runbook.md#a-masters-files-are-damaged

      # A master's state [diverged](docs/operate/masters.md#state-divergence) and is being rebuilt.
      # The cause is faulty memory, a faulty disk or a bug. Test the host's memory, and save the
      # ERROR log line with the two digests for a bug report.
      - alert: HoldfastStateDiffers
        expr: master_raft_quarantined == 1 or increase(master_raft_divergences_total[1h]) > 0
        labels: {severity: critical}
        annotations:
          summary: The state of master {{ $labels.instance }} diverged from the majority.
          runbook: docs/operate/alerts.md#holdfaststatediffers

      # The masters detected an inconsistency, such as an agent with a volume that they have no
      # record of. No data is deleted. The leader logs the alarm as an ERROR. If it names an agent,
      # see [Reconciling an agent](docs/operate/agents.md#reconciling-an-agent) and [Duplicate work
      # directories](docs/operate/agents.md#duplicate-work-directories).
      - alert: HoldfastAlarm
        expr: max(master_alarms) > max(master_alarms offset 1h)
        labels: {severity: critical}
        annotations:
          summary: The masters raised a new alarm.
          runbook: docs/operate/alerts.md#holdfastalarm

      # A master is using more than 80% of its file descriptors. Each agent and client connection
      # takes one. Raise `LimitNOFILE` in `holdfast-master.service`, and check for a client that
      # leaks connections.
      - alert: HoldfastOpenFiles
        expr: process_open_fds{job="holdfast-master"} / process_max_fds > 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Master {{ $labels.instance }} is using over 80% of its file descriptors.
          runbook: docs/operate/alerts.md#holdfastopenfiles

      # The agent on `host` is absent without a drain or maintenance, though its tasks may still
      # run. Check the network and `systemctl status holdfast-agent`.
      - alert: HoldfastAgentsAway
        # The total is for a leader of release 0.5.0, which names no hosts.
        expr: |
          count by (agent, host) (master_agent_absent_timestamp_seconds{kind!="planned"})
          or (sum(master_agents{state=~"disconnected|unreachable"}) > 0 unless on () master_agents_absent)
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ with $labels.host }}The agent on {{ . }} is{{ else }}{{ $value }} agents are{{ end }} disconnected or unreachable."
          runbook: docs/recover/runbook.md#a-machine-is-absent

      # A drain or maintenance of `host` began over a day ago, so no new task can use its volumes.
      # If the work is done, run `holdfast agent reactivate HOST` or `holdfast maintenance stop
      # HOST`.
      - alert: HoldfastAgentOutOfService
        expr: time() - min by (agent, host, cause) (master_agent_absent_timestamp_seconds{kind="planned"}) > 86400
        labels: {severity: info}
        annotations:
          summary: The {{ $labels.cause }} of {{ $labels.host }} began {{ $value | humanizeDuration }} ago.
          runbook: docs/recover/runbook.md#a-machine-is-absent

      # A connected agent has not confirmed an operation for five minutes. `holdfast operation list
      # --field state=pending` shows the operation and the agent. Check that agent's log. The usual
      # causes are a hung disk and the deletion of a large volume.
      - alert: HoldfastOperationsPending
        expr: time() - master_operations_oldest_pending_timestamp_seconds > 300
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: An agent has not confirmed an operation for {{ $value }} s.
          runbook: docs/operate/alerts.md#holdfastoperationspending

      # A volume's directory is missing, usually because its disk is not mounted. No task starts on
      # that volume.
      - alert: HoldfastVolumesUnavailable
        # The agent's own count covers the volumes that no leader names.
        expr: |
          holdfast:volumes_unavailable or (agent_volumes_unavailable > 0
            unless agent_volumes_unavailable <= on (instance) group_left count by (instance) (holdfast:volumes_unavailable))
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Agent {{ $labels.instance }} cannot use {{ or $labels.volume "some volumes" }}.
          runbook: docs/recover/runbook.md#a-volume-is-unavailable

      # A volume without a hard limit holds more data than its size, and can fill the disk for other
      # volumes. Delete data, or [grow the volume](#holdfastvolumenearlyfull).
      - alert: HoldfastVolumesOverSize
        expr: |
          holdfast:volumes_over_size or (agent_volumes_over_size > 0
            unless agent_volumes_over_size <= on (instance) group_left count by (instance) (holdfast:volumes_over_size))
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Agent {{ $labels.instance }} has too much data in {{ or $labels.volume "some volumes" }}.
          runbook: docs/operate/alerts.md#holdfastvolumesoversize

      # A volume has used 90% of its space or inodes. If a file declares the volume or its service,
      # raise `size` there and apply the file. Otherwise, stop the volume's task and run `holdfast
      # volume grow v1 --by 1024 --reserve`.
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

      # An instance is [failing](docs/services/services.md#failures) or waiting for its agent, or an
      # update is halted. `holdfast doctor` gives the reason.
      - alert: HoldfastServicesFailing
        # Here and below, the total is for a leader of release 0.4.0, which names no services.
        expr: |
          max by (role, service) (master_service_faults{fault="failing"}) > 0
          or (sum(master_services{state=~"degraded|halted"}) > 0 unless on () master_service_faults)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: An instance of {{ or $labels.service "a service" }} is failing, or its update is halted.
          runbook: docs/operate/alerts.md#holdfastservicesfailing

      # A CREATE found the data of an earlier volume and [moved it
      # aside](docs/reference/volume-details.md#leftover-data). No reservation accounts for that
      # space. The agent's log has the path. Copy what you need, then delete the directory.
      - alert: HoldfastVolumeLeftovers
        expr: agent_volume_leftovers > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: Agent {{ $labels.instance }} keeps the data of {{ $value }} earlier volumes.
          runbook: docs/operate/alerts.md#holdfastvolumeleftovers

      # An agent's disk is full. Look for volumes over their size with `holdfast doctor`, and for
      # large sandboxes below `slaves/` in the work directory.
      - alert: HoldfastAgentDiskFull
        expr: agent_disk_full == 1
        labels: {severity: critical}
        annotations:
          summary: The disk of the work directory of agent {{ $labels.instance }} is full.
          runbook: docs/recover/runbook.md#an-agents-disk-is-full-or-failing

      # An agent's test write has hung for over eight seconds. Tasks on that disk can be neither
      # stopped nor moved. Check `dmesg`, and look for a file system that a backup tool left frozen.
      - alert: HoldfastAgentDiskHung
        expr: max by (agent, path) (master_agent_disk_hung) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The disk of {{ $labels.path }} on agent {{ $labels.agent }} completes no writes.
          runbook: docs/recover/runbook.md#an-agents-disk-is-full-or-failing

      # An agent's disk returns errors or has become read-only. Check `dmesg`.
      - alert: HoldfastAgentDiskFailed
        expr: max by (agent, path) (master_agent_disk_failed) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Writes to the disk of {{ $labels.path }} on agent {{ $labels.agent }} fail.
          runbook: docs/recover/runbook.md#an-agents-disk-is-full-or-failing

      # A service has no healthy instance. `holdfast doctor` gives the reason. If a machine is lost,
      # [recover the instance](docs/backups/backups.md#an-agent-is-lost) from its backup. `holdfast
      # service replace` is the last resort, because the new instance has empty volumes.
      - alert: HoldfastServicesDown
        expr: |
          max by (role, service) (master_service_faults{fault="down"}) > 0
          or (sum(master_services_down) > 0 unless on () master_service_faults)
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: No instance of {{ or $labels.service "a service" }} is healthy.
          runbook: docs/operate/alerts.md#holdfastservicesdown

      # A scheduled [backup of the masters](docs/backups/restoring.md#scheduled-backups) has failed.
      # `holdfast doctor` prints the error. The master retries every minute, and keeps its earlier
      # files.
      - alert: HoldfastSnapshotFailing
        expr: master_scheduled_snapshot_failing == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Master {{ $labels.instance }} cannot save its scheduled backup.
          runbook: docs/operate/alerts.md#holdfastsnapshotfailing

      # Every master fails to save its [scheduled
      # backup](docs/backups/restoring.md#scheduled-backups), or none has a schedule. `holdfast
      # doctor` says which. If a timer of yours runs `holdfast snapshot save` instead, remove this
      # rule.
      - alert: HoldfastNoRecentSnapshot
        expr: |
          count(master_failures_tolerated) unless count(master_scheduled_snapshot_failing == 0)
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: No master has a recent backup that verifies.
          runbook: docs/operate/alerts.md#holdfastnorecentsnapshot

      # An instance has exited at least three times within an hour. `holdfast doctor` gives the
      # command that prints its last output. The alert ends with a new revision, or when the
      # instance has lasted twice its longest recent run plus 90 seconds.
      - alert: HoldfastCrashLoop
        expr: |
          max by (role, service) (master_service_faults{fault="crashing"}) > 0
          or (sum(master_service_instances_crashing) > 0 unless on () master_service_faults)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: An instance of {{ or $labels.service "a service" }} keeps exiting.
          runbook: docs/operate/alerts.md#holdfastcrashloop

      # A service's [principal](docs/services/services.md#permissions-and-quota) has lost a
      # permission, so an instance that exits stays down. Restore the permission that `holdfast
      # doctor` names, or apply the unchanged file as another principal.
      - alert: HoldfastServicesUnauthorized
        expr: |
          max by (role, service) (master_service_faults{fault="unauthorized"}) > 0
          or (sum(master_services_unauthorized) > 0 unless on () master_service_faults)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The ACLs keep {{ or $labels.service "a service" }} from restarting its instances.
          runbook: docs/operate/alerts.md#holdfastservicesunauthorized

      # A [backup](docs/backups/backups.md) failed or is unreadable, or its target is unusable.
      # Remove the cause that `holdfast doctor` names, then repeat `holdfast backup create` or
      # `holdfast backup verify`.
      - alert: HoldfastBackupFailed
        expr: |
          max by (role, service) (master_service_faults{fault="backup_failed"}) > 0
          or (sum(master_backups_failed) > 0 unless on () master_service_faults)
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: A backup of {{ or $labels.service "a service" }} has failed or is damaged.
          runbook: docs/operate/alerts.md#holdfastbackupfailed

      # A scheduled backup is late. `holdfast backup jobs` shows whether its job is slow, blocked or
      # failing.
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

      # An instance has no [proven backup](docs/backups/backups.md#proven-and-verified), so the loss
      # of its machine may cost all its data. `holdfast doctor` says why.
      - alert: HoldfastNoProvenBackup
        expr: holdfast:proven_backup_timestamp_seconds == 0
        for: 2h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.service_instance }} has no backup that another agent has read."
          runbook: docs/operate/alerts.md#holdfastnoprovenbackup

      # An instance's newest proven backup is older than two days. Follow `holdfast doctor`, or fit
      # the rule to your schedule.
      - alert: HoldfastProvenBackupOld
        expr: time() - (holdfast:proven_backup_timestamp_seconds > 0) > 2 * 86400
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The newest proven backup of {{ $labels.service_instance }} is {{ $value | humanizeDuration }} old.
          runbook: docs/operate/alerts.md#holdfastprovenbackupold

      # An agent's disk has used 90% of its space or inodes. Enlarge the disk, free space, or [move
      # volumes](docs/volumes/moving-volumes.md) to another agent.
      - alert: HoldfastAgentDiskNearlyFull
        expr: max by (agent, path) (master_agent_disk_used_ratio) >= 0.9
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The disk of {{ $labels.path }} on agent {{ $labels.agent }} is nearly full.
          runbook: docs/operate/alerts.md#holdfastagentdisknearlyfull

      # A certificate or its authority expires within 14 days. New connections will then fail.
      # [Renew the certificates](docs/operate/certificates.md#renewal). A host that renews its own
      # certificate logs why that fails.
      - alert: HoldfastCertificateExpires
        expr: master_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: A certificate of {{ or $labels.agent $labels.instance }} has less than 14 days left.
          runbook: docs/operate/alerts.md#holdfastcertificateexpires

      # A certificate does not name its host, often because another host's files were copied.
      # Install the right certificate; no restart is needed.
      - alert: HoldfastCertificateWrongHost
        expr: master_certificate_wrong_host == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: A certificate of {{ or $labels.agent $labels.instance }} does not name its host.
          runbook: docs/operate/alerts.md#holdfastcertificatewronghost

      # A framework with tasks or volumes [is not
      # subscribed](docs/mesos/frameworks.md#a-framework-that-is-down), so nothing restarts its
      # tasks. Start its scheduler before the failover timeout kills them. If the framework is
      # retired, run `holdfast framework teardown NAME`.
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

      # The masters refuse the SUBSCRIBE or UPDATE_FRAMEWORK of a framework with tasks or volumes.
      # `holdfast framework inspect NAME` gives the reason, such as a role that [its
      # principal](docs/mesos/frameworks.md#a-principal-for-a-framework) lacks.
      - alert: HoldfastFrameworkRefused
        # A scheduler in a crash loop is never down for long enough to raise the alert above.
        expr: max by (framework, name) (master_framework_refused)
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: The masters refuse the subscription or a role of framework {{ $labels.name }}.
          runbook: docs/operate/alerts.md#holdfastframeworkrefused

      # A scheduled or manual [drill](docs/operate/drills.md#results) has failed, so a real failover
      # may fail too. `holdfast drill results` gives the reason. The alert ends when a drill passes,
      # so remove the cause and run `holdfast drill live`.
      - alert: HoldfastDrillFailed
        expr: max(master_drill_failed and on (instance) holdfast:reference_master) == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: A failover drill has failed, and none has passed since.
          runbook: docs/operate/alerts.md#holdfastdrillfailed

      # No drill has passed for 1.25 times the [scheduled
      # interval](docs/operate/drills.md#scheduled-drills). `holdfast drill results` says why drills
      # were skipped. If no drill ran, read `journalctl -u holdfast-drill` on the timer's host. If
      # you have disabled the timer, run `holdfast drill schedule off`.
      - alert: HoldfastDrillOverdue
        expr: time() - max(master_drill_overdue_timestamp_seconds and on (instance) holdfast:reference_master) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: A scheduled failover drill is {{ $value | humanizeDuration }} overdue.
          runbook: docs/operate/alerts.md#holdfastdrilloverdue

      # [Healing](docs/operate/healing.md) has not taken its next step for five minutes, for example
      # because several agents are absent, or the host still answers. `holdfast doctor` gives the
      # reason. Remove the cause, or follow its steps for the [lost
      # machine](docs/operate/absences.md).
      - alert: HoldfastHealingRefused
        expr: max(master_healing_refused and on (instance) holdfast:reference_master) == 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: Healing has refused its next step for a lost machine.
          runbook: docs/operate/alerts.md#holdfasthealingrefused

      # A power cycle or a later step has failed. `holdfast doctor` gives the reason, and
      # `journalctl -u holdfast-heal` on the timers' hosts has the program's output. Check the
      # machine's power: it may still run, or have stayed off. After the repair, `holdfast heal
      # --resume` allows another power cycle.
      - alert: HoldfastHealingFailed
        expr: max(master_healing_failed and on (instance) holdfast:reference_master) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: A power cycle or another step of healing has failed.
          runbook: docs/operate/alerts.md#holdfasthealingfailed

      # Healing has started to recover an instance from its backup, which lacks the later writes.
      # `holdfast doctor` names the instance. Unless the recovery was cancelled, tell its owner, and
      # keep the lost machine's disk, which may still have those writes. `holdfast heal --resume`
      # dismisses the alert.
      - alert: HoldfastHealingLostWrites
        expr: max(master_healing_lost_writes and on (instance) holdfast:reference_master) == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: Healing has recovered a service from a backup, without its later writes.
          runbook: docs/operate/alerts.md#holdfasthealinglostwrites

      # Healing has [cycled one machine several
      # times](docs/operate/healing.md#repeated-power-cycles) within a week. Check its memory, its
      # power supply and its kernel log, or drain it. After the repair, `holdfast heal --resume`
      # resets the count.
      - alert: HoldfastRepeatedPowerCycles
        expr: max by (agent, host) (master_healing_power_cycles and on (instance) holdfast:reference_master) > 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: Healing has cycled the power of {{ $labels.host }} {{ $value }} times within a week.
          runbook: docs/operate/alerts.md#holdfastrepeatedpowercycles

      # A timer of healing or of volume backups [has not succeeded](docs/operate/timers.md) for
      # longer than its unit allows. `holdfast doctor` names the unit, whose journal on that host
      # has the cause. If you have disabled the timer, run `holdfast timer retire PRINCIPAL --host
      # HOST`.
      - alert: HoldfastTimerStopped
        # After an outage of the masters, the timers need some time for their next run.
        expr: |
          time() - max by (principal, host) (
            master_timer_overdue_timestamp_seconds and on (instance) holdfast:reference_master
          ) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: A success of the timer of {{ $labels.principal }} on {{ $labels.host }} is {{ $value | humanizeDuration }} overdue.
          runbook: docs/operate/alerts.md#holdfasttimerstopped

      # An [upgrade](docs/operate/upgrading.md) has been unfinished for a week, so the fixes that
      # need its feature level are not in effect. Run `holdfast upgrade status`, upgrade the hosts
      # that it names, and then run `holdfast upgrade finish`.
      - alert: HoldfastUpgradeUnfinished
        # A week leaves time to try a release before giving up the way back.
        expr: max(master_upgrade_unfinished unless on (instance) holdfast:removed_masters) == 1
        for: 7d
        labels: {severity: info}
        annotations:
          summary: An upgrade has been unfinished for a week.
          runbook: docs/operate/alerts.md#holdfastupgradeunfinished

      # Agents have run an earlier release than the leader for a week. `holdfast upgrade status`
      # names them. Install the new release there, and restart the agents. Their tasks keep running.
      - alert: HoldfastAgentsOutdated
        # The range keeps an election from restarting the week.
        expr: max(max_over_time(master_agents_outdated[10m])) > 0
        for: 7d
        labels: {severity: info}
        annotations:
          summary: "{{ $value }} agents have run an earlier release than the leader for a week."
          runbook: docs/operate/alerts.md#holdfastagentsoutdated

      # Prometheus gets no metrics from some masters or connected agents, so their alerts cannot
      # fire. Its list of targets shows each error, such as a closed port or a wrong secret. If a
      # host is missing there, [update Prometheus](docs/operate/monitoring.md#update-prometheus).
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

      # Only one of the masters that Prometheus asks for targets is left. [Update
      # Prometheus](docs/operate/monitoring.md#update-prometheus) before you replace that master.
      - alert: HoldfastDiscoveryAtRisk
        # An address that is ready and belongs to no member is a shared name.
        expr: |
          count(up{job="holdfast-discovery"} and on (instance) holdfast:members) == 1
          and count(holdfast:members) > 1
          unless on () (up{job="holdfast-discovery"} == 1 unless on (instance) holdfast:members)
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Only one master in Prometheus' configuration is left. Update it before that master goes.
          runbook: docs/operate/alerts.md#holdfastdiscoveryatrisk

      # None of the masters in Prometheus' configuration is ready, usually because all were
      # replaced. Prometheus no longer finds new hosts or moved instances. [Update
      # Prometheus](docs/operate/monitoring.md#update-prometheus). If it has no targets at all, its
      # log gives the reason, such as an unreachable shared name, an old CA or a wrong secret.
      - alert: HoldfastDiscoveryLost
        # A Prometheus that starts while no configured master answers has no targets at all.
        expr: |
          (max(up{job="holdfast-discovery"}) == 0 or absent(master_elected))
          unless on () (master_has_leader == 0 and on (instance) holdfast:reference_master)
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: None of the masters in Prometheus' configuration is ready, so its targets are no longer updated.
          runbook: docs/operate/alerts.md#holdfastdiscoverylost
