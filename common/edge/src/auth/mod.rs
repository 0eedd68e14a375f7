//! Authentication and authorization, compatible with Mesos (see `docs/operate/security.md`).
//! `Authenticator` turns an `Authorization` header into a principal, and `Authorizer` checks that
//! principal against the ACLs. Routes are defined elsewhere and choose their own realm and action.
//!
//! - `credentials.rs`: the credentials file
//! - `hashes.rs`: verification of Argon2 hashes, with a cache
//! - `principals.rs`: the principals that are created at run time, and their revocation
//! - `authn.rs`: HTTP Basic authentication and realms
//! - `cram_md5.rs`: challenge-response authentication of v0 drivers
//! - `cross_site.rs`: refuses requests that other sites trigger in a browser
//! - `action.rs`: the actions that ACLs can govern
//! - `acls/`: parsing and matching of ACLs
//! - `authz/`: the permissions that each request needs
//! - `user.rs`: the ways to write a task's user
//! - `viewer.rs`: filtering of read responses

mod acls;
mod action;
mod authn;
mod authz;
mod cram_md5;
mod credentials;
pub mod cross_site;
mod hashes;
mod principals;
pub mod user;
mod viewer;

pub use acls::{Acls, InvalidAcls};
pub(crate) use action::ALIASES;
pub use action::{Action, ObjectKind};
pub use authn::{AuthRequirements, Authenticator, Realm, Unauthenticated};
pub use authz::{AclSnapshot, Authorizer, Forbidden};
pub use cram_md5::Challenge;
pub use credentials::{Credentials, InvalidCredentials};
pub use hashes::hash;
pub use principals::{Principals, REVOKED, Revocation, secret_digest};
pub use viewer::{Viewer, is_service};
