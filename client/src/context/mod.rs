//! The contexts of the command line: named sets of masters, identity and TLS files.
//!
//! - `file.rs`: the config file
//! - `masters.rs`: the members that commands have learned since

mod file;
mod masters;

use std::collections::BTreeMap;
use std::fmt::Display;
use std::path::PathBuf;

use tls::{ClientAuth, Files, Tls};

pub use self::file::{CONTEXTS, CURRENT, FLAGS, File, folder, path};
pub use self::masters::Masters;
use crate::error::ContextError;
use crate::leader::Client;
use crate::transport::Credential;

/// The first master of `holdfast dev`.
const DEFAULT_MASTER: &str = "127.0.0.1:5050";

/// Values by the name of their flag.
type Settings = BTreeMap<&'static str, String>;

impl Client {
    /// Creates a client as `holdfast --context NAME` does. Without a name, it uses
    /// `HOLDFAST_MASTER`, else `HOLDFAST_CONTEXT`, else the current context. The other `HOLDFAST_`
    /// variables supply the settings that a context lacks.
    ///
    /// # Errors
    /// Names the context, key or file that is missing or malformed.
    pub fn from_context(name: Option<&str>) -> Result<Self, ContextError> {
        let variables = FLAGS.into_iter().chain(["secret", "context"]).filter_map(|flag| {
            let variable = format!("HOLDFAST_{}", flag.to_uppercase().replace('-', "_"));
            Some((flag, std::env::var(variable).ok().filter(|it| !it.is_empty())?))
        });
        let mut settings: Settings = variables.collect();
        let named = name.map(str::to_owned).or(settings.remove("context"));
        let is_overridden = name.is_none() && settings.contains_key("master");
        if !is_overridden && (named.is_some() || path().is_ok()) {
            overlay(&mut settings, &File::read()?, named.as_deref())?;
        }
        connect(&settings)
    }
}

/// Puts the named or current context over the settings from the environment.
fn overlay(settings: &mut Settings, file: &File, name: Option<&str>) -> Result<(), ContextError> {
    let Some(name) = name.or(file.current()) else { return Ok(()) };
    let flags = file.context(name, "cannot connect")?;
    // The environment's credential file may be that of another principal.
    if flags.iter().any(|(flag, _)| *flag == "principal") {
        settings.remove("credential");
    }
    settings.extend(flags.into_iter().map(|(flag, values)| (flag, values.join(","))));
    settings.insert("context", name.to_owned());
    Ok(())
}

fn connect(settings: &Settings) -> Result<Client, ContextError> {
    let get = |flag: &str| settings.get(flag).map(String::as_str).filter(|it| !it.is_empty());
    let credential = match (get("credential"), get("principal"), get("secret")) {
        (Some(path), ..) => Some(read_credential(path)?),
        (None, Some(principal), Some(secret)) => {
            Some(Credential { principal: principal.to_owned(), secret: secret.to_owned() })
        }
        (None, None, Some(_)) => return Err(invalid("HOLDFAST_SECRET", "expected a principal")),
        (None, _, None) => None,
    };
    let [cert, key, ca] = ["tls-cert", "tls-key", "tls-ca"].map(|it| get(it).map(PathBuf::from));
    let files = Files { cert, key, ca };
    let tls = (files != Files::default()).then(|| Tls::load(files, ClientAuth::Optional));
    let tls = tls.transpose().map_err(|error| invalid("TLS", error))?;
    let listed = get("master").unwrap_or(DEFAULT_MASTER).split(',').map(str::trim);
    let listed: Vec<String> = listed.filter(|it| !it.is_empty()).map(str::to_owned).collect();
    let masters = Masters::load(get("context"), &listed);
    let client = Client::new(masters.addresses(), credential, tls.as_ref());
    let mut client = client.map_err(|error| invalid("master", error))?;
    client.add_announced(masters.announced());
    Ok(client)
}

fn read_credential(path: &str) -> Result<Credential, ContextError> {
    let path = path.strip_prefix("file://").unwrap_or(path);
    let text = forms::text::read_file(path).map_err(|error| invalid(path, error))?;
    // The parser's own message could quote the secret.
    let expected = "expected JSON with a 'principal' and a 'secret'";
    serde_json::from_str(&text).map_err(|_| invalid(path, expected))
}

fn invalid(subject: &str, reason: impl Display) -> ContextError {
    ContextError(format!("{subject}: {reason}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_context_overrides_the_environment() {
        let text = "current = 'a'\n\
            context.a = {master = ['a:1', 'b:1, c:1'], principal = 'p'}\n\
            context.b = {master = 'b:1'}\n\
            context.c = {principal = 'p', tls_ca = '/missing/ca.pem'}";
        let file = File::parse("FILE".into(), text.to_owned()).unwrap();
        let open = |name: Option<&str>| {
            let variables = [("master", "e:1"), ("credential", "/missing/e"), ("secret", "s")];
            let mut settings = Settings::from(variables.map(|(flag, it)| (flag, it.to_owned())));
            overlay(&mut settings, &file, name).and_then(|()| connect(&settings))
        };
        let client = open(None).unwrap();
        assert_eq!(client.masters(), ["a:1", "b:1", "c:1"]);
        assert_eq!(client.transport().credential().unwrap().principal, "p");
        for (name, expected) in
            [("b", "/missing/e: "), ("c", "/missing/ca.pem: "), ("d", "FILE has a, b, c")]
        {
            let error = open(Some(name)).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }
}
