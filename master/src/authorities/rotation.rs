//! The authorities of both ports at one step of a rotation. These types hold keys, so none
//! implements `Debug`. Their JSON is the format of `rotation.json`.

use std::time::SystemTime;

use serde::{Deserialize, Serialize};
use tls::Trust;
use tls::join::{Authorities, Issuer, Leaf, generate_key, sign_root};

use super::Wanted;
use crate::state::agents::tokens::{RotationPhase, RotationStep};

/// An intermediate authority, in PEM form.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Signer {
    pub(crate) certificate: String,
    pub(crate) key: String,
}

impl Signer {
    /// Returns a new root, and an intermediate below it. Nothing needs the root's key afterwards.
    pub(crate) fn generate(title: &str, now: SystemTime) -> Result<(Authorities, Self), String> {
        let (root_key, key) = (generate_key()?, generate_key()?);
        let root = sign_root(&root_key, title, now)?;
        let certificate =
            Issuer::parse(&root, &root_key)?.delegate(&key, &format!("{title} issuer"), now)?;
        Ok((Authorities::parse(&root)?, Self { certificate, key }))
    }

    pub(crate) fn issuer(&self) -> Result<Issuer, String> {
        Issuer::parse(&self.certificate, &self.key)
    }
}

/// The authorities of one port.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Port {
    /// The roots to trust, including any that the operator has added.
    pub(crate) trusted: String,
    /// The root that the rotation replaces.
    pub(crate) retired: String,
    pub(crate) signer: Signer,
    /// The signer of the next phase.
    pub(crate) next: Option<Signer>,
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Rotation {
    pub(crate) step: RotationStep,
    /// The public port, and the Raft port.
    pub(crate) ports: [Port; 2],
}

impl Rotation {
    /// Returns the next step. A new rotation gets a generation above `recorded`, whose keys may
    /// have been lost with their leader.
    pub(crate) fn next(mut self, recorded: RotationStep, now: SystemTime) -> Result<Self, String> {
        self.step.phase = match self.step.phase {
            RotationPhase::Finished => {
                self.step.generation = self.step.generation.max(recorded.generation) + 1;
                for (port, name) in self.ports.iter_mut().zip(["client", "peer"]) {
                    let title = format!("Holdfast {name} CA {}", self.step.generation);
                    let (root, signer) = Signer::generate(&title, now)?;
                    let (trusted, old) = (Authorities::parse(&port.trusted)?, &port.signer);
                    let old = Leaf::from_pem(&old.certificate).map(|it| trusted.signers_of(&it));
                    let old = old.filter(|it| !it.is_empty());
                    port.retired = old.ok_or("the issuer is not directly below a root")?.pem();
                    (port.trusted, port.next) = (trusted.with(&root).pem(), Some(signer));
                }
                RotationPhase::Trusting
            }
            RotationPhase::Trusting => {
                for port in &mut self.ports {
                    port.signer = port.next.take().ok_or("the rotation has no new key")?;
                }
                RotationPhase::Issuing
            }
            RotationPhase::Issuing => {
                for port in &mut self.ports {
                    let retired = Authorities::parse(&port.retired)?;
                    port.trusted = Authorities::parse(&port.trusted)?.without(&retired).pem();
                }
                RotationPhase::Dropping
            }
            RotationPhase::Dropping => RotationPhase::Finished,
        };
        Ok(self)
    }

    /// Returns whether all certificates must be from the ports' signers.
    pub(super) fn checks_issuer(&self) -> bool {
        self.step.phase != RotationPhase::Trusting
    }

    /// Returns what a host must have loaded for each port.
    pub(crate) fn wanted(&self) -> Result<[Wanted; 2], String> {
        let [public, peer] = self.ports.each_ref().map(|port| {
            let pin = Authorities::parse(&port.trusted)?.pin();
            let (pem, trust) = (port.trusted.clone(), Trust::new(pin, port.signer.issuer()?.key()));
            let signer = Leaf::from_pem(&port.signer.certificate);
            let is_finished = self.step.phase == RotationPhase::Finished;
            let rotated_at = signer.filter(|_| is_finished).map(|it| it.issued_at());
            Ok::<_, String>(Wanted { pem, trust, checks_issuer: self.checks_issuer(), rotated_at })
        });
        Ok([public?, peer?])
    }
}
