//! The keys that a service file may have. Their comments become `docs/reference/service-keys.md`.

#[rustfmt::skip]
pub(super) const SERVICE: &[&str] = &[
    // Up to 48 lowercase letters, digits, `-` and `_`, starting with a letter. Names of ports and
    // volumes follow the same rule. Required.
    "name",
    // The role for which the instances reserve. Default: a team's own; otherwise required.
    "role",
    // From 0 to 10,000. Default: 1.
    "instances",
    // The Unix user, by name or number, that runs the command and owns the volumes. Default: the
    // agent's user.
    "user",
    // A container image.
    "image",
    // A script, or a list that runs without a shell. It is required without `image`. Default: the
    // image's entry point.
    "command",
    // Arguments for the image's entry point or for `command`; a script gets them as `"$@"`. An item
    // of either list may be `{template: TEXT}`. Default: the image's.
    "args",
    // Environment variables, as `{NAME: value}`. Values are taken as written, so `007` and `no`
    // need no quotes. A value may also be `{secret: NAME}` or `{template: TEXT}`.
    "env",
    // Up to 32 files that are written before each start. Each has a `path`, perhaps a `mode`, and
    // one of `content`, `template` and `secret`.
    "files",
    // Up to 32 files to fetch into the sandbox: each a URL, or `{value, executable, extract, cache,
    // output_file}`. Of the three flags, only `extract` is true by default.
    "uris",
    // Per instance: `cpus`, `mem`, `gpus`, `disk` for the sandbox, and other scalars under
    // `custom`, as in `custom: {fpga: 1}`. Required.
    "resources",
    // Up to 32, as `{sql: 5432, admin: any}`. `[sql, admin]` means `any` for each.
    "ports",
    // Up to 32 of `{name, path, size, disk}`. `disk` is `root`, `path`, `mount` or a disk's root
    // directory, and applies to new volumes and in moves.
    "volumes",
    // Up to 32 absolute paths of directories that start empty, shared by the command, init steps
    // and sidecars.
    "scratch",
    // Up to 8 steps that run in order before each start. Each takes `name`, `command`, `args`,
    // `image`, `user` and `env`, and inherits the last three from the service.
    "init",
    // Up to 8 processes that run beside the command. Each takes the keys of an init step, and
    // `resources`, which are added to the instance's.
    "sidecars",
    // A check, with exactly one of `tcp`, `http` and `command`. Without one, an instance is healthy
    // once it has run for a second.
    "health",
    // A check with the keys of `health` except `grace`. Readiness ends after `failures` failures in
    // a row, by default 1.
    "ready",
    // Time for which an updated instance and its sidecars must stay healthy before the next one
    // stops. Default: `0s`.
    "min_ready",
    // A check with the keys of `ready`, which only the primary passes.
    "primary",
    // `{join: SCRIPT, leave: SCRIPT, timeout: 1m}`: commands that add and remove members. For at
    // most 100 instances.
    "members",
    // The agents on which instances may be placed. Default: any agent.
    "placement",
    // Start or restart no instance until all are placed, so that each gets all addresses. For at
    // most 100 instances. Default: `false`.
    "wait_for_peers",
    // `serial` starts the instances by index, and stops them in reverse. Default: `parallel`.
    "order",
    // Up to 32 services that must be ready before this one starts. A cycle is refused.
    "after",
    // `{signal: SIGINT, command: SCRIPT}`. The script runs before the signal, within `stop_grace`.
    // Default: SIGTERM, or the image's signal.
    "stop",
    // Time between the stop signal and SIGKILL. Default: `30s`.
    "stop_grace",
    // The disruption budget; at least 1. Default: 1.
    "max_unavailable",
    // `{nofile: 65536, memlock: unlimited, shm: 1GiB}`: the size of an image's `/dev/shm`, and any
    // limit of `setrlimit`, both soft and hard. A plain number is in that call's unit, such as
    // bytes. Default: the agent's.
    "limits",
    // Additional Linux capabilities, such as `[IPC_LOCK]`. The ACLs treat them as root.
    "capabilities",
    // The target, schedule and method of backups.
    "backup",
    // Whether an instance on empty volumes gets its data from the others. Default: `false`.
    "replicated",
];

#[rustfmt::skip]
pub(super) const HEALTH: &[&str] = &[
    // The name of a port. A connection to it on `127.0.0.1`, `$HOLDFAST_IP` or `$HOLDFAST_HOST`
    // must succeed.
    "tcp",
    // `{port: main, path: /health}`, where the path is `/` by default. A GET must be answered with
    // a status from 200 to 399, after following redirects.
    "http",
    // A script that must exit with 0. It has the instance's user, directory and environment.
    "command",
    // Time between checks. Default: `1s`.
    "interval",
    // Time after which a check has failed, also if its process cannot be killed. Default: `5s`.
    "timeout",
    // Time after the start in which failures do not count, unless a check has passed. Default:
    // `60s`.
    "grace",
    // Consecutive failures after which the instance is restarted. Default: 10.
    "failures",
];

#[rustfmt::skip]
pub(super) const PLACEMENT: &[&str] = &[
    // With `agent`, each agent gets at most one instance. With the name of an attribute, such as
    // `rack`, each of its values does.
    "spread",
    // Allows only agents that have all these attributes, as in `{zone: a}`.
    "attributes",
    // Allows only agents with one of these hostnames or advertised addresses, as in `[db1, db2]`.
    "hosts",
];

#[rustfmt::skip]
pub(super) const BACKUP: &[&str] = &[
    // The target: an absolute directory, or `s3:URL` with a server and a bucket. It cannot lie
    // inside a repository. Required.
    "to",
    // The repositories' password, as `{secret: NAME}`. Required.
    "password",
    // The id of the access key, as `{secret: NAME}`. Required for S3.
    "access_key",
    // The secret of the access key, as `{secret: NAME}`. Required for S3.
    "secret_key",
    // The region of the S3 bucket. Default: asked from the server.
    "region",
    // The time between backups, from 1 second to 366 days. Default: only on request.
    "every",
    // Up to 1,000 each of `last`, `hourly`, `daily`, `weekly`, `monthly` and `yearly`. A period, in
    // UTC, keeps its newest backup. Default: all.
    "keep",
    // The longest freeze. Default: `1s`.
    "max_pause",
    // A command that writes the backup. It needs `restore_command`.
    "command",
    // A command that reads the backup. It needs `command`.
    "restore_command",
    // The time between verifications of the newest backup. Default: only on request.
    "verify_every",
];
