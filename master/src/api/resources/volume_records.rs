//! `/api/v1/volumes/record`, `/forget` and `/note-backup`: reads the record of one volume, confirms
//! its loss, and notes its backups.

use std::collections::BTreeMap;

use axum::response::Response;
use resources::operation::Operation;
use resources::resource::Resource;
use resources::types::id::{AgentId, VolumeId, VolumeUid};
use resources::types::role::Role;
use schema::{ErrorReason, ForgetVolume, NoteVolumeBackup, VolumeLoss, VolumeUser, build};

use crate::api::app::App;
use crate::api::render::feed::encode::loss_cause;
use crate::api::render::read_context::ReadContext;
use crate::api::render::respond;
use crate::api::render::unversioned::seconds;
use crate::api::request::error::ApiError;
use crate::api::request::options::{Options, RunMode};
use crate::api::request::{ApiRequest, negotiate};
use crate::api::write::{admin, dry_run};
use crate::auth::{Action, Viewer};
use crate::leader::Consistency;
use crate::state::State;
use crate::state::command::{CommandKind, VolumeCommand, level};
use crate::state::reservations::safeguards::volume_name;
use crate::state::reservations::volumes::{CopyState, User, VolumeCopy, VolumeRecord};

const PARAMETERS: [&str; 7] = ["uid", "id", "role", "agent_id", "lost", "consistency", "jsonp"];
/// The number of matches that the error about an ambiguous name lists.
const NAMED_MAX: usize = 5;

/// The query of a read. A volume must meet all of it.
struct Wanted {
    uid: Option<VolumeUid>,
    id: Option<VolumeId>,
    role: Option<Role>,
    agent_id: Option<AgentId>,
    is_lost: bool,
}

impl Wanted {
    fn of(request: &ApiRequest) -> Result<Self, ApiError> {
        let query = request.query()?;
        if let Some(name) = query.keys().find(|it| !PARAMETERS.contains(&it.as_str())) {
            return Err(ApiError::bad_request(format!("Unknown query parameter '{name}'")));
        }
        let get = |name| query.get(name).map(String::as_str);
        let wanted = Self {
            uid: get("uid").map(parse_uid).transpose()?,
            id: get("id").map(parse_id).transpose()?,
            role: get("role").map(parse_role).transpose()?,
            agent_id: get("agent_id").map(parse_agent).transpose()?,
            is_lost: request.flag("lost")?,
        };
        if wanted.uid.is_none() && wanted.id.is_none() {
            return Err(ApiError::bad_request("Expecting the parameter 'uid' or 'id'"));
        }
        Ok(wanted)
    }

    fn matches(&self, agent_id: &AgentId, volume: &Resource, uid: Option<VolumeUid>) -> bool {
        self.uid.is_none_or(|it| uid == Some(it))
            && self.id.as_ref().is_none_or(|it| volume.volume_id() == Some(it))
            && self.role.as_ref().is_none_or(|it| volume.reservation_role() == Some(it))
            && self.agent_id.as_ref().is_none_or(|it| it == agent_id)
    }

    /// Returns the matching volumes, and stops once there are too many to name.
    fn find<'a>(&self, state: &'a State, viewer: &Viewer<'_>) -> Vec<VolumeRecord<'a>> {
        let agents = state.agents().take_while(|_| !self.is_lost);
        let agents = agents.filter(|it| self.agent_id.as_ref().is_none_or(|id| *id == it.id));
        let copies = agents.flat_map(|agent| agent.total.volumes().map(move |it| (agent, it)));
        let copies = copies.filter(|(agent, it)| {
            self.matches(&agent.id, it, self.uid.and_then(|_| agent.uid_of(it)))
                && viewer.can_view(it)
        });
        let mut copies = copies.peekable();
        // An agent and a name always identify the entry that the list of volumes has for them.
        let is_listed = self.agent_id.is_some() && copies.peek().is_some();
        let losses = state.losses().take_while(|_| !is_listed).filter(|it| {
            self.matches(&it.agent_id, &it.volume, Some(it.uid)) && viewer.can_view(&it.volume)
        });
        let records = copies.map(|(agent, it)| state.record_of(agent, it));
        let (mut found, mut discarded) = (Vec::new(), Vec::new());
        for record in records.chain(losses.map(|it| state.record_of_loss(it))) {
            // An earlier volume that is only in the trash does not make its name ambiguous.
            let is_trash = |it: &VolumeCopy<'_>| it.state == CopyState::Trashed;
            let is_discarded = record.loss.is_none() && record.copies.iter().all(is_trash);
            let list = if is_discarded { &mut discarded } else { &mut found };
            if list.len() <= NAMED_MAX && !list.iter().any(|it| is_same(it, &record)) {
                list.push(record);
            }
            if found.len() > NAMED_MAX {
                break;
            }
        }
        if found.is_empty() { discarded } else { found }
    }
}

/// Without uids, two records are of one volume if they share a copy.
fn is_same(one: &VolumeRecord<'_>, other: &VolumeRecord<'_>) -> bool {
    if one.uid.is_some() {
        return one.uid == other.uid;
    }
    let is_shared = |copy: &VolumeCopy<'_>| {
        other.copies.iter().any(|it| it.agent.id == copy.agent.id && it.volume == copy.volume)
    };
    one.copies.iter().any(is_shared)
}

/// Handles `GET /api/v1/volumes/record`.
pub(crate) fn show(
    app: &App,
    context: &ReadContext<'_>,
    request: &ApiRequest,
) -> Result<Response, ApiError> {
    let wanted = Wanted::of(request)?;
    if wanted.uid.is_some() || wanted.is_lost {
        app.check_level(level::VOLUME_RECORDS)?;
    }
    let found = wanted.find(&context.view.state, &context.viewer);
    let found: Vec<_> = found.iter().map(|it| render(it, &context.viewer)).collect();
    match found.as_slice() {
        [record] => respond::json(request, record),
        [] => {
            let name = wanted.uid.map(|it| it.to_string()).or(wanted.id.map(|it| it.to_string()));
            let kind = if wanted.is_lost { "lost volume" } else { "volume" };
            let text = format!("No {kind} matches '{}'", name.unwrap_or_default());
            Err(ApiError::missing(ErrorReason::VolumeNotFound, text))
        }
        several => Err(ambiguous(several)),
    }
}

fn ambiguous(records: &[schema::VolumeRecord]) -> ApiError {
    let describe = |it: &schema::VolumeRecord| {
        let lost = it.loss.as_ref().map(|loss| format!("lost on {}", loss.agent_id));
        let place = lost.or_else(|| Some(format!("on {}", it.copies.first()?.agent_id)));
        let name = it.uid.clone().unwrap_or_else(|| format!("{}/{}", it.role, it.id));
        format!("{name} ({})", place.unwrap_or_default())
    };
    let names = Vec::from_iter(records.iter().take(NAMED_MAX).map(describe)).join(", ");
    let more = if records.len() > NAMED_MAX { " and more" } else { "" };
    let text = format!("Several volumes have this name: {names}{more}");
    ApiError::conflict(text, "Name one of them by its uid")
}

fn render(record: &VolumeRecord<'_>, viewer: &Viewer<'_>) -> schema::VolumeRecord {
    let copy = |it: &VolumeCopy<'_>| {
        build!(schema::VolumeCopy {
            agent_id: it.agent.id.to_string(),
            hostname: it.agent.info.hostname.clone(),
            state: it.state.name().into(),
            unavailable: !it.is_available,
            awaits_import: it.awaits_import,
            replaced_at: it.replaced_at.map(seconds),
        })
    };
    let user = record.user.as_ref().map(|user| match user {
        User::Instance(name) => build!(VolumeUser { instance: Some(name.clone()) }),
        User::Framework(id) => build!(VolumeUser { framework_id: Some(id.to_string()) }),
    });
    let loss = record.loss.filter(|it| viewer.can_view(&it.volume)).map(|it| {
        let (agent_id, cause) = (it.agent_id.to_string(), loss_cause(it.cause).to_owned());
        build!(VolumeLoss { agent_id, time: seconds(it.at), cause })
    });
    build!(schema::VolumeRecord {
        uid: record.uid.map(|it| it.to_string()),
        role: record.volume.reservation_role().map(ToString::to_string).unwrap_or_default(),
        id: record.volume.volume_id().map(ToString::to_string).unwrap_or_default(),
        user,
        copies: record.copies.iter().filter(|it| viewer.can_view(it.volume)).map(copy).collect(),
        loss,
        saved_at: record.saved_at.map(seconds),
    })
}

/// Handles `POST /api/v1/volumes/forget`. It takes no name, so that a late repeat cannot confirm
/// the loss of a later volume.
pub(crate) async fn forget(app: &App, request: &mut ApiRequest) -> Result<Response, ApiError> {
    let options = Options::for_cluster(request)?;
    let body: ForgetVolume = negotiate::json_object(&request.bytes().await?)
        .map_err(|error| ApiError::bad_request(format!("Invalid body: {error}")))?;
    let uid = parse_uid(&body.uid)?;
    app.check_level(level::VOLUME_RECORDS)?;
    let state = app.view(request, Consistency::Linearizable).await?.state;
    let lost = state.losses().find(|it| it.uid == uid).map(|it| it.volume.clone());
    drop(state);
    let Some((volume, lost)) = lost.and_then(|it| Some((volume_name(&it)?, it))) else {
        return match options.run_mode {
            RunMode::Real => Ok(respond::done()),
            RunMode::DryRun => dry_run::verdict(request, None),
        };
    };
    let kind = CommandKind::Volume(VolumeCommand::ConfirmLoss { volume, uid });
    request.set_command(&kind);
    let (principal, destroy) =
        (request.principal.as_ref(), Operation::Destroy { volumes: vec![lost] });
    app.config.authorizer.operation(principal, &destroy, |it| Some(it.creator().cloned()))?;
    execute(app, request, options, kind).await
}

/// Handles `POST /api/v1/volumes/note-backup`.
pub(crate) async fn note_backup(app: &App, request: &mut ApiRequest) -> Result<Response, ApiError> {
    let options = Options::for_cluster(request)?;
    let body: NoteVolumeBackup = negotiate::json_object(&request.bytes().await?)
        .map_err(|error| ApiError::bad_request(format!("Invalid body: {error}")))?;
    let (agent_id, uid) = (parse_agent(&body.agent_id)?, parse_uid(&body.uid)?);
    let volume = (parse_role(&body.role)?, parse_id(&body.id)?);
    app.check_level(level::VOLUME_RECORDS)?;
    let kind = CommandKind::Volume(VolumeCommand::NoteBackup { agent_id, volume, uid });
    request.set_command(&kind);
    app.config.authorizer.role(request.principal.as_ref(), Action::ExportVolume, &body.role)?;
    execute(app, request, options, kind).await
}

async fn execute(
    app: &App,
    request: &ApiRequest,
    options: Options,
    kind: CommandKind,
) -> Result<Response, ApiError> {
    if options.run_mode == RunMode::DryRun {
        let view = app.view(request, Consistency::Linearizable).await?;
        return dry_run::command(app, request, &view.state, &BTreeMap::new(), &kind);
    }
    admin::execute_cluster(app, request, options, kind).await?;
    Ok(respond::done())
}

fn parse_uid(text: &str) -> Result<VolumeUid, ApiError> {
    text.parse().map_err(|_| ApiError::invalid("uid", "expected 16 lower-case hex digits"))
}

fn parse_id(text: &str) -> Result<VolumeId, ApiError> {
    VolumeId::parse(text).map_err(|error| ApiError::invalid("id", error))
}

fn parse_role(text: &str) -> Result<Role, ApiError> {
    Role::parse(text).map_err(|error| ApiError::invalid("role", error))
}

fn parse_agent(text: &str) -> Result<AgentId, ApiError> {
    AgentId::parse(text).map_err(|error| ApiError::invalid("agent_id", error))
}
