//! The folder `prometheus/`, which holds the contents of `/etc/prometheus`: the scrape jobs, the
//! alert rules, the certificate authority and the secret of `monitor`. `init` writes it from the
//! inventory, and `holdfast context prometheus` from the running cluster. The latter never touches
//! the secret, and keeps the shared names until the operator deletes the line that records them.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use clap::Args;
use edge::address::Address;
use schema::routes;
use serde_json::json;

use super::access::{MONITOR, client_file, read_credential};
use super::directory::Directory;
use super::inventory::{Host, Inventory};
use crate::cli::client::Client;
use crate::cli::commands::context::{is_self_managed, store};
use crate::cli::output::{Output, print_data, print_line};
use crate::exit::Failure;

const RULES: &str = include_str!("../../../../packaging/prometheus/alerts.yml");
const MARKER: &str =
    "# `holdfast init` rewrites the rest of this file, unless you delete this line.";
/// The start of the line that records the shared names for the next update.
const SHARED: &str = "# Shared names:";
const CONFIG_FILE: &str = "prometheus.yml";
const RULES_FILE: &str = "holdfast/alerts.yml";
const CA_FILE: &str = "holdfast/ca.pem";
const SECRET_FILE: &str = "holdfast/monitor.secret";
/// The start of a new configuration. The Alertmanager is the one in Debian's default file.
const PREAMBLE: &str = "\
global:
  scrape_interval: 15s
  evaluation_interval: 15s

alerting:
  alertmanagers:
    - static_configs:
        - targets: [\"localhost:9093\"]

rule_files:
  - holdfast/alerts.yml

scrape_configs:
  # Add your own jobs here.

";

/// Writes the folder, unless the operator has taken the credential out of the directory.
pub(super) fn write(dir: &mut Directory, inventory: &Inventory) -> Result<(), Failure> {
    if !dir.has(&client_file(MONITOR)) {
        return Ok(());
    }
    let credential = read_credential(dir, &client_file(MONITOR))?;
    let authority = dir.read("clients/ca.pem")?;
    dir.write(&format!("prometheus/{SECRET_FILE}"), &credential.secret)?;
    dir.write(&format!("prometheus/{CA_FILE}"), &authority)?;
    let mut sources = Sources {
        masters: inventory.master_addresses(),
        shared: inventory.api_names.iter().map(|name| name.address(inventory.port)).collect(),
    };
    // The Prometheus of an older cluster may never have reached the shared name.
    if !is_self_managed(Path::new(&dir.path(""))) {
        sources.shared.retain(|it| !sources.masters.contains(it));
        sources.masters.append(&mut sources.shared);
    }
    let jobs = jobs(&sources, &credential.principal);
    for (file, preamble, text) in [(RULES_FILE, "", RULES), (CONFIG_FILE, PREAMBLE, &jobs)] {
        let file = format!("prometheus/{file}");
        let old = dir.has(&file).then(|| dir.read(&file)).transpose()?;
        if let Some(new) = merge(old.as_deref(), preamble, text) {
            dir.write(&file, &new)?;
        }
    }
    Ok(())
}

/// The step that gives Prometheus the current masters.
pub(super) fn step(dir: &Directory, inventory: &Inventory) -> String {
    let folder = dir.path("prometheus");
    if !dir.has(&client_file(MONITOR)) {
        format!("For Prometheus: put {} back, and repeat this command", client_file(MONITOR))
    } else if inventory.in_place {
        format!("For Prometheus: start or reload it with {folder}/prometheus.yml")
    } else {
        format!("For Prometheus: {}, then reload it", copy_command(&folder))
    }
}

fn copy_command(folder: &str) -> String {
    format!("rsync -ab --chown=prometheus:prometheus {folder}/* root@HOST:/etc/prometheus/")
}

/// The flags of `holdfast context prometheus`.
#[derive(Debug, Args)]
pub(crate) struct Export {
    /// Directory to write or update: /etc/prometheus, a copy of it, or a new one
    #[arg(long, value_name = "DIR")]
    out: PathBuf,
    /// Shared names of the masters, to ask for targets instead of each master [default: as before]
    #[arg(long, value_name = "HOST,…", value_delimiter = ',')]
    api_name: Vec<Host>,
}

impl Export {
    pub(crate) async fn run(&self, client: &mut Client, output: Output) -> Result<(), Failure> {
        if !client.api().transport().url("", "").starts_with("https") {
            let text = "context prometheus needs a context with TLS; for a cluster without TLS, \
                        adapt /usr/share/holdfast/prometheus/prometheus.yml";
            return Err(Failure::Usage(text.to_owned()));
        }
        let members = client.get(routes::list_servers()).await?.value;
        let masters = members.into_iter().filter_map(|it| it.advertise).collect();
        let authority = client.get(routes::get_authorities()).await?.value.pem;
        let notes = self.write(masters, &authority)?;
        let folder = self.out.display().to_string();
        let steps = [copy_command(&folder), "On HOST: systemctl reload prometheus".to_owned()];
        if output.is_data() {
            return print_data(output, &json!({"out": folder, "notes": notes, "steps": steps}));
        }
        print_line(&format!("{folder}: written"))?;
        notes.iter().try_for_each(|note| print_line(&format!("note: {note}")))?;
        print_line("Next, with HOST as the host of Prometheus:")?;
        steps.iter().try_for_each(|step| print_line(&format!("  {step}")))
    }

    /// Updates the folder, and returns notes for the operator.
    fn write(&self, masters: Vec<String>, authority: &str) -> Result<Vec<String>, Failure> {
        let (config, rules) = (self.read(CONFIG_FILE)?, self.read(RULES_FILE)?);
        let earlier = |key: &str| {
            let (_, generated) = config.as_ref()?.split_once(MARKER)?;
            generated.lines().find_map(|line| line.trim().strip_prefix(key))
        };
        let Some(Address { port, .. }) = masters.first().and_then(|it| Address::parse_lenient(it))
        else {
            let text = "no master has announced its address yet; repeat this command";
            return Err(Failure::Refused(text.to_owned()));
        };
        let mut shared: Vec<_> = self.api_name.iter().map(|it| it.address(port)).collect();
        if shared.is_empty() {
            shared.extend(earlier(SHARED).unwrap_or("").split_whitespace().map(str::to_owned));
        }
        let principal = earlier("username:").map_or(MONITOR, edge::input::unquote);
        let jobs = jobs(&Sources { masters, shared }, principal);

        let mut notes = Vec::new();
        self.store(CA_FILE, authority)?;
        for (file, new) in [
            (RULES_FILE, merge(rules.as_deref(), "", RULES)),
            (CONFIG_FILE, merge(config.as_deref(), PREAMBLE, &jobs)),
        ] {
            match new {
                Some(text) => self.store(file, &text)?,
                None => notes.push(format!(
                    "{file} is unchanged, because it lacks the marked line; repeat this command \
                     with a new directory, and merge that file by hand"
                )),
            }
        }
        if config.is_none() {
            notes.push(format!(
                "{CONFIG_FILE} is new; to keep the edits on HOST, first run `rsync -a \
                 root@HOST:/etc/prometheus/ {}`, and repeat this command",
                self.out.display()
            ));
        }
        if !self.out.join(SECRET_FILE).exists() {
            notes.push(format!(
                "{SECRET_FILE} is not in this directory; HOST keeps its own, and a new \
                 Prometheus needs the secret of '{principal}' there"
            ));
        }
        Ok(notes)
    }

    fn read(&self, file: &str) -> Result<Option<String>, Failure> {
        match edge::input::read_file(self.out.join(file)) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            other => other.map(Some).map_err(|error| self.failure(file, &error)),
        }
    }

    fn store(&self, file: &str, text: &str) -> Result<(), Failure> {
        store(&self.out.join(file), text, 0o666).map_err(|error| self.failure(file, &error))
    }

    fn failure(&self, file: &str, error: &std::io::Error) -> Failure {
        Failure::Refused(format!("{}: {error}", self.out.join(file).display()))
    }
}

/// Replaces the text after the marker, unless the operator has deleted that. A new file has
/// `preamble` before the marker.
fn merge(old: Option<&str>, preamble: &str, text: &str) -> Option<String> {
    let kept = old.map_or(Some(preamble), |it| Some(it.split_once(MARKER)?.0))?;
    Some(format!("{kept}{MARKER}\n{text}"))
}

/// The addresses that Prometheus could ask for targets.
struct Sources {
    masters: Vec<String>,
    shared: Vec<String>,
}

/// No job has static targets, because those would stay after a master is removed.
fn jobs(Sources { masters, shared }: &Sources, principal: &str) -> String {
    // Prometheus keeps the last answer from a removed master's address, so a shared name is better.
    let (sources, header) = if shared.iter().all(|it| masters.contains(it)) {
        (masters, String::new())
    } else {
        (shared, format!("  {SHARED} {}\n", shared.join(" ")))
    };
    let discover = |route: &str| {
        let entries = sources.iter().map(|source| {
            format!(
                "      - url: https://{source}/api/v1/{route}
        refresh_interval: 15s
        tls_config: *holdfast-tls
        basic_auth: *holdfast-auth"
            )
        });
        entries.collect::<Vec<_>>().join("\n")
    };
    format!(
        "{header}  - job_name: holdfast-master
    scheme: https
    tls_config: &holdfast-tls
      ca_file: holdfast/ca.pem
    basic_auth: &holdfast-auth
      username: {username}
      password_file: holdfast/monitor.secret
    http_sd_configs:
{members}

  - job_name: holdfast-agent
    scheme: https
    tls_config: *holdfast-tls
    basic_auth: *holdfast-auth
    http_sd_configs:
{agents}

  # The instances that have a port named \"metrics\". They are sent no credential.
  - job_name: holdfast-instances
    http_sd_configs:
{instances}

  # Checks the addresses in the URLs above, for the alerts on discovery.
  - job_name: holdfast-discovery
    scheme: https
    metrics_path: /ready
    tls_config: *holdfast-tls
    http_sd_configs:
{members}
    relabel_configs:
      - source_labels: [__meta_url]
        regex: https?://([^/]+)/.*
        target_label: __address__
",
        username = json!(principal),
        members = discover("host-targets?kind=master"),
        agents = discover("host-targets?kind=agent"),
        instances = discover("service-targets?port=metrics&consistency=stale"),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn follows_the_masters_and_keeps_edits() {
        const FILE: &str = "prometheus/prometheus.yml";
        let folder = tempfile::tempdir().unwrap();
        let mut dir = Directory::open(folder.path()).unwrap();
        let rewrite = |dir: &mut Directory, master: &str| {
            let masters = [(master.parse().unwrap(), 1)].into();
            write(dir, &Inventory { port: 5050, masters, ..Inventory::default() }).unwrap();
            dir.read(FILE).unwrap_or_default()
        };
        assert_eq!(rewrite(&mut dir, "m1"), "");
        dir.write("clients/ca.pem", "").unwrap();
        dir.write("clients/monitor.json", r#"{"principal": "monitor", "secret": "s"}"#).unwrap();

        let edited = rewrite(&mut dir, "m1").replace("localhost", "pager");
        dir.write(FILE, &edited).unwrap();
        assert_eq!(rewrite(&mut dir, "::1"), edited.replace("m1:5050", "[::1]:5050"));

        let own = edited.replace(MARKER, "");
        dir.write(FILE, &own).unwrap();
        assert_eq!(rewrite(&mut dir, "m2"), own);
    }

    #[test]
    fn an_export_keeps_edits_the_secret_the_principal_and_the_shared_name() {
        let folder = tempfile::tempdir().unwrap();
        let mut export = Export { out: folder.path().join("new"), api_name: Vec::new() };
        let write = |export: &Export, master: &str| {
            let notes = export.write(vec![format!("{master}:5050")], master).unwrap();
            assert_eq!(export.read(CA_FILE).unwrap().unwrap(), master);
            (export.read(CONFIG_FILE).unwrap().unwrap(), notes.concat())
        };
        let (config, notes) = write(&export, "m1");
        assert!(notes.contains("is new") && notes.contains(SECRET_FILE), "{notes}");

        let edited = config.replace("localhost", "pager").replace("\"monitor\"", "\"other\"");
        export.store(CONFIG_FILE, &edited).unwrap();
        export.store(SECRET_FILE, "s").unwrap();
        assert_eq!(write(&export, "m2"), (edited.replace("m1:", "m2:"), String::new()));
        assert_eq!(export.read(SECRET_FILE).unwrap().unwrap(), "s");

        export.api_name = vec!["api".parse().unwrap()];
        let (shared, _) = write(&export, "m2");
        assert!(shared.contains("https://api:5050/") && !shared.contains("m2"), "{shared}");
        export.api_name.clear();
        assert_eq!(write(&export, "m3").0, shared);

        export.store(CONFIG_FILE, "own").unwrap();
        let (config, notes) = write(&export, "m4");
        assert!(config == "own" && notes.contains("is unchanged"), "{notes}");
    }
}
