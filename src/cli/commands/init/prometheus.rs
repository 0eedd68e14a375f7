//! The folder `prometheus/`, which holds the contents of `/etc/prometheus`: the scrape jobs, the
//! alert rules, the certificate authority and the secret of `monitor`.

use serde_json::json;

use super::access::{MONITOR, client_file, read_credential};
use super::directory::Directory;
use super::inventory::Inventory;
use crate::exit::Failure;

const RULES: &str = include_str!("../../../../packaging/prometheus/alerts.yml");
const MARKER: &str =
    "# `holdfast init` rewrites the rest of this file, unless you delete this line.";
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
    dir.write("prometheus/holdfast/monitor.secret", &credential.secret)?;
    dir.write("prometheus/holdfast/ca.pem", &authority)?;
    update(dir, "prometheus/holdfast/alerts.yml", "", RULES)?;
    update(dir, "prometheus/prometheus.yml", PREAMBLE, &jobs(inventory, &credential.principal))
}

/// The step that gives Prometheus the current masters.
pub(super) fn step(dir: &Directory, inventory: &Inventory) -> String {
    let folder = dir.path("prometheus");
    if !dir.has(&client_file(MONITOR)) {
        format!("For Prometheus: put {} back, and repeat this command", client_file(MONITOR))
    } else if inventory.in_place {
        format!("For Prometheus: start or reload it with {folder}/prometheus.yml")
    } else {
        format!(
            "For Prometheus: rsync -ab --chown=prometheus:prometheus {folder}/* \
             root@HOST:/etc/prometheus/, then reload it"
        )
    }
}

/// Replaces the text after the marker. A new file has `preamble` before the marker.
fn update(dir: &mut Directory, file: &str, preamble: &str, text: &str) -> Result<(), Failure> {
    let old = if dir.has(file) { dir.read(file)? } else { format!("{preamble}{MARKER}") };
    let Some((kept, _)) = old.split_once(MARKER) else { return Ok(()) };
    dir.write(file, &format!("{kept}{MARKER}\n{text}"))
}

fn jobs(inventory: &Inventory, principal: &str) -> String {
    let masters = inventory.master_addresses();
    let mut sources = masters.clone();
    let shared = inventory.api_names.iter().map(|name| name.address(inventory.port));
    sources.extend(shared.filter(|it| !masters.contains(it)));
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
        "  - job_name: holdfast-master
    scheme: https
    tls_config: &holdfast-tls
      ca_file: holdfast/ca.pem
    basic_auth: &holdfast-auth
      username: {username}
      password_file: holdfast/monitor.secret
    # These are targets even if no master answers. Prometheus merges equal targets.
    static_configs:
      - targets: {known}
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

  # Checks the addresses in the URLs above, for the alert HoldfastDiscoveryLost.
  - job_name: holdfast-discovery
    scheme: https
    metrics_path: /ready
    tls_config: *holdfast-tls
    static_configs:
      - targets: {asked}
",
        username = json!(principal),
        known = json!(masters),
        members = discover("host-targets?kind=master"),
        agents = discover("host-targets?kind=agent"),
        instances = discover("service-targets?port=metrics&consistency=stale"),
        asked = json!(sources),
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
}
