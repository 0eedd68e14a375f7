//! `holdfast timer report|retire` and `holdfast context timers`, and the steps for timers that
//! `ca rotate` and `server readdress` print.

use clap::Subcommand;
use master::state::command::level;
use schema::{ReportTimerRun, RetireTimers, TimerChange, TimerStatus, build, routes};
use serde_json::json;

use super::heal::seconds;
use crate::cli::client::learned::host_name;
use crate::cli::client::{Client, decode};
use crate::cli::listing::Listing;
use crate::cli::output::{Output, cell, escape, print, print_result, row, time};
use crate::exit::Failure;

/// The subcommands.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Let the masters expect this principal's timer to keep succeeding on this host
    #[command(after_help = "Example: holdfast timer report --overdue-after 3h --succeeded")]
    Report {
        /// Time without a success after which `doctor` and an alert report the timer
        #[arg(long, value_name = "DURATION", value_parser = seconds)]
        overdue_after: u32,
        /// Record that a run has succeeded just now
        #[arg(long)]
        succeeded: bool,
    },
    /// Stop expecting timers that you have disabled; `holdfast context timers` lists them
    #[command(after_help = "Example: holdfast timer retire healer --host node1")]
    Retire {
        /// Principal of the timer [default: all timers on --host]
        #[arg(value_name = "PRINCIPAL", required_unless_present = "host")]
        name: Option<String>,
        /// Host of the timer, as `uname -n` prints it there [default: all hosts]
        #[arg(long, value_name = "NAME")]
        host: Option<String>,
    },
}

/// Runs the subcommand.
pub(crate) async fn run(
    client: &mut Client,
    output: Output,
    command: Command,
) -> Result<(), Failure> {
    // The units and playbooks of this release also run during the upgrade to it.
    if client.get(routes::get_server()).await?.level < level::CLIENT_RECORDS {
        let line = "the masters record no timers before `holdfast upgrade finish`";
        return print_result(output, &json!({"changed": false}), line);
    }
    match command {
        Command::Report { overdue_after, succeeded } => {
            let changed = report_run(client, overdue_after, succeeded).await?.changed;
            let what = if succeeded { "recorded a success of" } else { "the masters expect" };
            let line = format!("{what} this timer on {}", host_name());
            print_result(output, &json!({"changed": changed}), &line)
        }
        Command::Retire { name, host } => {
            let of = name.as_ref().map(|it| format!(" of {it}")).unwrap_or_default();
            let on = host.as_ref().map(|it| format!(" on {it}")).unwrap_or_default();
            let call = routes::retire_timers(&build!(RetireTimers { principal: name, host }));
            let TimerChange { changed, .. } = decode(client.execute(call.into()).await?)?.value;
            let line = if changed {
                format!("retired the timers{of}{on}; one that runs again is expected again")
            } else {
                format!("the masters know no timer{of}{on}; see: holdfast context timers")
            };
            print_result(output, &json!({"changed": changed}), &line)
        }
    }
}

/// Reports a run of the calling timer.
pub(super) async fn report_run(
    client: &mut Client,
    overdue_after_seconds: u32,
    succeeded: bool,
) -> Result<TimerChange, Failure> {
    let run = build!(ReportTimerRun { host: host_name(), overdue_after_seconds, succeeded });
    Ok(decode(client.execute(routes::report_timer_run(&run).into()).await?)?.value)
}

pub(super) async fn list(client: &mut Client, output: Output) -> Result<(), Failure> {
    let all = client.get(routes::list_timers()).await?;
    let cells = |it: &TimerStatus| {
        let status = it.problem.as_deref().unwrap_or("up to date");
        let status = if it.overdue && !it.cut_off { "is overdue" } else { status };
        row![it.unit, it.principal, cell(&it.host), time::date(it.succeeded_at), status]
    };
    let columns = "TIMER, PRINCIPAL, HOST, LAST SUCCESS, STATUS";
    Listing::new(columns, all.iter().map(cells), all.json()).print(output)?;
    let steps = repairs(&all);
    if output.is_data() || steps.is_empty() { Ok(()) } else { print_steps(&steps) }
}

/// Returns a step for each timer that has not caught up. The caller's own work is done by then, so
/// a failure only yields a general step.
pub(super) async fn steps(client: &mut Client) -> Vec<String> {
    let general = "List the timers that have not caught up: holdfast context timers";
    let all = client.get(routes::list_timers()).await;
    all.map_or_else(|_| vec![general.to_owned()], |all| repairs(&all))
}

pub(super) fn print_steps(steps: &[String]) -> Result<(), Failure> {
    let lines = steps.iter().map(|step| format!("  {}\n", escape::line(step)));
    print(&["\nNext:\n".to_owned()].into_iter().chain(lines).collect::<String>())
}

/// The timers of one principal must be adjacent.
fn repairs(all: &[TimerStatus]) -> Vec<String> {
    let mut steps = Vec::new();
    for timers in all.chunk_by(|a, b| a.principal == b.principal) {
        let TimerStatus { principal, unit, file, .. } = &timers[0];
        let start = format!("systemctl start {unit}.service");
        let new_file = format!("holdfast principal rotate {principal} --file {file}");
        let describe = |it: &TimerStatus| {
            let place = it.host.as_ref().map(|host| format!(" on {host}")).unwrap_or_default();
            Some(format!("The timer {unit}{place} {}.", it.problem.as_ref()?))
        };
        // The new secret replaces that of every host, also of those that have caught up.
        if let Some(problem) = timers.iter().find(|it| it.cut_off).and_then(describe) {
            let hosts = Vec::from_iter(timers.iter().filter_map(|it| it.host.as_deref()));
            steps.push(format!(
                "{problem} Run `{new_file}`, and copy that file to /etc/holdfast on {}.",
                hosts.join(" and ")
            ));
            continue;
        }
        for (timer, problem) in timers.iter().filter_map(|it| Some((it, describe(it)?))) {
            steps.push(match timer.host {
                Some(_) => format!("{problem} Wait for its next run, or run `{start}` there."),
                None => format!(
                    "{problem} Run `{start}` on its host. If that cannot connect, run \
                     `{new_file}`, and copy that file to /etc/holdfast there."
                ),
            });
        }
    }
    steps
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::cli::tests::parsed;

    #[test]
    fn each_timer_that_is_behind_gets_its_repair() {
        let all = [
            ("a", Some("h1"), None, false),
            ("a", Some("h2"), Some("is lost"), true),
            ("b", Some("h1"), Some("is late"), false),
            ("b", Some("h2"), None, false),
            ("c", None, Some("is silent"), false),
            ("d", Some("h1"), None, false),
        ];
        let all: [TimerStatus; 6] = all.map(|(name, host, problem, cut_off)| {
            parsed(json!({"principal": name, "unit": format!("u{name}"), "file": "f.toml",
                "host": host, "problem": problem, "cut_off": cut_off}))
        });
        let expected = [
            "The timer ua on h2 is lost. Run `holdfast principal rotate a --file f.toml`, and copy \
             that file to /etc/holdfast on h1 and h2.",
            "The timer ub on h1 is late. Wait for its next run, or run `systemctl start \
             ub.service` there.",
            "The timer uc is silent. Run `systemctl start uc.service` on its host. If that cannot \
             connect, run `holdfast principal rotate c --file f.toml`, and copy that file to \
             /etc/holdfast there.",
        ];
        assert_eq!(repairs(&all), expected);
    }
}
