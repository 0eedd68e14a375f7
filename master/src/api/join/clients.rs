//! Tells clients the authorities and addresses that they need next, and records which timers have
//! saved them. Neither a rotation nor a change of addresses waits for a client.

use std::collections::BTreeMap;

use agent_protocol::account::Rights;
use axum::response::Response;
use edge::address::Address;
use resources::types::id::{MasterId, Principal};
use schema::{AnnounceAddresses, ConnectionSettings, ReportTimer, TimerStatus, build};

use super::{body, refuse_options};
use crate::api::app::App;
use crate::api::render::respond;
use crate::api::request::ApiRequest;
use crate::api::request::error::ApiError;
use crate::api::write::admin;
use crate::auth::{Action, Forbidden};
use crate::authorities::rotation::Rotation;
use crate::leader::Consistency;
use crate::state::State;
use crate::state::cluster::clients::{AddressChange, ClientCommand, TimerLag, TimerReport};
use crate::state::command::{CommandKind, level};

/// The limit of Linux for a host's name.
const HOST_BYTES_MAX: usize = 64;

/// Returns the unit and the file of the timer that runs as this principal. The unit of volume
/// backups has no rights of its own, but prescribes the principal's name.
fn timer_of(state: &State, name: &Principal) -> Option<(String, String)> {
    match state.accounts().get(name)?.rights {
        Rights::Healer => Some(("holdfast-heal".to_owned(), "heal.toml".to_owned())),
        Rights::Drill(_) => Some(("holdfast-drill".to_owned(), "drill.toml".to_owned())),
        Rights::Team(_) | Rights::Admin => {
            let role = name.as_str().strip_prefix("backup-")?;
            Some((format!("holdfast-volume-backup@{role}"), format!("{name}.toml")))
        }
        Rights::ReadOnly(_) | Rights::Deleted | Rights::Framework { .. } => None,
    }
}

fn calling_timer<'a>(state: &State, request: &'a ApiRequest) -> Option<&'a Principal> {
    request.principal.as_ref().filter(|it| timer_of(state, it).is_some())
}

fn addresses(app: &App) -> BTreeMap<MasterId, String> {
    app.handle.members().into_iter().filter_map(|it| Some((it.id, it.advertise?))).collect()
}

/// Returns `None` before the first rotation, and so always in a cluster with its own CA.
async fn rotation(app: &App) -> Result<Option<Rotation>, ApiError> {
    let Some(manager) = &app.authorities else { return Ok(None) };
    manager.with_store(|it| it.accept(None)).await.map_err(super::ca::failed)
}

pub(crate) async fn settings(app: &App, request: &ApiRequest) -> Result<Response, ApiError> {
    // A deposed leader must not teach a client the authorities of an earlier step.
    let state = app.view(request, Consistency::Linearizable).await?.state;
    let mut settings = build!(ConnectionSettings {
        announced: state.announced_addresses(&addresses(app)),
        wants_report: state.level() >= level::CLIENT_RECORDS
            && calling_timer(&state, request).is_some(),
    });
    if let Some(Rotation { step, ports: [public, _] }) = rotation(app).await? {
        settings.generation = step.generation;
        (settings.authorities, settings.retired) = (public.trusted, public.retired);
    }
    respond::json(request, &settings)
}

pub(crate) async fn announce(app: &App, request: &mut ApiRequest) -> Result<Response, ApiError> {
    let AnnounceAddresses { mut hosts, .. } = body(request).await?;
    let principal = request.principal.as_ref();
    if !app.config.authorizer.may(principal, Action::ManageServers, None) {
        return Err(Forbidden::of(principal, "announce", "the masters' addresses").into());
    }
    if app.config.identities.public.is_none() {
        return Err(ApiError::bad_request(
            "The masters have no TLS, and clients take addresses only from a master that they \
             have verified; after the move, run `holdfast context update --master`",
        ));
    }
    let invalid = |reason: String| ApiError::invalid("hosts", reason);
    let mut changes = BTreeMap::new();
    for (id, from) in addresses(app) {
        let host = hosts.remove(&id.to_string()).and_then(|it| tls::canonical_host(&it));
        let host = host.ok_or_else(|| invalid(format!("expected a host for master {id}")))?;
        let old = from.parse::<Address>().map_err(|it| invalid(format!("{from}: {it}")))?;
        changes.insert(id, AddressChange { from, to: Address { host, ..old }.to_string() });
    }
    if let Some(id) = hosts.keys().next() {
        return Err(invalid(format!("master {id} is not a member, or has never answered")));
    }
    propose(app, request, ClientCommand::Announce(changes)).await?;
    settings(app, request).await
}

pub(crate) async fn report(app: &App, request: &mut ApiRequest) -> Result<Response, ApiError> {
    let ReportTimer { host, generation, masters, .. } = body(request).await?;
    let state = app.view(request, Consistency::Linearizable).await?.state;
    let Some(principal) = calling_timer(&state, request).cloned() else {
        return Err(Forbidden::of(request.principal.as_ref(), "report", "as a timer").into());
    };
    if !(1..=HOST_BYTES_MAX).contains(&host.len()) || host.contains(char::is_control) {
        let expected = format!("expected a name of 1 to {HOST_BYTES_MAX} bytes");
        return Err(ApiError::invalid("host", expected));
    }
    // No other address leads to a master, so leaving those out only limits the record's size.
    let current = addresses(app);
    let useful = state.announced_addresses(&current).into_iter().chain(current.into_values());
    let masters = masters.map(|known| useful.filter(|it| known.contains(it)).collect());
    let report = TimerReport { principal, host, generation, masters };
    // The timer of healing reports every minute.
    if state.timer_reports(&report.principal).all(|it| *it != report) {
        propose(app, request, ClientCommand::Report(report)).await?;
    }
    respond::json(request, &schema::Empty {})
}

pub(crate) async fn timers(app: &App, request: &ApiRequest) -> Result<Response, ApiError> {
    refuse_options(request)?;
    let caller = request.principal.as_ref();
    if !app.config.authorizer.may_replace(caller) {
        return Err(Forbidden::of(caller, "list", "the timers; that needs 'manage_acls'").into());
    }
    let state = app.view(request, Consistency::Linearizable).await?.state;
    let (step, current) = (rotation(app).await?.map(|it| it.step), addresses(app));
    let announced = state.announced_addresses(&current);
    let mut all = Vec::new();
    for (name, _) in state.accounts().current() {
        let Some((unit, file)) = timer_of(&state, name) else { continue };
        let timer = build!(TimerStatus { principal: name.to_string(), unit, file });
        let mut add = |host: Option<&String>, problem: Option<(&str, bool)>| {
            let mut it = timer.clone();
            (it.host, it.cut_off) = (host.cloned(), problem.is_some_and(|it| it.1));
            it.problem = problem.map(|it| it.0.to_owned());
            all.push(it);
        };
        if state.timer_reports(name).next().is_none() {
            add(None, Some(("has not reported", false)));
        }
        for report in state.timer_reports(name) {
            let lag = report.lag(step.unwrap_or_default(), &current, &announced);
            add(Some(&report.host), lag.map(describe));
        }
    }
    respond::json(request, &all)
}

/// Returns the problem, and whether the timer is cut off.
const fn describe(lag: TimerLag) -> (&'static str, bool) {
    match lag {
        TimerLag::RetiredAuthority => ("trusts only a retired authority", true),
        TimerLag::FormerAddresses => ("knows only former addresses", true),
        TimerLag::PreparedAuthority => ("has not learned the new authority", false),
        TimerLag::AnnouncedAddresses => ("has not learned the new addresses", false),
    }
}

/// Proposes a command without an idempotency key, because each is safe to repeat.
async fn propose(app: &App, request: &ApiRequest, command: ClientCommand) -> Result<(), ApiError> {
    let kind = CommandKind::Client(Box::new(command));
    app.check_level(kind.required_level())?;
    admin::propose(app, request, None, BTreeMap::new(), kind).await.map(drop)
}
