//! Exchanges a master's token for the leader's keys and files. The host issues its certificates
//! with those keys, as it will at each renewal.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use axum::response::Response;
use raft::Role;
use schema::{JoinRequest, MasterFiles, build};

use super::hosts::Candidate;
use super::{
    authorize_control, body, certified, is_on, manager, propose, refuse_options, refused, unstarted,
};
use crate::api::app::App;
use crate::api::render::respond;
use crate::api::request::error::ApiError;
use crate::api::request::{ApiRequest, audit_buffer};
use crate::api::write::admin;
use crate::auth::Action;
use crate::authorities::store::{Store, read};
use crate::config::Config;
use crate::rotated_secrets;
use crate::state::agents::tokens::{RotationStep, TokenCommand, TokenKind, TokenRefusal, TokenUse};

pub(crate) async fn join(app: &App, request: &mut ApiRequest) -> Result<Response, ApiError> {
    let body: JoinRequest = body(request).await?;
    let refuse = |refusal| refused(app, request, refusal);
    let candidate = Candidate::read(app, request, &body).await?;
    let TokenUse { id: token_id, host, .. } = &candidate.claim;
    let agent = certified(request).and_then(|it| it.issued.as_ref());
    let agent = agent.and_then(|it| app.handle.token(&it.grant.token_id));
    let previous = agent.filter(|it| it.is_joined()).and_then(|it| it.principal);
    let (claim, state) = (TokenUse { previous, ..candidate.claim.clone() }, &candidate.view.state);
    // Clients would take the certificate of any other agent for this master's, even once it is
    // revoked. So only an operator may end the join of an agent that was not beside a master.
    let agent =
        unstarted::agent(state, &claim).filter(|it| it.kind == TokenKind::AgentBesideMaster);
    let ended = unstarted::masters(app, state, &claim).into_iter().chain(agent);
    let mut commands = Vec::from_iter(ended.map(|it| TokenCommand::Revoke(it.id.clone())));
    commands.push(TokenCommand::UseForMaster(claim.clone()));
    let draft = candidate.draft(&commands).map_err(refuse)?;
    let mut others = draft.tokens().filter(|it| it.principal != claim.previous);
    let unproven = others
        .find(|it| it.is_joined() && it.principal.is_some() && it.host.as_ref() == Some(host));
    candidate.check_source(request).map_err(refuse)?;
    let Some(TokenKind::Master { id, replaces }) = draft.token(token_id).map(|it| it.kind) else {
        return Err(refuse(TokenRefusal::ForAgent));
    };
    let members = app.handle.members();
    if members.iter().any(|it| it.id == id) {
        return Err(refuse(TokenRefusal::Used));
    }
    if let Some(other) = members.iter().find(|it| is_on(it, host)) {
        if Some(other.id) != replaces {
            return Err(refuse(TokenRefusal::OtherMaster(host.clone(), other.id)));
        }
        if !members.iter().any(|it| it.id != other.id && it.role == Role::Voter) {
            let text = "The only voter cannot be replaced on its own host; use another host";
            return Err(ApiError::bad_request(text));
        }
    } else if let Some(agent) = unproven {
        // That agent may be on another machine, and would keep renewing a master's name.
        return Err(refuse(TokenRefusal::JoinedHost(host.clone(), agent.id.clone())));
    }
    files(app).await?;
    for command in commands {
        propose(app, request, command).await?;
    }

    // From now on a rotation waits for this host, so the files cannot fall two phases behind.
    let (config, files) = files(app).await?;
    let token = app.handle.token(token_id).ok_or(ApiError::NoLeader)?;
    let own = app.config.identities.public.as_ref().and_then(tls::Tls::leaf);
    let shared_names = own.into_iter().flat_map(|it| it.names).skip(1).filter(|it| it != host);
    let others = members.into_iter().filter(|it| !is_on(it, host));
    let response = build!(MasterFiles {
        id: token.master_id().ok_or(ApiError::NoLeader)?.0,
        names: [host.clone()].into_iter().chain(shared_names).collect(),
        certificate_ttl_seconds: token.certificate_seconds,
        masters: others.filter_map(|it| it.advertise).collect(),
        config,
        files,
    });
    respond::json(request, &response)
}

/// Responds with the files from which a master can be restored on a new machine.
pub(crate) async fn export(app: &App, request: &ApiRequest) -> Result<Response, ApiError> {
    refuse_options(request)?;
    authorize_control(app, request, Action::JoinMasters)?;
    let record = audit_buffer::started(request, "export-keys", None);
    admin::propose(app, request, None, Default::default(), record).await?;
    let (config, files) = files(app).await?;
    let own = app.config.identities.public.as_ref().and_then(tls::Tls::leaf);
    let own = own.ok_or_else(|| ApiError::Internal("the leader has no certificate".to_owned()))?;
    let response = build!(MasterFiles {
        id: app.config.id.0,
        names: own.names,
        certificate_ttl_seconds: own.lifetime.as_secs(),
        masters: vec![app.config.advertise.to_string()],
        config,
        files,
    });
    respond::json(request, &response)
}

/// This master's configuration, and the files that all masters share.
type Files = (String, BTreeMap<String, String>);

async fn files(app: &App) -> Result<Files, ApiError> {
    // A master without a key that the secrets need would never become fit.
    if let Some(error) = app.secret_keys().await.error {
        let hint = "Give the leader that key first; see \"Keys\" in docs/backups/restoring.md";
        return Err(ApiError::conflict(format!("Cannot pass on the secrets' key: {error}"), hint));
    }
    let config = Arc::clone(&app.config);
    let read = manager(app)?.with_store(move |store| read_files(&config, store)).await;
    read.map_err(|reason| ApiError::Internal(format!("cannot read the leader's files: {reason}")))
}

fn read_files(config: &Config, store: &Store) -> Result<Files, String> {
    let [public, peer] = store.current(RotationStep::default())?.ports;
    let credentials = config.flags.get("credentials").ok_or("it has no --credentials")?;
    let files = [
        ("ca.pem", public.trusted),
        ("peer-ca.pem", peer.trusted),
        ("credentials.json", read(Path::new(edge::flag_value::path(credentials)))?),
        ("acls.json", config.authorizer.startup_json().ok_or("it has no --acls")?.to_owned()),
    ];
    let mut files = BTreeMap::from(files.map(|(name, text)| (name.to_owned(), text)));
    if let Some(path) = &config.secrets_key {
        files.insert("secrets.key".to_owned(), read(path)?);
    }
    let dir = &config.identities.issuer_dir;
    let failed = |error: std::io::Error| format!("{}: {error}", dir.display());
    for entry in dir.read_dir().map_err(failed)? {
        let entry = entry.map_err(failed)?;
        // This leaves out editors' backups, and files that are being written.
        let path = entry.path();
        if path.extension().is_some_and(|it| it == "pem" || it == "json" || it == "toml") {
            files.insert(format!("issuer/{}", entry.file_name().display()), read(&path)?);
        }
    }
    // The copy on the disk may be a moment behind.
    let rotated = &config.authenticator.principals().accounts().rotated;
    if !rotated.is_empty() {
        files.insert(format!("issuer/{}", rotated_secrets::FILE), rotated_secrets::render(rotated));
    }
    Ok((config.config_file.as_deref().map(read).transpose()?.unwrap_or_default(), files))
}
