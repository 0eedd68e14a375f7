//! The source's side of a transfer. It serves only a pass that the leader has assigned, and only to
//! a caller with the move's secret, so it needs no other authentication on the agent's port.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read as _, Seek as _};
use std::sync::Arc;

use axum::body::Body;
use axum::extract::Request;
use axum::http::header::{AUTHORIZATION, CONTENT_TYPE};
use axum::http::{Method, StatusCode};
use axum::response::{IntoResponse as _, Response};
use ring::digest::{SHA256, digest};

use super::job::Job;
use super::{PATH, Transfers};
use crate::archive::{self, pipe};
use crate::core::event::VolumeKey;
use crate::jobs;

/// Maximum size of an inventory, which allows for about 40 million files.
const INVENTORY_BYTES_MAX: u64 = 4 << 30;

impl Transfers {
    /// Answers a request below [`PATH`] with the difference to the inventory in its body.
    /// `check_idle` fails while the agent itself is changing a volume, as in an import.
    pub(crate) async fn serve<F: Future<Output = Result<(), String>>>(
        &self,
        request: Request,
        check_idle: impl FnOnce(VolumeKey) -> F,
    ) -> Response {
        let Some((job, index)) = self.authorize(&request) else {
            let text = "No transfer with this secret is assigned to this agent";
            return (StatusCode::FORBIDDEN, text).into_response();
        };
        if let Some(key) = job.keys.get(index).filter(|_| job.transfer.is_final)
            && let Err(reason) = check_idle(key.clone()).await
        {
            return (StatusCode::CONFLICT, reason).into_response();
        }
        let ((out, difference), inventory) = (pipe::writer(), request.into_body());
        jobs::spawn(&job, move |job| {
            let _sending = job.sending.lock();
            if let Err(error) = Self::send(job, index, inventory, out) {
                // The target sees a truncated stream and asks again, unless the move has ended.
                job.record_error(index, &error);
            }
        });
        ([(CONTENT_TYPE, "application/octet-stream")], difference).into_response()
    }

    /// Returns the job and the index of the volume that a request may read.
    fn authorize(&self, request: &Request) -> Option<(Arc<Job>, usize)> {
        let (name, index) = request.uri().path().strip_prefix(PATH)?.rsplit_once('/')?;
        let index: usize = index.parse().ok()?;
        let secret = request.headers().get(AUTHORIZATION)?.as_bytes().strip_prefix(b"Bearer ")?;
        // Comparing digests reveals nothing about the secret through timing.
        let given = digest(&SHA256, secret);
        let assigned = self.jobs.passes();
        let job = assigned.iter().find(|job| {
            let transfer = &job.transfer;
            job.control.is_assigned()
                && transfer.source.is_none()
                && name == format!("{}/{}", transfer.move_id, transfer.pass)
                && index < transfer.volumes.len()
                && digest(&SHA256, transfer.secret.0.as_bytes()).as_ref() == given.as_ref()
        })?;
        (request.method() == Method::POST).then(|| (Arc::clone(job), index))
    }

    fn send(job: &Job, index: usize, inventory: Body, out: pipe::Writer) -> io::Result<()> {
        let root = job.open(index)?;
        // The target reads nothing until it has sent its inventory, so all of that is stored first.
        let path = job.scratch.file("inventory")?;
        let mut options = File::options();
        let mut stored = options.read(true).write(true).create(true).truncate(true).open(&path)?;
        fs::remove_file(&path)?;
        let inventory = pipe::reader(inventory.into_data_stream()).until(&job.control.cancellation);
        let mut inventory = inventory.take(INVENTORY_BYTES_MAX + 1);
        if io::copy(&mut inventory, &mut stored)? > INVENTORY_BYTES_MAX {
            let text = format!("the list of its files is larger than {INVENTORY_BYTES_MAX} bytes");
            return Err(io::Error::new(ErrorKind::InvalidInput, text));
        }
        stored.rewind()?;
        let out = out.until(&job.control.cancellation);
        if job.transfer.is_final {
            archive::send_final(&root, stored, out).map(drop)
        } else {
            archive::send(&root, stored, out).map(drop)
        }
    }
}
