//! The treatment of every flag of `mesos-master` and `mesos-agent` 1.11. A flag that restricts
//! access or confines tasks is honoured or refused, never ignored.

use self::Treatment::{Honoured, Ignored, Only, Refused};

/// The effect of setting a flag.
#[derive(Debug, Clone, Copy)]
pub(super) enum Treatment {
    /// It works as in Mesos, apart from the note.
    Honoured(#[cfg_attr(not(test), expect(dead_code, reason = "only for the docs"))] &'static str),
    /// The given values describe what Holdfast does. Others are refused with the advice.
    Only(&'static str, &'static str),
    /// The process starts, and logs the reason as a warning.
    Ignored(&'static str),
    /// The process exits with the advice.
    Refused(&'static str),
}

/// Names of flags, separated by spaces, and their treatment.
pub(super) type Row = (&'static str, Treatment);

/// Deprecated names with their replacements, apart from those with `slave` for `agent`.
pub(super) const FORMER_NAMES: [(&str, &str); 4] = [
    ("authenticate", "authenticate-frameworks"),
    ("user-sorter", "role-sorter"),
    ("executor-secret-key", "jwt-secret-key"),
    ("allowed-capabilities", "effective-capabilities"),
];

/// The flags of both processes.
pub(super) const BOTH: &[Row] = &[
    (
        "acls authenticate_http_readonly authenticate_http_readwrite domain external_log_file \
         hostname work_dir",
        Honoured(""),
    ),
    ("ip port", Honoured("they make up --listen, unless that is set")),
    ("advertise_ip advertise_port", Honoured("they make up --advertise, unless that is set")),
    ("logging_level", Honoured("HOLDFAST_LOG overrides it")),
    ("http_authenticators", Only("basic", "use HTTP Basic authentication")),
    (
        "log_dir logbufsecs quiet initialize_driver_logging",
        Ignored(
            "the log goes to standard error; redirect it, and name the file with \
             --external-log-file",
        ),
    ),
    ("hostname_lookup", Ignored("the hostname is never looked up; set --hostname")),
    ("memory_profiling", Ignored("there is no memory profiler")),
    ("zk_session_timeout", Ignored("no ZooKeeper session is kept")),
    ("firewall_rules", Refused("restrict endpoints with authentication and --acls")),
    ("ip_discovery_command", Refused("pass the output of the command as --ip")),
    (
        "modules modules_dir hooks master_detector",
        Refused("modules cannot be loaded; remove the flag"),
    ),
];

/// The flags of the master alone.
pub(super) const MASTER: &[Row] = &[
    (
        "authenticate_agents authenticate_frameworks authenticate_http_frameworks credentials \
         root_submissions",
        Honoured(""),
    ),
    ("authenticate_http", Honoured("it also covers read-only endpoints and frameworks")),
    (
        "agent_ping_timeout max_agent_ping_timeouts agent_reregister_timeout \
         agent_removal_rate_limit recovery_agent_removal_limit require_agent_domain",
        Honoured(""),
    ),
    (
        "allocation_interval allocator_agent_recovery_factor allocator_recovery_timeout \
         fair_sharing_excluded_resource_names filter_gpu_resources min_allocatable_resources \
         offer_timeout roles weights",
        Honoured(""),
    ),
    (
        "cluster max_operator_event_stream_subscribers registry_gc_interval \
         registry_max_agent_age registry_max_agent_count",
        Honoured(""),
    ),
    ("whitelist", Honoured("the file is read only at startup")),
    (
        "allocator",
        Only("hierarchical or HierarchicalDRF", "modules cannot be loaded; remove the flag"),
    ),
    ("role_sorter framework_sorter", Only("drf", "adjust fair shares with weights and quota")),
    ("authenticators", Only("crammd5", "list the principals in --credentials")),
    ("http_framework_authenticators", Only("basic", "list the principals in --credentials")),
    ("authorizers", Only("local", "write the rules as --acls")),
    ("quorum", Ignored("the quorum is a majority of the masters; see --peers")),
    (
        "registry registry_strict registry_fetch_timeout registry_store_timeout \
         log_auto_initialize",
        Ignored("the Raft log replaces the registry"),
    ),
    ("authentication_v0_timeout", Ignored("the timeouts of drivers are fixed")),
    ("max_completed_frameworks", Ignored("the last 50 are kept")),
    ("max_completed_tasks_per_framework", Ignored("the last 1000 are kept")),
    ("max_unreachable_tasks_per_framework", Ignored("all unreachable tasks are kept")),
    ("max_executors_per_agent", Ignored("only resources limit the number of executors")),
    (
        "offer_constraints_re2_max_mem offer_constraints_re2_max_program_size",
        Ignored("the size limit of regular expressions is fixed"),
    ),
    ("publish_per_framework_metrics", Ignored("metrics per framework are always published")),
    ("rate_limits", Ignored("calls of frameworks are not rate-limited")),
    ("webui_dir", Ignored("Mesos' web UI is not served")),
    (
        "zk master_contender",
        Refused(
            "the masters elect their leader themselves; list them in --peers, and serve zk:// \
             clients with --zk-listen",
        ),
    ),
];

/// The flags of the agent alone.
pub(super) const AGENT: &[Row] = &[
    ("master", Honoured("a zk:// URL must name the --zk-listen addresses of the masters")),
    ("attributes default_role resources reconfiguration_policy recover gc_delay", Honoured("")),
    ("gc_disk_headroom", Honoured("")),
    ("authenticate_http_executors credential http_credentials", Honoured("")),
    (
        "executor_environment_variables executor_registration_timeout \
         executor_reregistration_timeout executor_shutdown_grace_period",
        Honoured(""),
    ),
    (
        "isolation containerizers image_providers",
        Honoured("an unsupported entry is refused by name"),
    ),
    (
        "cgroups_enable_cfs cgroups_hierarchy cgroups_limit_swap cgroups_root \
         container_disk_watch_interval enforce_container_disk_quota sandbox_directory \
         xfs_project_range",
        Honoured(""),
    ),
    (
        "docker_config docker_registry docker_store_dir image_gc_config fetcher_cache_dir \
         fetcher_cache_size fetcher_stall_timeout frameworks_home",
        Honoured(""),
    ),
    ("authenticatee", Only("crammd5", "the agent authenticates with --credential")),
    ("authorizer", Only("local", "write the rules as --acls")),
    (
        "switch_user",
        Only("true", "to run all tasks as one user, start the agent as that user instead of root"),
    ),
    (
        "disallow_sharing_agent_ipc_namespace disallow_sharing_agent_pid_namespace",
        Only("false", "give tasks an image to separate their namespaces"),
    ),
    ("enforce_container_ports", Only("false", "restrict ports with the firewall of the host")),
    (
        "http_executor_domain_sockets",
        Only("false", "executors use TCP; protect it with --authenticate-http-executors"),
    ),
    ("docker_ignore_runtime", Only("false", "set the command and the environment in each task")),
    ("strict", Ignored("a corrupt checkpoint is fatal without --rebuild-checkpoint")),
    ("agent_features", Ignored("the capabilities of an agent are fixed")),
    (
        "launcher launcher_dir http_command_executor",
        Ignored("a built-in supervisor starts all tasks; see --isolation"),
    ),
    ("runtime_dir", Ignored("all state is in --work-dir")),
    (
        "systemd_enable_support systemd_runtime_directory agent_subsystems",
        Ignored("the service unit decides the cgroup of the agent"),
    ),
    (
        "registration_backoff_factor authentication_backoff_factor authentication_timeout_min \
         authentication_timeout_max",
        Ignored("the agent adapts its retries to the cluster"),
    ),
    ("recovery_timeout", Ignored("custom executors wait 15 minutes for their agent")),
    (
        "executor_reregistration_retry_interval http_heartbeat_interval cgroups_destroy_timeout",
        Ignored("this time is not configurable"),
    ),
    ("max_completed_executors_per_framework", Ignored("the last 150 executors are kept")),
    (
        "gc_non_executor_container_sandboxes disk_watch_interval",
        Ignored("whole sandboxes are removed, and free space is checked every 10 seconds"),
    ),
    ("container_logger", Ignored("output is rotated in the sandbox; see --container-log-max-size")),
    (
        "docker docker_socket docker_kill_orphans docker_mesos_image docker_remove_delay \
         docker_stop_timeout image_provisioner_backend",
        Ignored("images run without a Docker daemon; see --container-runtime"),
    ),
    (
        "docker_volume_checkpoint_dir docker_volume_chown",
        Ignored("there are no volume drivers; use persistent volumes"),
    ),
    ("appc_simple_discovery_uri_prefix appc_store_dir", Ignored("Appc images are not supported")),
    (
        "default_container_shm_size",
        Ignored("the default is 64 MB; a task can set linux_info.shm_size"),
    ),
    ("host_path_volume_force_creation", Ignored("create host paths before tasks mount them")),
    ("hadoop_home", Ignored("the fetcher has no Hadoop client; use HTTP URIs")),
    ("xfs_kill_containers", Ignored("a write beyond the quota fails")),
    (
        "perf_events perf_interval perf_duration cgroups_cpu_enable_pids_and_tids_count \
         network_cni_metrics network_enable_snmp_statistics \
         network_enable_socket_statistics_details network_enable_socket_statistics_summary",
        Ignored("the set of statistics is fixed"),
    ),
    (
        "oversubscribed_resources_interval qos_correction_interval_min revocable_cpu_low_priority",
        Ignored("there are no revocable resources"),
    ),
    (
        "check_agent_port_range_only container_ports_isolated_range \
         container_ports_watch_interval ephemeral_ports_per_container eth0_name lo_name \
         egress_flow_classifier_parent egress_unique_flow_per_container \
         network_cni_root_dir_persist domain_socket_location ip6 ip6_discovery_command",
        Ignored("tasks and executors use the network of the host"),
    ),
    (
        "network_cni_config_dir network_cni_plugins_dir default_container_dns \
         egress_rate_limit_per_container cgroups_net_cls_primary_handle \
         cgroups_net_cls_secondary_handles",
        Refused("tasks use the network of the host; configure its firewall and resolver"),
    ),
    (
        "allowed_devices bounding_capabilities effective_capabilities seccomp_config_dir \
         seccomp_profile_name",
        Refused("confine tasks with images, and restrict their users with --acls on the masters"),
    ),
    ("default_container_info", Refused("set the container in each task")),
    (
        "jwt_secret_key",
        Refused("with --authenticate-http-executors the agent generates its own key"),
    ),
    (
        "volume_gid_range",
        Refused("the agent chooses the groups of shared volumes; remove the flag"),
    ),
    (
        "nvidia_gpu_devices",
        Refused("devices are not isolated; declare the number of gpus in --resources"),
    ),
    (
        "resource_provider_config_dir csi_plugin_config_dir disk_profile_adaptor",
        Refused("declare PATH and MOUNT disks in --resources"),
    ),
    (
        "qos_controller resource_estimator secret_resolver",
        Refused("modules cannot be loaded; remove the flag"),
    ),
];
