//! Computes the ports, directories and arguments of a new local cluster.

use std::net::Ipv4Addr;
use std::path::Path;

use chaos::cluster::{AgentEntry, Layout, MasterEntry};
use master::state::services::ports::fixable_ports;

use super::Flags;
use crate::exit::Failure;
use crate::{AGENT, MASTER};

/// Each agent's resources; fixed, so that drills behave the same on every machine.
const AMOUNTS_DEFAULT: &str = "cpus:4;mem:4096;disk:20480";

const HOST: Ipv4Addr = Ipv4Addr::LOCALHOST;
const MASTERS_DEFAULT: u16 = 3;
const AGENTS_DEFAULT: u16 = 2;
const PORT_DEFAULT: u16 = 5050;
const PEER_OFFSET: u16 = 1000;
const ZK_OFFSET: u16 = 2000;
const AGENT_OFFSET: u16 = 11;

/// The path of this program.
pub(super) fn program() -> Result<String, Failure> {
    let path = std::env::current_exe().map_err(|error| super::refused(&error))?;
    let path = path.into_os_string().into_string();
    path.map_err(|path| Failure::Refused(format!("dev: {} is not UTF-8", path.display())))
}

/// Lays a new cluster out in `dir`. Flags for the processes are checked here already, so that a
/// wrong one is seen before anything starts.
pub(super) fn layout(dir: &Path, flags: &Flags) -> Result<Layout, Failure> {
    let program = program()?;
    let port = flags.port.unwrap_or(PORT_DEFAULT);
    let masters = 1..=flags.masters.unwrap_or(MASTERS_DEFAULT);
    let agents = 1..=flags.agents.unwrap_or(AGENTS_DEFAULT);
    let http = |id: u16| format!("{HOST}:{}", port + id - 1);
    let peer = |id: u16| format!("{HOST}:{}", port + PEER_OFFSET + id - 1);
    let path = |name: &str| {
        let path = dir.join(name).into_os_string().into_string();
        path.map_err(|path| Failure::Usage(format!("dev: --dir {} is not UTF-8", path.display())))
    };
    let peers: Vec<String> = masters.clone().map(|id| format!("{id}={}", peer(id))).collect();
    let every_master: Vec<String> = masters.clone().map(http).collect();
    let mut layout = Layout::default();
    for id in masters.clone() {
        let work_dir = path(&format!("master{id}"))?;
        let log = path(&format!("master{id}.log"))?;
        let defaults = [
            ("id", id.to_string()),
            ("listen", http(id)),
            ("peer-listen", peer(id)),
            ("zk-listen", format!("{HOST}:{}", port + ZK_OFFSET + id - 1)),
            ("peers", peers.join(",")),
            ("work-dir", work_dir.clone()),
            ("external-log-file", log.clone()),
        ];
        let arguments = arguments(&defaults, &flags.master_flag);
        MASTER.parse::<master::config::Flags>(&arguments)?;
        layout.masters.push(MasterEntry {
            id: id.into(),
            http: http(id),
            peer: peer(id),
            pid: 0,
            work_dir,
            log,
            argv: argv(&program, "master", arguments),
        });
    }
    let agent_port = |number: u16| port + AGENT_OFFSET + number - 1;
    let of_masters =
        masters.flat_map(|id| [0, PEER_OFFSET, ZK_OFFSET].map(|it| port + it + id - 1));
    let all_ports = fixable_ports(of_masters.chain(agents.clone().map(agent_port)));
    for number in agents {
        let name = format!("agent{number}");
        let offset = if flags.separate_addresses { u32::from(number) } else { 0 };
        let host = Ipv4Addr::from_bits(HOST.to_bits() + offset);
        let http = format!("{host}:{}", agent_port(number));
        // Of the agents that share an address, only one can offer fixed ports.
        let ports =
            if number == 1 || flags.separate_addresses { &all_ports } else { "[31000-32000]" };
        let resources = format!("{AMOUNTS_DEFAULT};ports:{ports}");
        let (work_dir, log) = (path(&name)?, path(&format!("{name}.log"))?);
        let defaults = [
            ("master", every_master.join(",")),
            ("listen", http.clone()),
            ("work-dir", work_dir.clone()),
            ("backup-dirs", backup_dirs(&path("backups")?)),
            ("resources", flags.agent_resources.clone().unwrap_or(resources)),
            ("external-log-file", log.clone()),
        ];
        let arguments = arguments(&defaults, &flags.agent_flag);
        AGENT.parse::<agent::config::Flags>(&arguments)?;
        layout.agents.push(AgentEntry {
            name,
            http,
            pid: 0,
            work_dir,
            log,
            argv: argv(&program, "agent", arguments),
        });
    }
    Ok(layout)
}

/// Lets services keep backups in the cluster's directory, and in one that outlasts it. The flag
/// cannot hold a path with a comma.
fn backup_dirs(own: &str) -> String {
    if own.contains(',') { "/var/tmp".to_owned() } else { format!("{own},/var/tmp") }
}

/// Merges default and extra flags; an extra flag replaces the default of the same name.
fn arguments(defaults: &[(&str, String)], extra: &[String]) -> Vec<String> {
    let extra: Vec<String> = extra
        .iter()
        .map(|flag| {
            let flag = flag.trim_start_matches("--");
            let (name, value) = match flag.split_once('=') {
                Some((name, value)) => (name, Some(value)),
                None => (flag, None),
            };
            let name = name.replace('_', "-");
            value.map_or_else(|| format!("--{name}"), |value| format!("--{name}={value}"))
        })
        .collect();
    let is_replaced = |name: &str| {
        extra.iter().any(|flag| flag[2..].split('=').next().is_some_and(|given| given == name))
    };
    defaults
        .iter()
        .filter(|(name, _)| !is_replaced(name))
        .map(|(name, value)| format!("--{name}={value}"))
        .chain(extra.iter().cloned())
        .collect()
}

fn argv(program: &str, process: &str, arguments: Vec<String>) -> Vec<String> {
    [program.to_owned(), process.to_owned()].into_iter().chain(arguments).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn extra_flags_replace_and_extend() {
        let defaults = [("listen", "a:1".to_owned()), ("work-dir", "d".to_owned())];
        let extra = ["strict".to_owned(), "--listen=b:2".to_owned(), "a_b=c d".to_owned()];
        assert_eq!(
            arguments(&defaults, &extra),
            ["--work-dir=d", "--strict", "--listen=b:2", "--a-b=c d"]
        );
    }
}
