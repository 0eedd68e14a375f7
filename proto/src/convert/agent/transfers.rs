//! Converts the messages about the transfers of moves and about backups.

use agent_protocol::transfer::{
    JobId, Scheme, Secret, Source, Transfer, TransferReport, TransferStatus,
};
use resources::format::wire::Format;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::convert::InvalidWire;
use crate::convert::resource::{list_from_wire, list_to_wire};
use crate::holdfast::agent as wire;
use crate::holdfast::agent::transfer_report::Status;

pub(super) const fn scheme(is_https: bool) -> Scheme {
    if is_https { Scheme::Https } else { Scheme::Http }
}

pub(super) fn to_json(message: &impl Serialize) -> String {
    serde_json::to_string(message).expect("all maps in these messages have text keys")
}

pub(super) fn from_json<T: DeserializeOwned>(
    field: &'static str,
    json: &str,
) -> Result<T, InvalidWire> {
    serde_json::from_str(json)
        .map_err(|error| InvalidWire::Undecodable { field, reason: error.to_string() })
}

impl From<&Transfer> for wire::Transfer {
    fn from(transfer: &Transfer) -> Self {
        Self {
            move_id: transfer.move_id.0,
            pass: transfer.pass,
            is_final: transfer.is_final,
            stamps_source: transfer.stamps_source,
            secret: transfer.secret.0.clone(),
            volumes: list_to_wire(&transfer.volumes, Format::Post),
            source: transfer.source.as_ref().map(|source| wire::TransferSource {
                is_https: source.scheme == Scheme::Https,
                address: source.address.clone(),
                bytes_per_second: source.bytes_per_second,
            }),
        }
    }
}

impl TryFrom<wire::Transfer> for Transfer {
    type Error = InvalidWire;

    fn try_from(transfer: wire::Transfer) -> Result<Self, InvalidWire> {
        Ok(Self {
            move_id: JobId(transfer.move_id),
            pass: transfer.pass,
            is_final: transfer.is_final,
            stamps_source: transfer.stamps_source,
            secret: Secret(transfer.secret),
            volumes: list_from_wire("volumes", transfer.volumes)?,
            source: transfer.source.map(|source| Source {
                scheme: scheme(source.is_https),
                address: source.address,
                bytes_per_second: source.bytes_per_second,
            }),
        })
    }
}

impl From<&TransferReport> for wire::TransferReport {
    fn from(report: &TransferReport) -> Self {
        let (status, error) = match &report.status {
            TransferStatus::Running => (Status::Running, String::new()),
            TransferStatus::Retrying(error) => (Status::Retrying, error.clone()),
            TransferStatus::Done => (Status::Done, String::new()),
            TransferStatus::Failed(error) => (Status::Failed, error.clone()),
        };
        let (move_id, pass, bytes) = (report.move_id.0, report.pass, report.bytes);
        Self { move_id, pass, bytes, status: status.into(), error }
    }
}

impl From<wire::TransferReport> for TransferReport {
    fn from(report: wire::TransferReport) -> Self {
        let (move_id, pass, bytes) = (JobId(report.move_id), report.pass, report.bytes);
        let status = match report.status() {
            Status::Running => TransferStatus::Running,
            Status::Retrying => TransferStatus::Retrying(report.error),
            Status::Done => TransferStatus::Done,
            Status::Failed => TransferStatus::Failed(report.error),
        };
        Self { move_id, pass, bytes, status }
    }
}
