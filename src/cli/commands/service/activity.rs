//! `service events`, and the table of the instances' usage.

use agent_protocol::usage::MEGABYTE;
use schema::{InstanceUsage, routes};
use serde_json::{Value, json};

use crate::cli::client::Client;
use crate::cli::listing::Listing;
use crate::cli::output::abbreviate::shorten;
use crate::cli::output::{Output, cell, human, join, row, time};
use crate::exit::Failure;

/// Lists the events of a service, or those that concern one instance.
pub(super) async fn events(
    client: &mut Client,
    output: Output,
    name: &str,
    is_newest_first: bool,
) -> Result<String, Failure> {
    let read = async |client: &mut Client| {
        let service = super::show::find(client, name).await?.value.name;
        let found = client.find(routes::get_service_events(&service)).await?;
        Ok((service, found))
    };
    let (result, is_stale) = Box::pin(client.read_or_stale(read)).await;
    let (service, found) = result?;
    let outdated = || Failure::Refused("the leader records no events; upgrade the masters".into());
    let mut events = found.ok_or_else(outdated)?.value.events;
    events.retain(|it| service == name || it.instance.as_ref().is_none_or(|it| it == name));
    if is_newest_first {
        events.reverse();
    }
    let rows = events.iter().map(|it| {
        let message = human::translate(&it.message);
        let mut message = join(message.split(' ').map(|word| shorten(word).to_owned()), " ");
        message.extend(it.principal.as_ref().map(|principal| format!(" (by {principal})")));
        row![time::date(it.at), cell(&it.instance), it.kind, message, cell(&it.task_id)]
    });
    // Fitting the table to the screen would cut off the causes.
    Listing::new("TIME, INSTANCE, EVENT, MESSAGE | TASK", rows, json!(events))
        .stale_if(is_stale)
        .text(output, None)
}

/// Lists the used and the reserved amounts of instances, if there are any.
pub(crate) fn usage_table(instances: &[InstanceUsage]) -> Option<Listing> {
    let size = |used: Option<u64>, all: u64| {
        share(used.map(|it| it.div_ceil(MEGABYTE).to_string()), &all.div_ceil(MEGABYTE).to_string())
    };
    let rows = instances.iter().map(|it| {
        row![
            it.name,
            share(it.cpus_used.map(|used| format!("{used:.2}")), &it.cpus.to_string()),
            size(it.mem_used_bytes, it.mem_bytes),
            size(it.disk_used_bytes, it.disk_bytes),
            it.restarts,
            time::date(it.last_backup_at)
        ]
    });
    let columns = "INSTANCE, CPUS, MEM-MiB, DISK-MiB, RESTARTS, LAST-BACKUP";
    (!instances.is_empty()).then(|| Listing::new(columns, rows, Value::Null))
}

fn share(used: Option<String>, reserved: &str) -> String {
    let used = used.unwrap_or_else(|| "-".to_owned());
    if reserved == "0" { used } else { format!("{used}/{reserved}") }
}
