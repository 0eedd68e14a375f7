//! Decodes a scheduler call and checks that it has the fields that its type requires.

use edge::media::Media;
use proto::mesos::v1;
use proto::mesos::v1::scheduler::Call;
use proto::mesos::v1::scheduler::call::Type;
use resources::types::id::Principal;

use crate::api::request::error::ApiError;
use crate::api::request::{ApiRequest, negotiate};

/// Bytes of a UUID.
const UUID_BYTES: usize = 16;

/// Reads the call and its type.
pub(super) async fn decode(request: &mut ApiRequest) -> Result<(Type, Call), ApiError> {
    let media = negotiate::mesos_media(request.headers())?;
    let body = request.bytes().await?;
    let call: Call = match media {
        Media::Json => proto::json::decode(&body).map_err(|error| {
            ApiError::from_json("Failed to convert JSON into Call protobuf", error)
        }),
        Media::Protobuf => proto::json::decode_binary(&body).map_err(|error| {
            ApiError::from_binary("Failed to parse body into Call protobuf", error)
        }),
    }?;
    match call.r#type.and_then(|number| Type::try_from(number).ok()) {
        Some(kind) => Ok((kind, call)),
        None => Err(invalid("Expecting 'type' to be present")),
    }
}

fn invalid(reason: &str) -> ApiError {
    ApiError::bad_request(format!("Failed to validate scheduler::Call: {reason}"))
}

fn expect(is_present: bool, member: &str) -> Result<(), ApiError> {
    if is_present { Ok(()) } else { Err(invalid(&format!("Expecting '{member}' to be present"))) }
}

/// Validates the structure of a call.
pub(super) fn check(
    kind: Type,
    call: &Call,
    authenticated: Option<&Principal>,
) -> Result<(), ApiError> {
    if kind == Type::Subscribe {
        return check_subscribe(call, authenticated);
    }
    expect(call.framework_id.is_some(), "framework_id")?;
    match kind {
        Type::Accept => expect(call.accept.is_some(), "accept"),
        Type::Decline => expect(call.decline.is_some(), "decline"),
        Type::AcceptInverseOffers => {
            expect(call.accept_inverse_offers.is_some(), "accept_inverse_offers")
        }
        Type::DeclineInverseOffers => {
            expect(call.decline_inverse_offers.is_some(), "decline_inverse_offers")
        }
        Type::Kill => expect(call.kill.is_some(), "kill"),
        Type::Shutdown => expect(call.shutdown.is_some(), "shutdown"),
        Type::Acknowledge => {
            expect(call.acknowledge.is_some(), "acknowledge")?;
            check_uuid(call.acknowledge.as_ref().map_or(&[], |acknowledged| &acknowledged.uuid))
        }
        Type::AcknowledgeOperationStatus => {
            let acknowledged = call.acknowledge_operation_status.as_ref();
            expect(acknowledged.is_some(), "acknowledge_operation_status")?;
            check_uuid(acknowledged.map_or(&[], |acknowledged| &acknowledged.uuid))?;
            let has_agent = acknowledged.is_some_and(|known| known.agent_id.is_some());
            expect(has_agent, "acknowledge_operation_status.agent_id")
        }
        Type::Reconcile => expect(call.reconcile.is_some(), "reconcile"),
        Type::ReconcileOperations => {
            expect(call.reconcile_operations.is_some(), "reconcile_operations")
        }
        Type::Message => expect(call.message.is_some(), "message"),
        Type::Request => expect(call.request.is_some(), "request"),
        Type::UpdateFramework => {
            let update = call.update_framework.as_ref();
            expect(update.is_some(), "update_framework")?;
            check_same_id(call, update.map(|update| &update.framework_info), "update_framework")
        }
        Type::Subscribe | Type::Unknown | Type::Teardown | Type::Revive | Type::Suppress => Ok(()),
    }
}

fn check_subscribe(call: &Call, authenticated: Option<&Principal>) -> Result<(), ApiError> {
    let info = call.subscribe.as_ref().map(|subscribe| &subscribe.framework_info);
    expect(info.is_some(), "subscribe")?;
    check_same_id(call, info, "subscribe")?;
    let declared = info.and_then(|info| info.principal.as_deref());
    match (authenticated, declared) {
        (Some(principal), Some(declared)) if principal.as_str() != declared => {
            Err(invalid(&format!(
                "Authenticated principal '{principal}' does not match principal '{declared}' set \
                 in `FrameworkInfo`"
            )))
        }
        _ => Ok(()),
    }
}

/// Checks that the call and its `FrameworkInfo` have the same id. An empty id counts as absent.
fn check_same_id(
    call: &Call,
    info: Option<&v1::FrameworkInfo>,
    member: &str,
) -> Result<(), ApiError> {
    let text = |id: Option<&v1::FrameworkId>| id.map(|id| id.value.clone()).unwrap_or_default();
    let (outer, inner) =
        (text(call.framework_id.as_ref()), text(info.and_then(|info| info.id.as_ref())));
    if outer == inner {
        Ok(())
    } else {
        Err(invalid(&format!("'framework_id' differs from '{member}.framework_info.id'")))
    }
}

fn check_uuid(bytes: &[u8]) -> Result<(), ApiError> {
    match bytes.len() {
        UUID_BYTES => Ok(()),
        other => Err(invalid(&format!("Not a valid UUID: 'uuid' has {other} bytes, not 16"))),
    }
}
