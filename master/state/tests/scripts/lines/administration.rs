//! Parses the changes of shared settings and of the principals of frameworks.
//!
//! ```text
//! setting master|agent NAME [VALUE [REPETITIONS]]
//! account NAME create ROLE,… SECRET · account NAME update|adopt ROLE,…
//! account NAME rotate SECRET [KEY] · account NAME rekey OLD NEW · account NAME delete [adopt]
//! settings · accounts
//! ```

use agent_protocol::account::Rights;
use agent_protocol::rotated::RotatedSecret;
use master_state::cluster::principals::driver_secret_id;
use master_state::services::secrets::SecretCommand;
use master_state::values::{Encrypted, PrincipalAction, PrincipalUpdate, SharedFlags};
use master_state::{CommandKind, Rule, State};
use resources::types::id::Principal;
use resources::types::role::Role;

use super::Line;

pub(crate) fn kind(line: &Line<'_>) -> Option<CommandKind> {
    let rule = match line.words[..] {
        ["setting", kind, name, ref rest @ ..] => {
            let count = rest.get(1).map_or(1, |it| it.parse().unwrap());
            let mut all = SharedFlags::default();
            let flags = if kind == "master" { &mut all.master } else { &mut all.agent };
            flags.insert(name.to_owned(), rest.first().map(|it| it.repeat(count)));
            Rule::Settings(all.into())
        }
        ["account", name, "rekey", old, new] => {
            let value = (
                driver_secret_id(&Principal::new(name)),
                encrypted(old).fingerprint,
                encrypted(new),
            );
            return Some(CommandKind::Secret(SecretCommand::Rekey(vec![value]).into()));
        }
        ["account", name, ref rest @ ..] => Rule::Principal(update(name, rest)?.into()),
        _ => return None,
    };
    Some(CommandKind::SetRule(rule.into()))
}

fn encrypted(key: &str) -> Encrypted {
    let [fingerprint, bytes] = [key.as_bytes(); 2].map(Into::into);
    Encrypted { key_id: key.to_owned(), fingerprint, bytes }
}

fn update(name: &str, words: &[&str]) -> Option<PrincipalUpdate> {
    let rights = |roles: &str| Rights::Framework {
        roles: roles.split(',').map(|it| Role::parse(it).unwrap()).collect(),
        users: ["nobody".to_owned()].into(),
    };
    let action = match *words {
        ["create", roles, secret] => PrincipalAction::Create(rights(roles), secret.to_owned()),
        ["update" | "adopt", roles] => PrincipalAction::Redefine(rights(roles)),
        ["rotate", secret, ..] => PrincipalAction::Rotate(secret.to_owned()),
        ["rotate-in-file", secret] => PrincipalAction::RotateInFile(secret.to_owned()),
        ["reinstate", secret, version] => PrincipalAction::Reinstate(RotatedSecret {
            version: version.parse().ok()?,
            digest: secret.to_owned(),
        }),
        ["delete", ..] => {
            PrincipalAction::Delete { new_owner: None, caller: None, has_file_admin: true }
        }
        _ => return None,
    };
    let driver_secret = words.get(2).filter(|_| words[0] == "rotate").map(|it| encrypted(it));
    let adopts = words.contains(&"adopt");
    Some(PrincipalUpdate {
        driver_secret,
        adopts,
        ..PrincipalUpdate::new(Principal::new(name), action)
    })
}

pub(crate) fn list_settings(state: &State) -> Vec<String> {
    let settings = state.settings();
    vec![format!("version {}: {}", settings.version, settings.flags.lines().join(", "))]
}

pub(crate) fn list_accounts(state: &State) -> Vec<String> {
    let lines = state.accounts().by_name.iter().map(|(name, it)| {
        let key = state.driver_secret(name).map(|it| &it.key_id);
        format!(
            "{name} {}: secret {:?}, key {key:?}, file {:?}",
            it.rights, it.digest, it.file_secret
        )
    });
    let rotated = state.accounts().rotated.0.iter();
    let rotated = rotated.map(|(name, it)| format!("{name}: {} at {}", it.digest, it.version));
    lines.chain(rotated).collect()
}
