//! Role weights: `/weights`, GET_WEIGHTS and UPDATE_WEIGHTS.

use axum::response::Response;
use proto::convert;
use proto::json::ElementDecoder;
use proto::limits::Limit;
use proto::mesos::v1::WeightInfo;
use serde::Serialize;

use crate::api::App;
use crate::api::render::read_context::Picture;
use crate::api::request::Incoming;
use crate::api::request::error::Failure;
use crate::api::unversioned::read;
use crate::api::write::rules;
use crate::state::Rule;
use crate::state::cluster::weights::WeightUpdate;

/// An entry of `/weights`.
#[derive(Serialize)]
struct Entry<'a> {
    role: &'a str,
    weight: f64,
}

/// Returns the explicitly set weights that the caller may view.
pub(crate) fn infos(picture: &Picture<'_>) -> Vec<WeightInfo> {
    let weights = picture.view.state.weights();
    convert::quota::weights_to_wire(
        weights.filter(|(role, _)| picture.viewer.sees_role(role.as_str())),
    )
}

/// GET /weights.
pub(crate) fn read(picture: &Picture<'_>, incoming: &Incoming) -> Result<Response, Failure> {
    let infos = infos(picture);
    let entries = infos.iter().map(|info| Entry { role: info.role(), weight: info.weight });
    read::json(incoming, &entries.collect::<Vec<_>>())
}

/// PUT /weights.
pub(crate) async fn write(app: &App, incoming: &mut Incoming) -> Result<Response, Failure> {
    let body = incoming.bytes().await?;
    let infos =
        ElementDecoder::new(body.len()).decode_list::<WeightInfo>(&body, Limit::Roles).map_err(
            |error| Failure::of_json_list("Failed to parse update weights request JSON", error),
        )?;
    update(app, incoming, &infos).await
}

/// UPDATE_WEIGHTS.
pub(crate) async fn update(
    app: &App,
    incoming: &Incoming,
    infos: &[WeightInfo],
) -> Result<Response, Failure> {
    let weights = convert::quota::weights_from_wire(infos)?;
    if weights.is_empty() {
        return Err(Failure::bad_request("Expecting at least one role with its weight"));
    }
    rules::check_allowed(app, weights.keys())?;
    let permitted = app.config.authorizer.weights(incoming.principal.as_ref(), weights.keys());
    rules::set(app, incoming, Rule::Weights(WeightUpdate { weights }), permitted).await
}
