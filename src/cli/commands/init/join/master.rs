//! Writes the files of a joining master. Its configuration comes last and names the token, which
//! tells a repeated command that the work is done.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Component, Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use edge::address::Address;
use raft::{StartError, WorkDir};
use schema::{MasterFiles, routes};
use tls::join::{Authorities, JoinToken, Leaf, Subject, generate_key};
use toml::{Table, Value};
use toml_edit::{DocumentMut, value};

use super::{
    Identity, Joined, SYSTEM_DIR, Session, allow_for_nat, check_own_files, masters_port,
    pending_key, read, refused,
};
use crate::cli::commands::init::authority::Authority;
use crate::cli::commands::init::configs::{self, Paths, SECRETS_KEY};
use crate::cli::commands::init::directory::Directory;
use crate::cli::commands::init::edits::MACHINE;
use crate::cli::commands::init::inventory::{Host, Inventory, PORT_MAX};
use crate::exit::{Failure, error_chain};
use crate::flags::ConfigFile;
use crate::flags::shared::{Kind, is_among, is_per_host};
use crate::{MASTER, document};

const CONFIG: &str = "master.toml";
/// The user of the systemd unit.
const USER: &str = "holdfast";

pub(super) async fn join(session: &Session<'_>, token: &JoinToken) -> Result<Joined, Failure> {
    let flags = session.flags;
    let marker = format!("# It has joined with the token {}.\n", token.id());
    let old = read(&flags.out, CONFIG, |text| Ok((own_flags(text)?, text.contains(&marker))))?;
    let (old, is_done) = old.unwrap_or_default();
    let work_dir = work_dir(&flags.out, &old)?;
    if flags.port.is_some_and(|it| it > PORT_MAX) {
        return Err(Failure::Usage(format!("join: a master's port must be at most {PORT_MAX}")));
    }
    let dir = if is_done {
        check_own_files(old.get("listen").and_then(Value::as_str))?;
        Directory::open(&flags.out)?
    } else {
        let has_data = WorkDir(&work_dir).has_data();
        let has_data = has_data.map_err(|it| refused(format!("{it}; stop this host's master")))?;
        let trusted = read(&flags.out, "master/ca.pem", Authorities::parse)?;
        if has_data && !trusted.is_some_and(|it| it.overlaps(&session.authorities)) {
            return Err(refused(format!(
                "{} has the data of a master that may be of another cluster; move the data away",
                work_dir.display()
            )));
        }
        let exchange =
            session.exchange((Kind::Master, token), Identity::default(), routes::join_master);
        let (joined, key) = exchange.await?;
        let mut dir = Directory::create(&flags.out)?;
        if let Some(old) = WorkDir(&work_dir).set_aside().map_err(unusable)? {
            anstream::eprintln!("the earlier master's data is now in {}", old.display());
        }
        write_files(&mut dir, &joined, &key, &token.id())?;
        let paths = Paths { files: dir.path("master"), work_dir: work_dir.display().to_string() };
        let port = flags.port.unwrap_or_else(|| masters_port(&flags.address, &joined.masters));
        let text = config(&joined, port, &paths, old).map_err(refused)?;
        dir.write(CONFIG, &text.replacen('\n', &format!("\n{marker}"), 1))?;
        dir
    };
    dir.remove(&pending_key(Kind::Master))?;
    set_owner(&dir, &work_dir)?;
    if !raft::is_initialised(&work_dir) {
        WorkDir(&work_dir).unblock().map_err(unusable)?;
    }
    describe(session, &dir)
}

fn work_dir(out: &Path, old: &Table) -> Result<PathBuf, Failure> {
    match old.get("work-dir").and_then(Value::as_str) {
        Some(own) => Ok(PathBuf::from(own)),
        None if out == Path::new(SYSTEM_DIR) => Ok("/var/lib/holdfast/master".into()),
        None => std::path::absolute(out.join("master-data")).map_err(refused),
    }
}

/// Writes the same files for a master that is restored on a new machine.
pub(crate) fn install(file: &Path, saved: &MasterFiles, port: u16) -> Result<(), Failure> {
    let file = std::path::absolute(file).map_err(refused)?;
    let parts = file.parent().zip(file.file_name().and_then(|it| it.to_str()));
    let (out, name) =
        parts.ok_or_else(|| Failure::Usage("--config: expected a file".to_owned()))?;
    let old = read(out, name, own_flags)?.unwrap_or_default();
    let work_dir = work_dir(out, &old)?;
    let has_data = WorkDir(&work_dir).has_data();
    let has_data = has_data.map_err(|it| Failure::Refused(format!("{it}; stop the master")))?;
    // The same id means that this command is being repeated.
    if has_data && old.get("id").and_then(Value::as_integer) != saved.id.try_into().ok() {
        return Err(Failure::Refused(format!(
            "{} has a master's data, but no usable config file; repair that, or move the data away",
            work_dir.display()
        )));
    }
    let (mut dir, key) = (Directory::create(out)?, generate_key().map_err(refused)?);
    write_files(&mut dir, saved, &key, &format!("restore-{:08x}", rand::random::<u32>()))?;
    let paths = Paths { files: dir.path("master"), work_dir: work_dir.display().to_string() };
    dir.write(name, &config(saved, port, &paths, old).map_err(refused)?)?;
    set_owner(&dir, &work_dir)
}

fn describe(session: &Session<'_>, dir: &Directory) -> Result<Joined, Failure> {
    let host: Host = dir.parse("master/host.pem", |pem| {
        Leaf::from_pem(pem).and_then(|it| it.names.first()?.parse().ok()).ok_or("it names no host")
    })?;
    let (text, path) = (dir.read(CONFIG)?, dir.path(CONFIG));
    let ConfigFile { own, inherited, .. } = ConfigFile::parse(&text).map_err(refused)?;
    let id = own.get("id").and_then(Value::as_integer).unwrap_or_default();
    let mut summary = format!("joined as master {id} on {host}; wrote {path}");
    if !inherited.is_empty() {
        let names = inherited.keys().map(String::as_str).collect::<Vec<_>>().join(", ");
        summary += &format!("\nIt inherits these edits, but no file that they name: {names}.");
    }
    let next = vec![session.start_step(Kind::Master, dir)];
    Ok(Joined { host, summary, written: dir.written().to_vec(), next })
}

fn write_files(
    dir: &mut Directory,
    joined: &MasterFiles,
    key: &str,
    token_id: &str,
) -> Result<(), Failure> {
    // An earlier master's files may be the last copy of some cluster's keys.
    let secrets = dir.read(&format!("master/{SECRETS_KEY}")).ok();
    let differs = secrets.as_ref() != joined.files.get(SECRETS_KEY);
    for name in ["issuer"].into_iter().chain(differs.then_some(SECRETS_KEY)) {
        let (from, to) = (format!("master/{name}"), format!("master/before-{token_id}/{name}"));
        if dir.has(&from) && !dir.has(&to) {
            dir.rename(&from, &to)?;
        }
    }
    for (name, text) in &joined.files {
        if !Path::new(name).components().all(|it| matches!(it, Component::Normal(_))) {
            return Err(refused(format!("the master has sent a file outside its folder: {name}")));
        }
        dir.write(&format!("master/{name}"), text)?;
    }
    dir.write("master/host-key.pem", key)?;
    dir.remove("master/peer-key.pem")?;
    let lifetime = Duration::from_secs(joined.certificate_ttl_seconds);
    let (all, own) = (&joined.names[..], joined.names.get(..1).unwrap_or_default());
    for (issuer, name, names) in [("issuer", "host", all), ("peer-issuer", "peer", own)] {
        let issuer = Authority::load(dir, &format!("master/issuer/{issuer}"))?;
        issuer.issue(dir, &format!("master/{name}"), Subject::Master(names, lifetime))?;
    }
    Ok(())
}

/// Returns the lines of a configuration that are not shared settings.
fn own_flags(text: &str) -> Result<Table, String> {
    let ConfigFile { own, inherited, .. } = ConfigFile::parse(text)?;
    Ok(inherited.into_iter().chain(own).map(|(key, it)| (MASTER.canonical(&key), it)).collect())
}

/// Returns whether a restore from either of two keys files gives the same master, although each
/// may be from another leader.
pub(crate) fn restore_alike(one: &MasterFiles, other: &MasterFiles) -> bool {
    let portable = |saved: &MasterFiles| {
        let mut flags = own_flags(&saved.config).ok()?;
        flags.retain(|name, it| !is_among(MACHINE, name) && !is_per_host(name, it));
        Some((flags, ConfigFile::parse(&saved.config).ok()?.shared))
    };
    // A restore replaces the first name, which is the leader's own host.
    (&one.files, one.names.get(1..)) == (&other.files, other.names.get(1..))
        && one.certificate_ttl_seconds == other.certificate_ttl_seconds
        && portable(one).is_some_and(|it| Some(it) == portable(other))
}

/// Generates the configuration. It inherits the edits of the leader that fit any host, and those of
/// `old`, this host's earlier configuration.
fn config(joined: &MasterFiles, port: u16, paths: &Paths, old: Table) -> Result<String, String> {
    let host: Host = joined.names.first().ok_or("the master has sent no host")?.parse()?;
    let mut leader = own_flags(&joined.config)?;
    let inventory = Inventory {
        port,
        forward_to_leader: leader.contains_key("forward-to-leader"),
        timeout_spans_elections: leader.contains_key("agent-timeout-spans-elections"),
        masters: [(host.clone(), u32::try_from(joined.id).map_err(|it| it.to_string())?)].into(),
        ..Inventory::default()
    };
    let has_key = joined.files.contains_key(SECRETS_KEY);
    let text = configs::master(&inventory, &host, paths, None, has_key);
    let mut new: DocumentMut = text.parse().expect("the text was rendered from a document");
    new.remove("peers");
    new["join"] = value(format!("https://{}", joined.masters.join(",")));
    allow_for_nat(&mut new, &host, port);
    let address = |text: Option<&str>| text?.parse::<Address>().ok();
    let zk = leader.get("zk-listen").filter(|it| is_per_host("zk-listen", it));
    if let Some((zk, own)) =
        address(zk.and_then(Value::as_str)).zip(address(new["listen"].as_str()))
    {
        new["zk-listen"] = value(own.with_port(zk.port).to_string());
    }
    let text = new.to_string();
    let (mut file, generated) = (ConfigFile::parse(&text)?, document::toml(&text)?);
    file.shared = ConfigFile::parse(&joined.config)?.shared;
    leader.retain(|name, _| !is_among(MACHINE, name));
    file.inherited = leader.into_iter().chain(old).collect();
    file.inherited.retain(|name, it| !is_per_host(name, it) && generated.get(name) != Some(it));
    Ok(file.render(MASTER, &text))
}

/// Gives the files to the master's user, and also a work directory that is a new mount.
fn set_owner(dir: &Directory, work_dir: &Path) -> Result<(), Failure> {
    let succeeds =
        |it: &mut Command| it.stdout(Stdio::null()).status().is_ok_and(|it| it.success());
    let is_system =
        Path::new(SYSTEM_DIR).canonicalize().is_ok_and(|it| it == Path::new(&dir.path("")));
    if !is_system || !rustix::process::geteuid().is_root() {
        return Ok(());
    }
    if !succeeds(Command::new("id").arg(USER).stderr(Stdio::null())) {
        tracing::warn!("the user {USER} does not exist, so the files belong to root");
        return Ok(());
    }
    let mut chown = Command::new("chown");
    chown.args(["-R", &format!("{USER}:"), &dir.path("master"), &dir.path(CONFIG)]);
    if !succeeds(&mut chown) {
        let text = format!("cannot give the files to the user {USER}; repeat this command");
        return Err(refused(text));
    }
    let owner = std::fs::metadata(dir.path("master")).map_err(refused)?;
    let existing = work_dir.exists().then_some(WorkDir(work_dir));
    existing.map_or(Ok(()), |it| it.set_owner((owner.uid(), owner.gid()))).map_err(unusable)
}

fn unusable(error: StartError) -> Failure {
    refused(error_chain(error))
}

#[cfg(test)]
mod tests {
    use std::io::ErrorKind;

    use super::*;

    #[test]
    fn an_unusable_work_directory_is_reported_with_its_cause() {
        let full = "no storage space; free space on its disk or enlarge the disk, then repeat the \
                    command";
        let rows = [(ErrorKind::StorageFull, full), (ErrorKind::NotADirectory, "not a directory")];
        for (kind, cause) in rows {
            let failure = unusable(StartError::Io { path: "/m".into(), source: kind.into() });
            let Failure::Refused(text) = failure else { panic!("{kind} is not a refusal") };
            assert_eq!(text, format!("join: cannot use /m: {cause}"));
        }
    }

    #[test]
    fn a_master_inherits_only_the_edits_that_fit_its_host() {
        let leader = "id = 1\npeers = '1=a:1'\nlisten = 'a:1'\nzk_listen = 'a:7'\ndomain = 'x'\n\
                      root_submissions = false\nauthenticate-http = true\nacls = '/a'\n";
        let joined = schema::build!(MasterFiles {
            id: 101,
            names: vec!["127.0.0.9".to_owned()],
            masters: vec!["a:1".to_owned()],
            config: leader.to_owned(),
        });
        let paths = Paths { files: "/f".to_owned(), work_dir: "/w".to_owned() };
        let text = config(&joined, 5050, &paths, "id = 2\ndomain = 'y'".parse().unwrap()).unwrap();
        let ConfigFile { own, inherited, .. } = ConfigFile::parse(&text).unwrap();
        assert_eq!(inherited, "domain = 'y'\nroot-submissions = false".parse().unwrap());
        let own = ["id", "peers", "join", "zk-listen", "acls"].map(|it| own.get(it));
        let expected = serde_json::json!([101, null, "https://a:1", "127.0.0.9:7", "/f/acls.json"]);
        assert_eq!(serde_json::json!(own), expected);
    }
}
