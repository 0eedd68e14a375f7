//! Drill `machine-loss`: backs up a PostgreSQL instance to S3 under writes while the leader and the
//! agents are killed, wipes its agent, and recovers it on another. `pg_amcheck` must pass, every
//! row committed before the capture must be there, and the client must reconnect by name.
//!
//! - `site.rs`: the agents that are wiped, and the S3 server

mod site;

use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use client::schema::{BackupJob, BackupJobState, InstanceStatus, StartBackupJob};
use rand::RngExt as _;

use self::site::{ACCESS_KEY, Site};
use super::fixture::{DEADLINE, Fixture, Options};
use super::outcome::{Report, Round};
use super::postgres::Database;
use crate::client::{Outcome, wait};
use crate::cluster::Member;
use crate::cluster::process::Signal;

const SERVICE: &str = include_str!("service.yaml");
/// Rows that must be committed between the steps of a round.
const ROWS: usize = 50;
/// The longest time from the start of a job to the kills, in milliseconds.
const KILL_AFTER_MAX_MS: u64 = 5_000;
/// Time limit of a job. Each of its several runs of restic derives a key, which is slow by design.
const JOB_DEADLINE: Duration = Duration::from_secs(300);
/// The keys of `backup` that name secrets.
const SECRETS: [&str; 3] = ["password", "access_key", "secret_key"];

/// Runs the drill, cleans up, and returns a report with any violations.
///
/// # Errors
/// Fails if no cluster is running in the directory, or if the service does not start.
pub async fn run(options: Options) -> anyhow::Result<Report> {
    let mut fixture = Fixture::prepare(&options).await?;
    for tool in ["restic", "rclone"] {
        if Command::new(tool).arg("version").output().is_err() {
            fixture.skipped.push(format!("all rounds: {tool} is not installed"));
        }
    }
    let Some(database) = Database::find(&mut fixture).filter(|_| fixture.skipped.is_empty()) else {
        return Ok(Report { skipped: fixture.skipped, ..Report::default() });
    };
    let mut state = (database, Site::new(&fixture)?);
    if let Err(error) = set_up(&mut fixture, &mut state).await {
        return Err(match tear_down(&mut fixture, &mut state).await {
            Ok(()) => error,
            Err(left) => error.context(format!("the clean-up failed too ({left:#})")),
        });
    }
    Ok(Box::pin(fixture.run_rounds(options.rounds, state, run_round, tear_down)).await)
}

async fn set_up(
    fixture: &mut Fixture,
    (database, site): &mut (Database, Site),
) -> anyhow::Result<()> {
    site.start(fixture).await?;
    let (api, name, port) = (fixture.api()?, database.name(), site.port);
    // The speed of this machine must not decide the drill, so the pause may be long.
    let mut file = format!(
        "{SERVICE}name: {name}\nenv: {}\nports: {{main: {port}}}\n\
         placement: {{attributes: {{drill: machine-loss}}}}\n\
         backup:\n  to: s3:http://{}/backups\n  keep: {{last: 2}}\n  max_pause: 30s\n",
        database.environment(),
        site.s3,
    );
    let password = format!("{:032x}", rand::random::<u128>());
    for (key, value) in SECRETS.into_iter().zip([password.as_str(), ACCESS_KEY, &site.secret_key]) {
        api.set_secret("drill", &format!("machine-loss-{key}"), value.as_bytes()).send().await?;
        file.push_str(&format!("  {key}: {{secret: machine-loss-{key}}}\n"));
    }
    api.apply_service_file(&file).send().await?;
    database.connect_by_name(site.machines.iter().map(|it| it.dns).collect(), port);
    database.start_writing(fixture).await
}

async fn run_round(
    fixture: &mut Fixture,
    (database, site): &mut (Database, Site),
    round: usize,
) -> anyhow::Result<Round> {
    database.wait_for_commits(ROWS).await?;
    let before = database.ready(fixture).await?;
    let instance = before.name.clone();
    let lost = site.machines.iter().position(|it| before.agent_id.as_ref() == Some(&it.id));
    let lost = lost.context("the instance is not on an agent of the drill")?;

    let backup = StartBackupJob::Backup { instance: instance.clone() };
    let (job, fault) = run_job(fixture, site, &backup, round).await?;
    let backups = fixture.api()?.backups(&[("instance", &instance)]).await?;
    let backup = backups.iter().find(|it| Some(it.backup_id) == job.backup_id);
    let captured_at = backup.context("the finished backup is not listed")?.captured_at;
    ensure!(captured_at + 0.001 >= job.started_at, "the capture is older than its job");
    // This fails if a killed agent has left the server frozen.
    database.wait_for_commits(ROWS).await?;
    ensure!(database.ready(fixture).await?.task_id == before.task_id, "the server has restarted");

    let wiped_at = Instant::now();
    site.machines[lost].wipe(fixture).await?;
    database.give_up_rows_after(captured_at).await?;
    let is_away = |entry: &serde_json::Value| entry["connected"] == false;
    fixture
        .wait_for_agent(site.machines[lost].index, "the agent is away", DEADLINE, is_away)
        .await?;
    // An operator may remove the agent before or after the recovery.
    let is_gone_first = round.is_multiple_of(2);
    if is_gone_first {
        site.machines[lost].mark_gone(fixture).await?;
    }
    let recover = StartBackupJob::Recover {
        instance: instance.clone(),
        backup_id: None,
        upload: Vec::new(),
        to: None,
        machine_is_off: true,
    };
    run_job(fixture, site, &recover, round).await?;
    let target = &site.machines[1 - lost].id;
    let has_moved = |_, it: &InstanceStatus| it.healthy && it.agent_id.as_ref() == Some(target);
    database.wait_until(fixture, "the instance runs on the other agent", has_moved).await?;
    database.wait_for_commits(ROWS).await?;
    let recovery_ms = wiped_at.elapsed().as_millis();

    let mut checked = database.verify(fixture).await?;
    checked.violations.extend(database.check_integrity(fixture).await?);
    if !is_gone_first {
        site.machines[lost].mark_gone(fixture).await?;
    }
    site.machines[lost].install(fixture).await?;
    fixture.all_masters_agree().await?;
    let fault = format!("{fault} killed, agent wiped");
    Ok(Round { round, target: instance, fault, recovery_ms, volumes: 2, ..checked })
}

/// Runs a job to its end, and kills the round's victims meanwhile. Returns the job and their names.
async fn run_job(
    fixture: &mut Fixture,
    site: &Site,
    body: &StartBackupJob,
    round: usize,
) -> anyhow::Result<(BackupJob, &'static str)> {
    let leader = Member::Master(fixture.leader().await?);
    let agents = site.machines.iter().map(|it| Member::Agent(it.index));
    let agents = agents.filter(|agent| fixture.cluster.is_alive(*agent));
    let (names, victims): (_, Vec<Member>) = match round % 3 {
        1 => ("leader and agents", agents.chain([leader]).collect()),
        2 => ("agents", agents.collect()),
        _ => ("leader", vec![leader]),
    };
    let api = fixture.api()?;
    let started = api.start_backup_job(body).send().await?;
    fixture.record.record_outcome(&Outcome::Accepted);
    let id = started.jobs.first().context("no job was started")?.job_id;
    // On a slow machine, a random time would rarely fall in the transfer of the data.
    if fixture.rng.random_bool(0.5) {
        watch(&api, id, |job| job.state == BackupJobState::Running && job.bytes > 0).await?;
    } else {
        // A recovery is shorter, because it does not create a repository.
        let share = if matches!(body, StartBackupJob::Backup { .. }) { 1 } else { 4 };
        let pause = fixture.rng.random_range(0..KILL_AFTER_MAX_MS / share);
        wait::sleep(Duration::from_millis(pause)).await;
    }
    fixture.cluster.terminate(&victims, &[Signal::KILL]).await?;
    victims.iter().try_for_each(|victim| fixture.start(*victim))?;
    let job = watch(&api, id, |_| false).await?;
    ensure!(job.state == BackupJobState::Finished, "{} {}: {:?}", job.kind, job.state, job.reason);
    Ok((job, names))
}

/// Polls a job until it satisfies `condition` or has ended.
async fn watch(
    api: &client::Client,
    id: u64,
    condition: fn(&BackupJob) -> bool,
) -> anyhow::Result<BackupJob> {
    wait::until("the job advances", JOB_DEADLINE, async || {
        let job = api.backup_job(id).await.map_err(|error| error.to_string())?;
        let job = job.ok_or("the job does not exist")?;
        if job.ended_at.is_some() || condition(&job) { Ok(job) } else { Err(format!("{job:?}")) }
    })
    .await
}

async fn tear_down(
    fixture: &mut Fixture,
    (database, site): &mut (Database, Site),
) -> anyhow::Result<()> {
    let deleted = database.delete(fixture).await;
    site.remove(fixture).await?;
    deleted?;
    let api = fixture.api()?;
    // Their target is gone, and a listed backup would protect its password.
    for backup in api.backups(&[("service", database.name())]).await? {
        let delete = StartBackupJob::Delete { backup_ids: vec![backup.backup_id], keep_data: true };
        for job in api.start_backup_job(&delete).send().await?.jobs {
            watch(&api, job.job_id, |_| false).await?;
        }
    }
    for key in SECRETS {
        api.delete_secret("drill", &format!("machine-loss-{key}")).send().await?;
    }
    Ok(())
}
