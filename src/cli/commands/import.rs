//! `holdfast import mesos`. It only reads from Mesos, and checks every call with a dry run before
//! it sends the first.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use clap::{Args, Subcommand};
use proto::mesos::v1::master::call::Type;
use reqwest::Url;
use schema::Empty;
use schema::mesos::{
    MachineId, MaintenanceStatus, QuotaConfig, QuotaInfo, Quotas, Raw, Schedule, Weight, Window,
};
use schema::routes::Endpoint;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tls::{ClientAuth, Files, Tls};

use super::{maintenance, quota};
use crate::cli::client::Client;
use crate::cli::client::call::forward;
use crate::cli::mutation::show_dry_run;
use crate::cli::output::{Output, escape, print_data, print_line};
use crate::exit::Failure;

/// The subcommands.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Copy quota, weights and the maintenance schedule from a running Mesos master
    #[command(after_help = "Example: holdfast import mesos http://mesos1:5050 --dry-run")]
    Mesos(Mesos),
}

/// Flags of `import mesos`.
#[derive(Debug, Args)]
pub(crate) struct Mesos {
    /// Any Mesos master, as http://HOST:PORT or https://HOST:PORT
    #[arg(value_name = "URL")]
    url: String,
    /// Show and check what would be copied, without changing anything
    #[arg(long)]
    dry_run: bool,
    /// Credential file for the Mesos master; the identity for Holdfast is never sent to it
    #[arg(long, value_name = "FILE")]
    mesos_credential: Option<String>,
    /// CA certificate for verifying the Mesos master
    #[arg(long, value_name = "FILE")]
    mesos_tls_ca: Option<PathBuf>,
}

/// The settings of a Mesos cluster, in the JSON of the v1 API.
#[derive(Debug)]
struct Settings {
    quotas: Vec<Raw<QuotaConfig>>,
    weights: Vec<Raw<Weight>>,
    windows: Vec<Raw<Window>>,
    down_machines: Vec<Raw<MachineId>>,
}

/// Runs the subcommand.
pub(crate) async fn run(
    client: &mut Client,
    output: Output,
    command: Command,
) -> Result<(), Failure> {
    let Command::Mesos(flags) = command;
    let (mut mesos, prefix) = connect(&flags)?;
    let settings = Settings::fetch(&mut mesos, &prefix).await?;
    let calls = settings.calls(&client.get_path(Schedule::PATH).await?);
    for call in &calls {
        let response = client.preview(call.clone()).await?;
        if !response.failing.is_empty() {
            return show_dry_run(&response, output);
        }
    }
    for call in calls.into_iter().filter(|_| !flags.dry_run) {
        client.execute(call.into()).await?;
    }
    settings.show(output, flags.dry_run)
}

/// Returns a client for the Mesos master, and the prefix of its paths.
fn connect(flags: &Mesos) -> Result<(Client, String), Failure> {
    let usage = |flag: &str, text: String| Failure::Usage(format!("{flag}: {text}"));
    let address = address(&flags.url, flags.mesos_tls_ca.is_some());
    let (address, prefix) = address.map_err(|text| usage("URL", text.to_owned()))?;
    let credential =
        flags.mesos_credential.as_deref().map(::agent::config::read_credential).transpose();
    let credential = credential.map_err(|error| {
        usage("--mesos-credential", error.to_string().replacen("--credential: ", "", 1))
    })?;
    let files = flags.mesos_tls_ca.clone().map(|ca| Files { ca: Some(ca), ..Files::default() });
    let tls = files.map(|files| Tls::load(files, ClientAuth::Optional)).transpose();
    let tls = tls.map_err(|error| usage("--mesos-tls-ca", error.to_string()))?;
    let mut client = Client::new(vec![address], credential, tls.as_ref())?;
    client.set_quiet();
    Ok((client, prefix))
}

/// Splits a master's URL into `SCHEME://HOST:PORT` and its path, such as `/mesos` behind a proxy.
/// The error does not quote the URL, which may contain a password.
fn address(text: &str, has_ca: bool) -> Result<(String, String), &'static str> {
    const EXPECTED: &str = "expected one Mesos master, such as http://mesos1:5050";
    let (text, scheme) = (text.trim(), if has_ca { "https" } else { "http" });
    let text = if text.contains("://") { text.to_owned() } else { format!("{scheme}://{text}") };
    let url = Url::parse(&text).map_err(|_| EXPECTED)?;
    let (host, port) = url.host_str().zip(url.port_or_known_default()).ok_or(EXPECTED)?;
    let prefix = url.path().trim_end_matches('/').to_owned();
    match url.scheme() {
        _ if !url.username().is_empty() => Err("give the credentials with --mesos-credential"),
        "https" if !has_ca => Err("https needs --mesos-tls-ca"),
        "http" if has_ca => Err("--mesos-tls-ca needs https"),
        "http" | "https" => Ok((format!("{scheme}://{host}:{port}"), prefix)),
        _ => Err(EXPECTED),
    }
}

impl Settings {
    async fn fetch(mesos: &mut Client, prefix: &str) -> Result<Self, Failure> {
        let quotas = quota_configs(get(mesos, prefix, Quotas::PATH, &["configs", "infos"]).await?);
        let weights = get(mesos, prefix, Weight::PATH, &[]).await?;
        let Schedule { windows } = get(mesos, prefix, Schedule::PATH, &["windows"]).await?;
        let mut down_machines = Vec::new();
        if !windows.is_empty() {
            let keys = ["draining_machines", "down_machines"];
            let status =
                get::<MaintenanceStatus>(mesos, prefix, MaintenanceStatus::PATH, &keys).await?;
            down_machines = status.down_machines;
        }
        Ok(Self { quotas, weights, windows, down_machines })
    }

    /// Builds the calls. Machines that only `schedule` lists keep their windows.
    fn calls(&self, schedule: &Schedule) -> Vec<Endpoint<Empty>> {
        let name = |machine: &Raw<MachineId>| maintenance::name(machine).to_lowercase();
        let imported = self.windows.iter().flat_map(|window| &window.machine_ids);
        let imported: BTreeSet<String> = imported.map(name).collect();
        let kept = schedule.windows.iter().filter_map(|window| {
            let mut machines = window.machine_ids.clone();
            machines.retain(|machine| !imported.contains(&name(machine)));
            let time = &window.json["unavailability"];
            (!machines.is_empty()).then(|| json!({"machine_ids": machines, "unavailability": time}))
        });
        let windows: Vec<Value> = kept.chain(self.windows.iter().map(|it| json!(it))).collect();
        let schedule = json!({"schedule": {"windows": windows}});
        // Guarantees exceed the capacity until the agents have moved.
        let quotas = json!({"force": true, "quota_configs": self.quotas});
        let calls = [
            (self.quotas.len(), Type::UpdateQuota, quotas),
            (self.weights.len(), Type::UpdateWeights, json!({"weight_infos": self.weights})),
            (self.windows.len(), Type::UpdateMaintenanceSchedule, schedule),
        ];
        let needed = calls.into_iter().filter(|(count, ..)| *count > 0);
        needed.map(|(_, kind, arguments)| forward(kind, &arguments)).collect()
    }

    fn show(&self, output: Output, is_dry_run: bool) -> Result<(), Failure> {
        let Self { quotas, weights, windows, down_machines } = self;
        for machine in down_machines.iter().map(|it| escape::line(maintenance::name(it))) {
            anstream::eprintln!(
                "warning: {machine} is down in Mesos, and that is not copied; to take it down, \
                 run: holdfast maintenance start {machine}"
            );
        }
        let data = json!({"dry_run": is_dry_run, "quotas": quotas, "weights": weights,
            "windows": windows, "down_machines": down_machines});
        if output.is_data() {
            return print_data(output, &data);
        }
        let or_none = |text: String| if text.is_empty() { "none".to_owned() } else { text };
        for config in quotas {
            let [guarantee, limit] =
                [&config.guarantees, &config.limits].map(quota::amounts).map(or_none);
            let role = &config.role;
            print_line(&format!("quota of {role}: guarantee {guarantee}; limit {limit}"))?;
        }
        for weight in weights {
            print_line(&format!("weight of {}: {}", weight.role, json!(weight.weight)))?;
        }
        for row in maintenance::windows(windows).rows {
            let length = if row[2].is_empty() { String::new() } else { format!(" for {}", row[2]) };
            print_line(&format!("maintenance of {}: from {}{length}", row[0], row[1]))?;
        }
        print_line(if quotas.is_empty() && weights.is_empty() && windows.is_empty() {
            "Mesos shows no quota, weights or maintenance schedule; nothing was changed"
        } else if is_dry_run {
            "dry run: the import would be accepted; nothing was changed"
        } else {
            "imported"
        })
    }
}

/// Reads an object whose members are lists with these keys, or a list if there are no keys.
async fn get<T: DeserializeOwned>(
    mesos: &mut Client,
    prefix: &str,
    path: &str,
    keys: &[&str],
) -> Result<T, Failure> {
    let path = &format!("{prefix}{path}");
    let context = format!("cannot read {path} from Mesos");
    let body: Value = mesos.get_path(path).await.map_err(|failure| match failure {
        Failure::Refused(text) if text.contains("(401)") => {
            Failure::Refused(format!("{context}: {text}; check --mesos-credential"))
        }
        Failure::Refused(text) | Failure::NoLeader(text) | Failure::Unknown(text) => {
            Failure::Refused(format!("{context}: {text}"))
        }
        other => other,
    })?;
    let is_list =
        |(key, value): (&String, &Value)| keys.contains(&key.as_str()) && value.is_array();
    let is_expected = if keys.is_empty() {
        body.is_array()
    } else {
        body.as_object().is_some_and(|members| members.iter().all(is_list))
    };
    let unexpected = || Failure::Refused(format!("{context}: not the response of a Mesos master"));
    serde_json::from_value(body).ok().filter(|_| is_expected).ok_or_else(unexpected)
}

/// Returns the quotas of `/quota`. Before Mesos 1.9 it has only guarantees, which are also limits.
fn quota_configs(Quotas { configs, infos }: Quotas) -> Vec<Raw<QuotaConfig>> {
    let config = |QuotaInfo { role, guarantee }| {
        let limits = guarantee.into_iter().filter_map(|it| Some((it.name, it.scalar?))).collect();
        let value = QuotaConfig { role, guarantees: BTreeMap::clone(&limits), limits };
        Raw { json: json!(value), value }
    };
    configs.unwrap_or_else(|| infos.into_iter().map(config).collect())
}
