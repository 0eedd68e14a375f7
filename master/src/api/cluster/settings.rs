//! The endpoints of shared settings, and this master's copy of them. The replicated settings are an
//! overlay on the files of `holdfast init`. See `docs/operate/settings.md`.

use std::collections::BTreeMap;
use std::sync::Arc;

use agent_protocol::settings::{Applied, Overlay};
use axum::response::Response;
use edge::settings::LocalCopy;
use schema::{
    AgentSettings, ChangeSettings, MasterSettings, PendingSettings, SharedSetting, SharedSettings,
    build,
};
use sha2::{Digest as _, Sha256};

use crate::api::app::App;
use crate::api::join::{self, issuer};
use crate::api::render::respond;
use crate::api::request::error::ApiError;
use crate::api::request::{ApiRequest, negotiate};
use crate::api::write::rules;
use crate::auth::{Action, Forbidden};
use crate::config::{FlagParser, InitFiles};
use crate::leader::{Consistency, View};
use crate::state::Rule;
use crate::state::cluster::settings::{SETTINGS_BYTES_MAX, SharedFlags};

const PENDING_AGENTS_MAX: usize = 1_000;
const NOT_FETCHING: &str =
    "it runs an earlier release, or the masters do not renew its certificate";

fn authorize_read(app: &App, request: &ApiRequest) -> Result<(), ApiError> {
    let denied = || ApiError::Forbidden("not authorized to view the flags".to_owned());
    app.viewer(request).can_view_flags().then_some(()).ok_or_else(denied)
}

/// Returns the settings that this master runs with.
pub(crate) async fn show(app: &App, request: &ApiRequest) -> Result<Response, ApiError> {
    authorize_read(app, request)?;
    let mut values = app.config.shared_settings();
    // Replicated ACLs take the place of those in the flags.
    if app.handle.acls().borrow().is_some() {
        values.remove("acls");
    }
    if app.config.identities.public.is_some() {
        let value = match issuer::agent_settings(&app.config.identities).await {
            Ok(text) => digest(&text.unwrap_or_default()),
            Err(_) => "unreadable".to_owned(),
        };
        values.insert("agent-settings".to_owned(), value);
    }
    let settings = app.handle.node().read(|replica| Arc::clone(replica.state().settings()));
    let mut pending = pending(&app.config.start.applied, &settings.flags.master);
    let stored = store(app).await;
    if let (Some(pending), Err(error)) = (&mut pending, &stored) {
        pending.error = Some(error.clone());
    }
    respond::json(request, &build!(MasterSettings { values, stored_version: stored.ok(), pending }))
}

fn pending(applied: &Applied, wanted: &Overlay) -> Option<PendingSettings> {
    let flags = applied.pending(wanted);
    (!flags.is_empty()).then(|| build!(PendingSettings { flags, error: applied.error(wanted) }))
}

pub(crate) async fn list(app: &App, request: &ApiRequest) -> Result<Response, ApiError> {
    authorize_read(app, request)?;
    let view = app.view(request, Consistency::Linearizable).await?;
    let initial = parse(app, |parser, files| (parser.list)(files)).await?;
    let (initial, settings) = (initial.map_err(ApiError::Internal)?, view.state.settings());
    let merge = |mut all: Overlay, overlay: &Overlay| {
        for (name, value) in overlay {
            if value.is_some() || all.contains_key(name) {
                all.insert(name.clone(), value.clone());
            }
        }
        Vec::from_iter(all.into_iter().map(|(name, value)| {
            build!(SharedSetting { from_init: !overlay.contains_key(&name), name, value })
        }))
    };
    let (pending_agents, unreported_agents) = agents(app, &view);
    let shared = build!(SharedSettings {
        version: settings.version,
        master: merge(initial.master, &settings.flags.master),
        agent: merge(initial.agent, &settings.flags.agent),
        pending_agents,
        unreported_agents,
    });
    respond::json(request, &shared)
}

/// Returns the connected agents that lack a setting, and those of which that is not known yet.
fn agents(app: &App, view: &View) -> (BTreeMap<String, PendingSettings>, Vec<String>) {
    let (reports, wanted) =
        (app.settings.agents.lock().clone(), &view.state.settings().flags.agent);
    let connected = || view.state.agents().filter(|it| view.is_connected(&it.id));
    let unreported = connected().filter(|it| !wanted.is_empty() && !reports.contains_key(&it.id));
    let unreported = unreported.map(|it| it.info.hostname.clone()).take(PENDING_AGENTS_MAX);
    let all = connected().filter_map(|agent| {
        let report = Option::as_ref(reports.get(&agent.id)?);
        let mut found = pending(report.unwrap_or(&Applied::default()), wanted)?;
        if report.is_none() {
            found.error = Some(NOT_FETCHING.to_owned());
        }
        Some((agent.info.hostname.to_string(), found))
    });
    // The limit must not hide a failure behind agents that only await a restart.
    let (failed, waiting): (Vec<_>, Vec<_>) = all.partition(|it| it.1.error.is_some());
    (failed.into_iter().chain(waiting).take(PENDING_AGENTS_MAX).collect(), unreported.collect())
}

pub(crate) async fn change(app: &App, request: &mut ApiRequest) -> Result<Response, ApiError> {
    let principal = request.principal.as_ref();
    if !app.config.authorizer.may(principal, Action::ManageSettings, None) {
        let about = "the shared settings; that needs 'manage_settings'";
        return Err(Forbidden::of(principal, "change", about).into());
    }
    join::check_self_managed(app)?;
    let body = request.bytes().await?;
    if body.len() as u64 > SETTINGS_BYTES_MAX {
        let text =
            format!("The settings have {} bytes; the limit is {SETTINGS_BYTES_MAX}", body.len());
        return Err(ApiError::OverLimit(text));
    }
    // The parser's error could quote a secret, and refusals are audited.
    let form = "Expecting flags in the objects 'master' or 'agent', each with a string or null";
    let body: Option<ChangeSettings> = negotiate::json_object(&body).ok();
    let body = body.filter(|it| *it != ChangeSettings::default());
    let ChangeSettings { master, agent, .. } = body.ok_or_else(|| ApiError::bad_request(form))?;
    let _exclusive = app.settings.changing.lock().await;
    let current = Arc::clone(app.view(request, Consistency::Linearizable).await?.state.settings());
    let update = SharedFlags { master, agent };
    let checked = parse(app, move |it, files| (it.check)(files, &current.flags, update)).await?;
    let rule = Rule::Settings(checked.map_err(ApiError::bad_request)?.into());
    rules::set(app, request, rule, Ok(())).await.map(respond::or_done)
}

/// Runs the binary's parser on the files of `holdfast init`. It may block.
async fn parse<T: Send + 'static>(
    app: &App,
    work: impl FnOnce(FlagParser, &InitFiles) -> T + Send + 'static,
) -> Result<T, ApiError> {
    let missing = || ApiError::NotFound("This master keeps no shared settings".to_owned());
    let (parser, path) =
        (app.config.flag_parser.ok_or_else(missing)?, app.config.config_file.clone());
    let agent = issuer::agent_settings(&app.config.identities).await;
    let agent = agent.map_err(|it| ApiError::Internal(it.to_string()))?.unwrap_or_default();
    let done = tokio::task::spawn_blocking(move || {
        // The configuration may have come from a pipe.
        let master = path.filter(|it| it.is_file()).map(edge::input::read_file).transpose();
        let master = master.map_err(|error| format!("--config: {error}"))?.unwrap_or_default();
        Ok(work(parser, &InitFiles { master, agent }))
    });
    done.await.unwrap_or_else(|error| Err(error.to_string())).map_err(ApiError::Internal)
}

/// Brings this master's copy up to date, and returns its version.
pub(crate) async fn store(app: &App) -> Result<u64, String> {
    if !app.config.identities.is_self_managed {
        return Err("it has not been restarted with the files of `holdfast init convert`".into());
    }
    let (handle, dir) = (app.handle.clone(), app.config.identities.issuer_dir.clone());
    let storing = Arc::clone(&app.settings.storing);
    let done = tokio::task::spawn_blocking(move || {
        let _exclusive = storing.lock();
        let (settings, elected_at) = handle.node().read(|replica| {
            let state = replica.state();
            (Arc::clone(state.settings()), state.leader().map_or(0, |it| it.elected_at.as_nanos()))
        });
        // A master that joins or replays its log is behind its copy. A state that lacks the change
        // although it has a later election was restored.
        let stored = LocalCopy::read(&dir).unwrap_or_default().version;
        if stored > settings.version.max(elected_at) {
            return Ok(stored);
        }
        let copy = LocalCopy { version: settings.version, flags: settings.flags.master.clone() };
        copy.write(&dir).map(|()| copy.version)
    });
    done.await.map_err(|error| error.to_string())?
}

/// Returns the agents' shared settings. They may hold secrets, so only an agent gets them.
pub(crate) async fn for_agent(app: &App, request: &mut ApiRequest) -> Result<Response, ApiError> {
    join::hosts::authenticate(app, request).await?;
    let toml = issuer::agent_settings(&app.config.identities).await;
    let toml = toml.map_err(|refusal| join::refused(app, request, refusal))?;
    let view = app.view(request, Consistency::Linearizable).await?;
    let overlay = Some(view.state.settings().flags.agent.clone());
    respond::json(request, &build!(AgentSettings { toml, overlay }))
}

/// Abbreviates the agents' settings. Two bytes are too few to identify a secret among them.
fn digest(text: &str) -> String {
    let lines: Vec<&str> = edge::input::lines(text).collect();
    if lines.is_empty() {
        return "unset".to_owned();
    }
    let hash = Sha256::digest(lines.join("\n"));
    format!("flags {:02x}{:02x}", hash[0], hash[1])
}
