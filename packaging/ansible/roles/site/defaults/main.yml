---
# The shared settings, by the flag's name. A null value returns a flag to its default.
holdfast_master_flags: {}
holdfast_agent_flags: {}
# Where the control machine keeps the keys for a restore, and the files for Prometheus.
holdfast_directory: ~/.local/share/holdfast/{{ holdfast_context }}
# The timers of a host: drill, heal, or volume-backup@ROLE.
holdfast_timers: []
# The flags of the timer `heal`, its program for --cycle, and that program's passwords. The last two
# are files on the control machine.
holdfast_heal_flags: --after 10mins --max-cycles 3
holdfast_power_cycle: ""
holdfast_power_conf: ""
# By role, the environment of the timer `volume-backup@ROLE`. It needs RESTIC_REPOSITORY.
holdfast_volume_backups: {}
