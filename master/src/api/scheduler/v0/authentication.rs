//! The SASL exchange with one driver: mechanisms, challenge, response and result.

use edge::auth::{Challenge, Realm};
use edge::libprocess::log_refusal;
use proto::mesos::internal;
use proto::v0::Message;
use resources::types::id::Principal;

use super::api_request;
use super::table::Key;
use crate::api::app::App;
use crate::api::request::error::ApiError;
use crate::state::cluster::principals::driver_secret_id;

const MECHANISM: &str = "CRAM-MD5";

/// The state of the exchange. Each transition returns the reply.
#[derive(Default)]
pub(super) enum Authentication {
    #[default]
    NotRequested,
    Requested,
    Challenged(Challenge),
    /// There is no principal if the master has no credentials to check against.
    Completed(Option<Principal>),
    Failed,
}

impl Authentication {
    /// Forgets any earlier result and lists the mechanisms.
    pub(super) fn begin(&mut self) -> Message {
        *self = Self::Requested;
        let mechanisms = vec![MECHANISM.to_owned()];
        Message::new(&internal::AuthenticationMechanismsMessage { mechanisms })
    }

    pub(super) fn challenge(&mut self, key: &Key, mechanism: &str) -> Message {
        if mechanism != MECHANISM {
            return self.fail(key, "The only authentication mechanism is CRAM-MD5");
        }
        let challenge = Challenge::random();
        let data = challenge.text().to_owned().into();
        *self = Self::Challenged(challenge);
        Message::new(&internal::AuthenticationStepMessage { data })
    }

    pub(super) async fn verify(&mut self, app: &App, key: &Key, response: &[u8]) -> Message {
        let Self::Challenged(challenge) = std::mem::take(self) else {
            return self.fail(key, "An authentication response arrived without a challenge");
        };
        let keys = app.keyring().await;
        let secret_of = |name: &Principal| {
            let stored = app.handle.node().read(|it| it.state().driver_secret(name).cloned())?;
            String::from_utf8(keys.decrypt(&driver_secret_id(name), &stored).ok()?).ok()
        };
        let Ok(principal) = app.config.authenticator.driver(challenge, response, secret_of) else {
            let failure = ApiError::Unauthenticated(Realm::Scheduler);
            app.audit_buffer.record_call(&api_request(key), "AUTHENTICATE", &failure);
            let reason = "Wrong principal or secret; CRAM-MD5 also fails if --credentials has \
                          only a hash of the secret, or the principal was made without --libmesos";
            return self.fail(key, reason);
        };
        *self = Self::Completed(principal);
        Message::new(&internal::AuthenticationCompletedMessage {})
    }

    fn fail(&mut self, (_, pid): &Key, reason: &str) -> Message {
        log_refusal(pid.address, reason);
        *self = Self::Failed;
        Message::new(&internal::AuthenticationFailedMessage {})
    }
}
