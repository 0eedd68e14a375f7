//! Flags for authentication and authorization on the agent's HTTP server.

use std::sync::Arc;

use clap::{ArgAction, Args};
use edge::auth::{Acls, AuthRequirements, Authenticator, Authorizer, Credentials};
use edge::{flag_value, input};

use super::token::Tokens;
use super::{ConfigError, invalid_flag, read_file};

/// Flags for HTTP authentication and authorization.
#[derive(Debug, Clone, Default, Args)]
pub struct AccessFlags {
    /// Credentials of HTTP clients in Mesos' JSON format, as `path` or `file://path`
    #[arg(long, value_name = "FILE")]
    pub http_credentials: Option<String>,
    /// Require credentials on read-only HTTP endpoints, except /health and /version
    #[arg(long, num_args = 0..=1, require_equals = true, action = ArgAction::Set)]
    #[arg(value_name = "BOOL", default_value = "false", default_missing_value = "true")]
    pub authenticate_http_readonly: bool,
    /// Require credentials on /api/v1 and /logging/toggle
    #[arg(long, num_args = 0..=1, require_equals = true, action = ArgAction::Set)]
    #[arg(value_name = "BOOL", default_value = "false", default_missing_value = "true")]
    pub authenticate_http_readwrite: bool,
    /// Require custom executors to send MESOS_EXECUTOR_AUTHENTICATION_TOKEN as a bearer token
    #[arg(long, num_args = 0..=1, require_equals = true, action = ArgAction::Set)]
    #[arg(value_name = "BOOL", default_value = "false", default_missing_value = "true")]
    pub authenticate_http_executors: bool,
    /// Mesos access control lists, as inline JSON, `path` or `file://path`
    #[arg(long, value_name = "JSON|FILE")]
    pub acls: Option<String>,
}

/// The authentication and authorization settings of the HTTP server.
#[derive(Debug, Clone, Default)]
pub struct Access {
    /// Authenticates HTTP clients.
    pub authenticator: Authenticator,
    /// Evaluates the ACLs.
    pub authorizer: Authorizer,
    /// The realms that require credentials.
    pub(crate) required: AuthRequirements,
    /// Set when custom executors have to authenticate.
    pub(crate) executor_tokens: Option<Arc<Tokens>>,
}

impl AccessFlags {
    /// Reads and validates the credential and ACL files.
    pub(super) fn access(&self, warnings: &mut Vec<String>) -> Result<Access, ConfigError> {
        let required = AuthRequirements {
            readonly: self.authenticate_http_readonly,
            readwrite: self.authenticate_http_readwrite,
            ..AuthRequirements::default()
        };
        let is_given = |value: &&str| !value.is_empty();
        let credentials = self.http_credentials.as_deref().filter(is_given);
        let credentials = credentials.map(|file| read_credentials(file, warnings)).transpose()?;
        if credentials.is_none()
            && let Some(flag) = required.first_flag(false)
        {
            return Err(invalid_flag(
                flag,
                "set without credentials",
                "--http-credentials as well",
            ));
        }
        let acls = self.acls.as_deref().filter(is_given);
        let acls = acls.map(|lists| read_acls(lists, warnings)).transpose()?;
        let authorizer = acls.map(Authorizer::new).unwrap_or_default();
        let authenticator = Authenticator::new(credentials.unwrap_or_default(), required);
        let authorizer = authorizer.with_principals(authenticator.principals());
        let executor_tokens = self.authenticate_http_executors.then(Arc::default);
        Ok(Access { authenticator, authorizer, required, executor_tokens })
    }

    /// Returns the flag values under their Mesos names.
    pub(super) fn values(&self) -> impl Iterator<Item = (String, String)> {
        let switches = [
            ("authenticate_http_readonly", self.authenticate_http_readonly),
            ("authenticate_http_readwrite", self.authenticate_http_readwrite),
            ("authenticate_http_executors", self.authenticate_http_executors),
        ];
        let switches = switches.map(|(name, is_on)| (name, Some(is_on.to_string())));
        let texts =
            [("http_credentials", self.http_credentials.clone()), ("acls", self.acls.clone())];
        let all = switches.into_iter().chain(texts);
        all.filter_map(|(name, value)| Some((name.to_owned(), value?)))
    }
}

fn read_credentials(file: &str, warnings: &mut Vec<String>) -> Result<Credentials, ConfigError> {
    const FLAG: &str = "http-credentials";
    let text = read_file(FLAG, flag_value::path(file))?;
    let fail =
        |error| invalid_flag(FLAG, format!("{file}: {error}"), "credentials in Mesos' JSON form");
    input::json::credentials(&text, warnings).map_err(fail)
}

fn read_acls(lists: &str, warnings: &mut Vec<String>) -> Result<Acls, ConfigError> {
    let fail = |reason: String| invalid_flag("acls", reason, "Mesos' access control lists");
    let text = flag_value::content(lists).map_err(|error| fail(format!("{lists}: {error}")))?;
    let text = input::json::configured_acls(&text, warnings).map_err(fail)?;
    Acls::parse(&text).map_err(|error| fail(error.to_string()))
}
