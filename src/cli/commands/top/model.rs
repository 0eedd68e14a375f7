//! The state of `top` and its rendering as text. It does no I/O.

use std::time::Instant;

use anstream::adapter::strip_str;
use ratatui::style::Stylize as _;
use ratatui::text::{Line, Text};
use schema::{Absence, AgentCounts, InstanceUsage, Member, Overview};
use serde_json::Value;

use crate::cli::commands::service::activity::usage_table;
use crate::cli::commands::{server, volume};
use crate::cli::listing::Listing;
use crate::cli::output::abbreviate::shorten;
use crate::cli::output::{Output, Screen, cell, escape, human, join, row, time};
use crate::cli::resolve::agent;
use crate::cli::resource;
use crate::exit::Failure;

/// Maximum number of role rows, to leave space for events.
const ROLES_MAX: usize = 8;
/// Number of the fullest volumes that are shown.
const VOLUMES_MAX: usize = 5;

/// The overview, the busiest instances and the latest absences.
pub(super) type Reading = (Overview, Vec<InstanceUsage>, Vec<Absence>);

/// The latest overview, and the rate derived from the last two.
#[derive(Debug, Default)]
pub(super) struct Model {
    latest: Option<(Instant, Overview)>,
    instances: Vec<InstanceUsage>,
    absences: Vec<Absence>,
    operations_per_second: Option<f64>,
    /// The error of the last refresh, if it failed.
    error: Option<String>,
}

impl Model {
    /// Records a response. On an error the previous data is kept.
    pub(super) fn update(&mut self, at: Instant, result: Result<Reading, Failure>) {
        let (overview, instances, absences) = match result {
            Ok(reading) => reading,
            Err(failure) => {
                self.error = Some(failure.text().to_owned());
                return;
            }
        };
        (self.instances, self.absences) = (instances, absences);
        self.operations_per_second = self.rate(at, &overview);
        (self.latest, self.error) = (Some((at, overview)), None);
    }

    /// Returns completed operations per second, if the leader has not changed.
    fn rate(&self, at: Instant, overview: &Overview) -> Option<f64> {
        let (before, earlier) = self.latest.as_ref()?;
        let seconds = at.duration_since(*before).as_secs_f64();
        let count = overview.operations_ended.checked_sub(earlier.operations_ended)? as f64;
        (leader(earlier)?.id == leader(overview)?.id && seconds > 0.0).then(|| count / seconds)
    }

    /// Renders the screen. The terminal cuts off lines that do not fit.
    pub(super) fn text(&self, columns: usize) -> Text<'static> {
        let mut lines = Vec::new();
        if let Some(error) = &self.error {
            lines.push(Line::from(escape::line(error.replace('\n', " "))).red());
        }
        let Some((_, overview)) = &self.latest else {
            lines.push(Line::from("looking for the leader (q: quit)"));
            return lines.into();
        };
        lines.extend(self.summary(overview).map(escape::line).map(Line::from));
        let absences = self.absences.iter().map(|it| format!("  {}", agent::describe_absence(it)));
        lines.extend(absences.map(escape::line).map(Line::from));
        let listings = [
            Some(server::list(&overview.members, Value::Null)),
            usage_table(&self.instances),
            Some(roles(overview)),
            volumes(overview),
            Some(events(overview)),
        ];
        for listing in listings.into_iter().flatten() {
            lines.push(Line::default());
            let screen = Screen { columns, ..Screen::SMALLEST };
            let table = listing.text(Output::Table, Some(screen)).unwrap_or_default();
            // Ratatui does not interpret ANSI colour codes.
            let table = strip_str(&table).to_string();
            let mut table = table.lines().map(|line| Line::from(line.to_owned()));
            lines.extend(table.next().map(|headers| headers.bold()));
            lines.extend(table);
        }
        lines.into()
    }

    fn summary(&self, overview: &Overview) -> [String; 3] {
        let leader = leader(overview)
            .map_or("unknown".to_owned(), |it| format!("{} at {}", it.id, cell(&it.advertise)));
        let rate = self.operations_per_second.map_or("-".to_owned(), |rate| format!("{rate:.1}"));
        let AgentCounts { active, deactivated, away, unreachable } = overview.agents;
        [
            format!(
                "leader {leader}, term {}, entry {} (q: quit)",
                overview.term, overview.applied
            ),
            format!("operations: {rate} per second, {} pending", overview.orders_pending),
            format!(
                "agents: {active} active, {deactivated} deactivated, {away} away, \
                 {unreachable} unreachable"
            ),
        ]
    }
}

fn roles(overview: &Overview) -> Listing {
    let shown = overview.roles.iter().take(ROLES_MAX);
    let others = overview.roles_all.saturating_sub(shown.len());
    let rows = shown.map(|it| row![it.role, resource::summary(&it.reserved)]);
    let more = (others > 0).then(|| row![format!("({others} more)"), ""]);
    Listing::new("ROLE, RESERVED", rows.chain(more), Value::Null)
}

/// Lists the fullest volumes, if any have been measured.
fn volumes(overview: &Overview) -> Option<Listing> {
    let rows = overview.volumes.iter().take(VOLUMES_MAX).map(|it| {
        let ([used, percent], inodes) = (volume::usage_cells(&it.usage), it.usage.used_inodes);
        row![it.id, it.role, shorten(&it.agent_id), it.size, used, percent, cell(&inodes)]
    });
    let columns = "VOLUME, ROLE, AGENT, MiB, USED, USE%, INODES";
    (!overview.volumes.is_empty()).then(|| Listing::new(columns, rows, Value::Null))
}

/// Lists events newest first, so that the oldest are cut off.
fn events(overview: &Overview) -> Listing {
    let rows = overview.events.iter().rev().map(|it| {
        let detail = human::translate(&it.detail);
        let reword = |word: &str| {
            let is_state = human::STATE_PREFIXES.iter().any(|prefix| word.starts_with(prefix));
            if is_state { human::state(word) } else { shorten(word).to_owned() }
        };
        let detail = join(detail.split(' ').map(reword), " ");
        row![time::clock(it.time), it.kind, it.about, detail]
    });
    Listing::new("TIME, EVENT, ABOUT, DETAIL", rows, Value::Null)
}

fn leader(overview: &Overview) -> Option<&Member> {
    overview.members.iter().find(|member| member.leader)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use ratatui::Terminal;
    use ratatui::backend::TestBackend;
    use ratatui::widgets::Paragraph;
    use serde_json::json;

    use super::*;
    use crate::cli::tests::parsed;

    const COLUMNS: u16 = 80;

    /// Renders the model on a test terminal of 80 columns.
    fn screen(model: &Model, lines: u16) -> Vec<String> {
        let mut terminal = Terminal::new(TestBackend::new(COLUMNS, lines)).unwrap();
        let text = model.text(COLUMNS.into());
        terminal.draw(|frame| frame.render_widget(Paragraph::new(text), frame.area())).unwrap();
        let cells = terminal.backend().buffer().content.chunks(COLUMNS.into());
        let lines = cells.map(|line| line.iter().map(|cell| cell.symbol()).collect::<String>());
        lines.map(|line| line.trim_end().to_owned()).collect()
    }

    fn overview(leader: u64, ended: u64) -> Reading {
        let member = |id: u64| {
            json!({"id": id, "role": "voter", "leader": id == leader, "answering": true,
                "peer": format!("10.0.0.{id}:6050"), "advertise": format!("10.0.0.{id}:5050"),
                "matched": 1042, "lag": if id == leader { 0 } else { 3 }})
        };
        let agent = "4ex4si26u2saqzhkral-S0";
        let instances = parsed(json!([{"name": "db-0", "service": "db", "role": "ads",
            "healthy": true, "cpus_used": 0.254, "cpus": 0.5, "mem_used_bytes": 3 << 20,
            "mem_bytes": 0, "disk_bytes": 64 << 20, "restarts": 2, "last_backup_at": 60.0}]));
        let overview =
            parsed(json!({"term": 7, "applied": 1042, "members": [member(1), member(2)],
            "agents": {"active": 2, "deactivated": 0, "away": 1, "unreachable": 0},
            "operations_ended": ended, "orders_pending": 4, "roles_all": 3,
            "roles": [{"role": "ads", "reserved": {"cpus": 1.0, "disk": 2048.0}},
                {"role": "web", "reserved": {"mem": 128.0}}],
            "volumes": [{"id": "v1", "role": "ads", "agent_id": agent, "size": 64.0,
                "used_mb": 191.5, "used_percent": 299, "used_inodes": 12}],
            "events": [
                {"place": "9-1", "time": 3600, "type": "AGENT_ADDED", "about": agent,
                    "detail": "host1"},
                {"place": "10-1", "time": 3661, "type": "OPERATION_UPDATED", "about": "9-2",
                    "detail": format!("RESERVE OPERATION_FINISHED on {agent}")}]}));
        (overview, instances, Vec::new())
    }

    #[test]
    fn one_screen() {
        let (mut model, begin) = (Model::default(), Instant::now());
        assert_eq!(screen(&model, 1), ["looking for the leader (q: quit)"]);
        model.update(begin, Ok(overview(1, 100)));
        model.update(begin + Duration::from_secs(2), Ok(overview(1, 125)));
        let expected = "\
leader 1 at 10.0.0.1:5050, term 7, entry 1042 (q: quit)
operations: 12.5 per second, 4 pending
agents: 2 active, 0 deactivated, 1 away, 0 unreachable

ID  ROLE   STATE      PEER           ADDRESS        LAG
1   voter  leader     10.0.0.1:6050  10.0.0.1:5050  0
2   voter  answering  10.0.0.2:6050  10.0.0.2:5050  3

INSTANCE  CPUS      MEM-MiB  DISK-MiB  RESTARTS  LAST-BACKUP
db-0      0.25/0.5  3        -/64      2         1970-01-01T00:01:00Z

ROLE      RESERVED
ads       cpus 1, disk 2048 MiB
web       mem 128 MiB
(1 more)  -

VOLUME  ROLE  AGENT  MiB  USED  USE%  INODES
v1      ads   S0     64   192   299%  12

TIME      EVENT              ABOUT  DETAIL
01:01:01  OPERATION_UPDATED  9-2    RESERVE finished on S0
01:00:00  AGENT_ADDED        S0     host1";
        assert_eq!(screen(&model, 22), expected.lines().collect::<Vec<_>>());
    }

    #[test]
    fn absent_agents_are_named_by_host() {
        let (mut model, mut reading) = (Model::default(), overview(1, 100));
        reading.2.push(parsed(json!({"agent_id": "4ex4si26u2saqzhkral-S2", "hostname": "db3",
            "kind": "planned", "cause": "maintenance", "connected": false, "since": 0.0})));
        model.update(Instant::now(), Ok(reading));
        assert!(screen(&model, 4)[3].starts_with("  db3 (S2): in maintenance for "));
    }

    #[test]
    fn leader_change_resets_the_rate() {
        let (mut model, begin) = (Model::default(), Instant::now());
        model.update(begin, Ok(overview(1, 100)));
        model.update(begin + Duration::from_secs(1), Ok(overview(2, 5)));
        assert!(screen(&model, 2)[1].starts_with("operations: - per second"));
        let failure = Failure::NoLeader("no leader answered".to_owned());
        model.update(begin + Duration::from_secs(2), Err(failure));
        let shown = screen(&model, 2);
        assert_eq!(shown[0], "no leader answered");
        assert!(shown[1].starts_with("leader 2 at"), "what is known stays: {shown:?}");
    }
}
