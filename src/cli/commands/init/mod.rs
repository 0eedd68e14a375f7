//! `holdfast init`: writes the files of a secured cluster. It changes nothing on any host.
//!
//! Every form of the command updates the list of hosts and writes the files that are missing or
//! outdated, so repeating an interrupted command completes it.
//!
//! The subcommands also work in a self-managed cluster until its first `ca rotate`, but know
//! nothing of hosts that have joined by token. `init set` has no effect on a flag that `settings`
//! has ever set or unset, and `init framework` none on a principal that was updated or deleted.
//!
//! - `flags.rs`: the subcommands and their flags
//! - `inventory.rs`: the list of hosts, `cluster.toml`
//! - `settings.rs`: the flags that hosts share, `settings.toml`
//! - `edits.rs`: the operator's changes to single hosts
//! - `prometheus.rs`: the files for Prometheus
//! - `configs.rs`: the configurations of masters, agents, drivers and the operator
//! - `access.rs`: principals, their secrets and the ACLs
//! - `framework.rs`: the principals of frameworks, and the files of their drivers
//! - `authority.rs`: the certificate authorities
//! - `generate.rs`: the layout of the output directory
//! - `directory.rs`: atomic writes of private files
//! - `join/`: `holdfast join`, which gets one host's files from the masters

mod access;
mod authority;
mod configs;
mod directory;
mod edits;
mod flags;
mod framework;
mod generate;
mod inventory;
pub(crate) mod join;
pub(super) mod prometheus;
mod settings;

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use clap::ArgMatches;
use clap::parser::ValueSource;
use serde_json::json;

use self::authority::Certificates;
pub(crate) use self::configs::superseded_lines;
use self::directory::Directory;
use self::edits::Edits;
pub(crate) use self::flags::Init;
use self::flags::{Command, Create, FrameworkFlags, Hosts};
use self::generate::{CONTEXT, Generator, Replaced};
use self::inventory::{Framework, Host, Inventory};
use self::settings::{Changes, SETTINGS, Settings};
use crate::cli::output::{Output, print, print_data, table};
use crate::exit::Failure;
use crate::flags::ConfigFile;
use crate::flags::shared::Kind;

const INVENTORY: &str = "cluster.toml";
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// The directory that a command has written to, and the operator's next steps.
type Outcome = (Directory, Vec<String>);

/// Runs the command.
pub(crate) async fn run(output: Output, init: Init, matches: &ArgMatches) -> Result<(), Failure> {
    if matches.value_source("master") == Some(ValueSource::CommandLine) {
        return Err(usage("--master does not apply; name the masters' hosts with --masters"));
    }
    let (dir, mut steps) = match (init.command, init.create) {
        (Some(Command::Convert { out }), _) => convert(&out),
        (Some(Command::Add(hosts)), _) => add(&hosts),
        (Some(Command::Remove(hosts)), _) => remove(&hosts),
        (Some(Command::Replace { old, new, old_id, out }), _) => {
            replace(&out, &old, &new, old_id).await
        }
        (Some(Command::Set { changes, out }), _) => set(&out, &changes),
        (Some(Command::Renew { out, days, api_name }), _) => renew(&out, days, api_name),
        (Some(Command::Framework(flags)), _) => set_framework(flags),
        (None, Some(flags)) => create(&flags),
        (None, None) => Err(usage("--masters and --out are required")),
    }?;
    let inventory = read_inventory(&dir)?;
    steps.extend(framework::restart_steps(&dir, &inventory));
    steps.extend(edits::notes(&dir, &inventory, &read_settings(&dir, &Changes::default())?)?);
    if output.is_data() {
        return print_data(output, &json!({"written": dir.written(), "next": steps}));
    }
    let mut folders: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for file in dir.written() {
        let (folder, name) = file.rsplit_once('/').unwrap_or((".", file));
        folders.entry(folder).or_default().push(name);
    }
    let rows: Vec<_> =
        folders.into_iter().map(|(folder, names)| [folder.to_owned(), names.join(" ")]).collect();
    let summary = if rows.is_empty() {
        "all files are up to date\n".to_owned()
    } else {
        table::render(&["DIRECTORY", "WRITTEN"], &rows)
    };
    print(&format!("{summary}\nNext:\n  {}\n", steps.join("\n  ")))
}

fn create(flags: &Create) -> Result<Outcome, Failure> {
    let mut inventory = Inventory {
        port: flags.port,
        days: flags.days,
        certificate_seconds: flags.certificate_ttl,
        in_place: flags.in_place,
        forward_to_leader: true,
        timeout_spans_elections: true,
        api_names: flags.api_name.iter().cloned().collect(),
        initial_masters: flags.masters.clone(),
        ..Inventory::default()
    };
    inventory.add(&flags.masters, &flags.agents).map_err(usage)?;
    let (master_flag, agent_flag) = (flags.master_flag.clone(), flags.agent_flag.clone());
    let changes = Changes { master_flag, agent_flag, ..Changes::default() };
    // Checked before the directory is created, and read again under its lock.
    Settings::read(&flags.out, &changes)?;
    let mut dir = Directory::create(&flags.out)?;
    let settings = read_settings(&dir, &changes)?;
    if dir.has(INVENTORY) {
        let existing = read_inventory(&dir)?;
        inventory.forward_to_leader = existing.forward_to_leader;
        inventory.timeout_spans_elections = existing.timeout_spans_elections;
        inventory.frameworks.clone_from(&existing.frameworks);
        if existing != inventory {
            let text = "has other hosts or settings; use `holdfast init add`, or another --out";
            return Err(dir.failure(INVENTORY, text));
        }
        check_configs(&dir, &inventory)?;
        let old = read_settings(&dir, &Changes::default())?;
        if [Kind::Master, Kind::Agent].iter().any(|it| old.of(*it) != settings.of(*it)) {
            return Err(dir.failure(SETTINGS, "has other values; use `holdfast init set`"));
        }
    } else if !dir.is_empty_except(SETTINGS)? {
        return Err(dir.failure("", "the directory is not empty; choose another --out"));
    }
    dir.write(SETTINGS, &settings.text)?;
    save_inventory(&mut dir, &inventory)?;
    Generator::open(&mut dir, settings)?.write(&mut dir, &inventory, Certificates::Keep)?;
    let mut steps = copy_steps(&dir, &inventory);
    steps.extend(start_steps(&dir, &inventory, &flags.masters, &flags.agents));
    steps.push(import_step(&dir));
    steps.push(format!("holdfast context use {}", dir.name()));
    steps.push(prometheus::step(&dir, &inventory));
    Ok((dir, steps))
}

fn set(out: &Path, changes: &Changes) -> Result<Outcome, Failure> {
    let (mut dir, inventory, generator) = open_with(out, changes)?;
    let old = read_settings(&dir, &Changes::default());
    dir.write(SETTINGS, &generator.settings.text)?;
    generator.write(&mut dir, &inventory, Certificates::Keep)?;
    let mut steps = old.map(|old| generator.settings.notes(&old)).unwrap_or_default();
    steps.extend(copy_steps(&dir, &inventory));
    steps.push("If the masters' flags have changed, restart the masters one at a time.".into());
    steps.push("If the agents' flags have changed, restart the agents, also joined ones.".into());
    Ok((dir, steps))
}

fn add(hosts: &Hosts) -> Result<Outcome, Failure> {
    let (mut dir, mut inventory, generator) = open(&hosts.out)?;
    inventory.add(&hosts.masters, &hosts.agents).map_err(usage)?;
    save_inventory(&mut dir, &inventory)?;
    generator.write(&mut dir, &inventory, Certificates::Keep)?;
    let mut steps = Vec::new();
    for (kind, host) in Kind::label(&hosts.masters, &hosts.agents) {
        steps.extend(edits::new_host_notes(&dir, &inventory, kind, host, None)?);
    }
    steps.extend(update_steps(&dir, &inventory, hosts));
    steps.extend(start_steps(&dir, &inventory, &hosts.masters, &hosts.agents));
    let promote = |host: &Host| format!("holdfast server promote {}", inventory.masters[host]);
    steps.extend(hosts.masters.iter().map(promote));
    Ok((dir, steps))
}

fn remove(hosts: &Hosts) -> Result<Outcome, Failure> {
    let (mut dir, mut inventory, generator) = open(&hosts.out)?;
    // A repeated command finds its hosts in the archive.
    for host in &hosts.masters {
        if let Some(id) = master_number(&dir, host, "id") {
            inventory.masters.entry(host.clone()).or_insert(id);
        }
    }
    let known = hosts.agents.iter().filter(|it| dir.latest(it, "agent.toml").is_some());
    inventory.agents.extend(known.cloned());
    let ids = inventory.remove(&hosts.masters, &hosts.agents).map_err(usage)?;
    for (kind, host) in Kind::label(&hosts.masters, &hosts.agents) {
        dir.archive(kind, host)?;
    }
    generator.write(&mut dir, &inventory, Certificates::Keep)?;
    // Saved last, because a repeated command must still find the hosts.
    save_inventory(&mut dir, &inventory)?;
    let mut steps = update_steps(&dir, &inventory, hosts);
    let unless = "Unless a recovery or restore has already removed these masters:";
    steps.extend((!ids.is_empty()).then(|| unless.to_owned()));
    steps.extend(ids.iter().map(|id| format!("holdfast server remove {id}")));
    Ok((dir, steps))
}

/// On the same host, the files cannot tell a repeat without `old_id` from a second replacement. It
/// is a repeat if the new master runs. Otherwise a new id is safe, unlike a reused one: that master
/// removes whichever older member has its address.
async fn replace(
    out: &Path,
    old: &Host,
    new: &Host,
    old_id: Option<u32>,
) -> Result<Outcome, Failure> {
    let (mut dir, mut inventory, generator) = open(out)?;
    let current = inventory.masters.get(old).copied();
    let (mut old_id, mut steps) = (old_id, Vec::new());
    let may_repeat = old == new && old_id.is_none() && dir.has(&format!("removed/{old}"));
    if let Some(id) = current.filter(|_| may_repeat)
        && let Some(earlier) = master_number(&dir, old, "replaces")
    {
        if running_member(&dir, old.address(inventory.port)).await == Some(u64::from(id)) {
            old_id = Some(earlier);
            steps.push(format!("Master {id} runs and is kept. To replace it, add --old-id {id}."));
        } else {
            steps.push(format!("Master {id} does not answer as a member, so it is replaced too."));
        }
    }
    let id = old_id.or(current).or(master_number(&dir, old, "id"));
    let id = id.ok_or_else(|| usage(format!("{old} is not a master")))?;
    let (is_listed, hosts) = (inventory.masters.contains_key(new), [new.clone()]);
    // The old master may never have started, and so never have removed its own predecessor.
    let earlier = master_number(&dir, old, "replaces");
    let mut replaced = None;
    if current == Some(id) {
        if old != new && is_listed {
            return Err(usage(format!("{new} is a master already")));
        }
        let file = dir.latest(old, "master.toml").unwrap_or_else(|| Kind::Master.config(old));
        let edits = Edits::read(&dir, &inventory, Kind::Master, old, &file)?;
        inventory.masters.remove(old);
        if inventory.masters.is_empty() && old == new {
            return Err(usage(format!(
                "{old} is the last master, so a new one there would have no cluster to join; name \
                 another host, or restore a backup of the masters"
            )));
        }
        inventory.add(&hosts, &[]).map_err(usage)?;
        dir.archive(Kind::Master, old)?;
        let replaced = replaced.insert(Replaced { id, edits });
        generator.write_successor(&mut dir, &inventory, new, replaced)?;
    } else if !is_listed || master_number(&dir, new, "replaces") != Some(id) {
        return Err(usage(match current {
            Some(current) => format!("the master on {old} has the id {current}, not {id}"),
            None => format!("{old} is not a master in {INVENTORY}. {}", leftover_step(id)),
        }));
    }
    generator.write(&mut dir, &inventory, Certificates::Keep)?;
    // Saved last, because a repeated command must still find the old host.
    save_inventory(&mut dir, &inventory)?;
    let edits = replaced.as_ref().map(|it| &it.edits);
    steps.extend(edits::new_host_notes(&dir, &inventory, Kind::Master, new, edits)?);
    if old == new && replaced.is_some() {
        steps.push(format!("On {new}: stop the old master, and empty its work directory."));
    }
    let (files, to) = (dir.path(&Kind::Master.folder(new)), new.for_copying());
    let copy = format!("rsync -a --chown=holdfast:holdfast {files}* root@{to}:/etc/holdfast/");
    steps.extend((!inventory.in_place).then_some(copy));
    steps.extend(start_steps(&dir, &inventory, &hosts, &[]));
    if old != new && inventory.masters.len() == 1 {
        steps.push(format!("Keep {old} running until `holdfast server list` shows two voters."));
        steps.extend([format!("holdfast server remove {id}"), import_step(&dir)]);
    }
    steps.extend(earlier.map(leftover_step));
    steps.push(prometheus::step(&dir, &inventory));
    Ok((dir, steps))
}

fn leftover_step(id: u32) -> String {
    format!("If master {id} is still listed once its successor votes: holdfast server remove {id}")
}

/// Returns the id of the master at an address, if it answers and has joined the cluster.
async fn running_member(dir: &Directory, address: String) -> Option<u64> {
    let credential = access::read_credential(dir, &access::client_file(access::JOIN)).ok()?;
    let tls = dir.parse("clients/ca.pem", tls::join::Authorities::parse).ok()?.client().ok()?;
    let client = client::Client::new([address], Some(credential), Some(&tls)).ok()?;
    let client = client.with_deadline(Duration::ZERO);
    let server = tokio::time::timeout(PROBE_TIMEOUT, Box::pin(client.server())).await.ok()?.ok()?;
    server.members.iter().any(|it| it.id == server.id).then_some(server.id)
}

/// Reads an id from the current or last configuration of a host's master.
fn master_number(dir: &Directory, host: &Host, key: &str) -> Option<u32> {
    let text = dir.read(&dir.latest(host, "master.toml")?).ok()?;
    let own = ConfigFile::parse(&text).ok()?.own;
    u32::try_from(own.get(key)?.as_integer()?).ok()
}

fn set_framework(flags: FrameworkFlags) -> Result<Outcome, Failure> {
    let FrameworkFlags { name, roles, users, hosts, remove, out } = flags;
    let (mut dir, mut inventory, generator) = open(&out)?;
    let new = (!remove).then(|| Framework {
        roles: roles.into_iter().collect(),
        users: users.into_iter().collect(),
        hosts: hosts.into_iter().collect(),
    });
    let is_known = inventory.frameworks.contains_key(&name);
    framework::redefine(&mut dir, &mut inventory, &name, new)?;
    if remove && !is_known {
        return Ok((dir, vec![format!("Nothing: {INVENTORY} lists no framework '{name}'.")]));
    }
    save_inventory(&mut dir, &inventory)?;
    generator.write(&mut dir, &inventory, Certificates::Keep)?;
    let mut steps = copy_steps(&dir, &inventory);
    steps.push("If you have set ACLs at run time, repeat the changes to acls.json there.".into());
    steps.push("Restart the masters one at a time, if their files have changed.".into());
    if !remove {
        let file = dir.path(&framework::credential_file(&name));
        steps.push(format!("Give {name} the principal and secret in {file}"));
    }
    Ok((dir, steps))
}

fn renew(out: &Path, days: Option<u16>, api_names: Vec<Host>) -> Result<Outcome, Failure> {
    let (mut dir, mut inventory, generator) = open(out)?;
    if let Some(days) = days {
        (inventory.days, inventory.certificate_seconds) = (days, None);
    }
    if !api_names.is_empty() {
        inventory.api_names = api_names.into_iter().collect();
    }
    save_inventory(&mut dir, &inventory)?;
    generator.write(&mut dir, &inventory, Certificates::Renew)?;
    let mut steps = copy_steps(&dir, &inventory);
    let days = inventory.days;
    steps.push(if generate::is_self_managed(&dir) {
        "Masters and agents need no restart, and go on renewing their own certificates.".to_owned()
    } else {
        format!("Renew again within {days} days. Masters and agents need no restart.")
    });
    Ok((dir, steps))
}

fn convert(out: &Path) -> Result<Outcome, Failure> {
    let (mut dir, inventory, generator) = open(out)?;
    generator.convert(&mut dir, &inventory)?;
    generator.write(&mut dir, &inventory, Certificates::Renew)?;
    let mut steps =
        vec!["Run `holdfast upgrade finish` first: earlier masters refuse these ACLs.".into()];
    if !inventory.in_place {
        // The masters may have rotated their key since this directory was written.
        let copy = format!("rsync -a --exclude=secrets.key {}/HOST/*", dir.path("hosts"));
        steps.push(format!("For each host that has not joined: {copy} root@HOST:/etc/holdfast/"));
        steps.push("On each master: chown -R holdfast: /etc/holdfast/master*".to_owned());
    }
    steps.push("Restart the masters one at a time.".into());
    let actions = edge::auth::Action::SELF_MANAGEMENT.map(|it| it.key()).join(", ");
    steps.push(format!("If you have set ACLs at run time, add rules for {actions}."));
    steps.extend([
        import_step(&dir),
        "holdfast ca status".to_owned(),
        prometheus::step(&dir, &inventory),
    ]);
    Ok((dir, steps))
}

fn open(out: &Path) -> Result<(Directory, Inventory, Generator), Failure> {
    open_with(out, &Changes::default())
}

fn open_with(out: &Path, changes: &Changes) -> Result<(Directory, Inventory, Generator), Failure> {
    let mut dir = Directory::open(out)?;
    let inventory = read_inventory(&dir)?;
    check_configs(&dir, &inventory)?;
    let settings = read_settings(&dir, changes)?;
    let generator = Generator::open(&mut dir, settings)?;
    Ok((dir, inventory, generator))
}

/// Refuses lost shared settings and an agent's broken configuration, which must list the masters.
/// A master's only gets a warning, so that it holds up no renewal or replacement.
fn check_configs(dir: &Directory, inventory: &Inventory) -> Result<(), Failure> {
    let files = inventory.processes().map(|(kind, host)| (kind, kind.config(host)));
    for (kind, file) in files.filter(|(_, file)| dir.has(file)) {
        let shared = match edits::check(dir, &file) {
            Err(failure) if kind == Kind::Master => {
                let effect = "it gets no shared settings, and no host inherits its edits";
                tracing::warn!("{}; {effect}", failure.text());
                continue;
            }
            other => other?,
        };
        if !shared.is_empty() && !dir.has(SETTINGS) {
            let advice = "restore it, or create an empty one to unset them";
            let text = format!("is missing, but {file} has shared settings; {advice}");
            return Err(dir.failure(SETTINGS, text));
        }
    }
    Ok(())
}

fn read_settings(dir: &Directory, changes: &Changes) -> Result<Settings, Failure> {
    Settings::read(Path::new(&dir.path("")), changes)
}

fn read_inventory(dir: &Directory) -> Result<Inventory, Failure> {
    dir.parse(INVENTORY, Inventory::parse)
}

fn save_inventory(dir: &mut Directory, inventory: &Inventory) -> Result<(), Failure> {
    let text = toml::to_string(inventory).map_err(|error| dir.failure(INVENTORY, error))?;
    dir.write(INVENTORY, &format!("# Maintained by `holdfast init`.\n{text}"))
}

fn copy_steps(dir: &Directory, inventory: &Inventory) -> Vec<String> {
    if inventory.in_place {
        return Vec::new();
    }
    vec![
        format!("For each host: scp -rp {}/HOST/* root@HOST:/etc/holdfast/", dir.path("hosts")),
        "On each master: chown -R holdfast: /etc/holdfast/master*".to_owned(),
    ]
}

/// The steps that tell the existing hosts and the operator about a change of hosts.
fn update_steps(dir: &Directory, inventory: &Inventory, changed: &Hosts) -> Vec<String> {
    let mut steps = copy_steps(dir, inventory);
    if !changed.agents.is_empty() {
        steps.push("Restart the masters one at a time, so that they read credentials.json.".into());
    }
    if !changed.masters.is_empty() {
        steps.extend([import_step(dir), prometheus::step(dir, inventory)]);
    }
    steps
}

fn import_step(dir: &Directory) -> String {
    format!("holdfast context import {}", dir.path(CONTEXT))
}

fn start_steps(
    dir: &Directory,
    inventory: &Inventory,
    masters: &[Host],
    agents: &[Host],
) -> Vec<String> {
    let steps = Kind::label(masters, agents).map(|(kind, host)| {
        if inventory.in_place {
            format!("holdfast {kind} --config {}.toml &", dir.path(&kind.folder(host)))
        } else {
            format!("On {host}: {}", start_command(dir, kind, &kind.config(host)))
        }
    });
    steps.collect()
}

fn start_command(dir: &Directory, kind: Kind, config: &str) -> String {
    // The unit does not let a master create the directory of its backups.
    let config = dir.parse(config, crate::document::toml).unwrap_or_default();
    let backups = config.get("snapshot-dir").and_then(toml::Value::as_str);
    let prepare = backups.map(|it| format!("install -d -o holdfast '{it}' && "));
    format!("{}systemctl enable --now holdfast-{kind}", prepare.unwrap_or_default())
}

fn usage(text: impl std::fmt::Display) -> Failure {
    Failure::Usage(format!("init: {text}"))
}
