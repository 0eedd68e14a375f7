//! Role weights: `/weights`, GET_WEIGHTS and UPDATE_WEIGHTS.
//!
//! Reads list only the weights that were set explicitly. `/weights` takes a PUT with a JSON array
//! of `role` and `weight`.

use axum::response::Response;
use proto::convert;
use proto::json::ElementDecoder;
use proto::limits::Limit;
use proto::mesos::v1::WeightInfo;
use serde::Serialize;

use crate::api::app::App;
use crate::api::render::read_context::ReadContext;
use crate::api::render::respond;
use crate::api::render::v1_messages::rules::weight_infos;
use crate::api::request::ApiRequest;
use crate::api::request::error::ApiError;
use crate::api::write::rules;
use crate::state::Rule;
use crate::state::cluster::weights::WeightUpdate;

/// An entry of `/weights`.
#[derive(Serialize)]
struct Entry<'a> {
    role: &'a str,
    weight: f64,
}

/// GET /weights.
pub(crate) fn read(context: &ReadContext<'_>, request: &ApiRequest) -> Result<Response, ApiError> {
    let infos = weight_infos(context);
    let entries = infos.iter().map(|info| Entry { role: info.role(), weight: info.weight });
    respond::json(request, &entries.collect::<Vec<_>>())
}

/// PUT /weights.
pub(crate) async fn write(app: &App, request: &mut ApiRequest) -> Result<Response, ApiError> {
    let body = request.bytes().await?;
    let infos = ElementDecoder::new(body.len())
        .decode_list::<WeightInfo>(&body, Limit::Roles)
        .map_err(|(index, error)| {
            ApiError::from_json_list("Failed to parse update weights request JSON", index, error)
        })?;
    update(app, request, &infos).await
}

/// UPDATE_WEIGHTS.
pub(crate) async fn update(
    app: &App,
    request: &ApiRequest,
    infos: &[WeightInfo],
) -> Result<Response, ApiError> {
    let weights = convert::quota::weights_from_wire(infos)?;
    if weights.is_empty() {
        return Err(ApiError::bad_request("Expecting at least one role with its weight"));
    }
    rules::check_allowed(app, weights.keys())?;
    let permitted = app.config.authorizer.weights(request.principal.as_ref(), weights.keys());
    rules::set(app, request, Rule::Weights(WeightUpdate { weights }), permitted).await
}
