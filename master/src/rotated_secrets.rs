//! A master's own copy of the rotated secrets, in its `--issuer-dir`. It holds from the start of
//! the process, and outlasts a restore of the log. It is passed on with the masters' keys.

use std::io::ErrorKind;
use std::path::Path;

use agent_protocol::rotated::RotatedSecrets;

use crate::authorities::store;

/// The name of the file.
pub(crate) const FILE: &str = "rotated-secrets.json";

/// Reads the copy. A missing file is empty.
pub(crate) fn read(issuer_dir: &Path) -> Result<RotatedSecrets, String> {
    let path = issuer_dir.join(FILE);
    let found = match edge::input::read_file(&path) {
        Ok(text) => parse(&text),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(RotatedSecrets::default()),
        Err(error) => Err(error.to_string()),
    };
    found.map_err(|reason| format!("{}: {reason}", path.display()))
}

/// Adds the later ones of `secrets` to the copy, and returns its content.
pub(crate) fn merge(issuer_dir: &Path, secrets: &RotatedSecrets) -> Result<RotatedSecrets, String> {
    let mut all = read(issuer_dir)?;
    if secrets.later_than(&all).next().is_some() {
        all.merge(secrets);
        store::write(&issuer_dir.join(FILE), &render(&all))?;
    }
    Ok(all)
}

pub(crate) fn render(secrets: &RotatedSecrets) -> String {
    format!("{:#}\n", serde_json::json!(secrets))
}

/// An operator who has lost a secret writes this file, and a mistake must not replace a good one.
pub(crate) fn parse(text: &str) -> Result<RotatedSecrets, String> {
    let all: RotatedSecrets = serde_json::from_str(text).map_err(|error| error.to_string())?;
    let is_digest =
        |it: &str| it.len() == 64 && it.bytes().all(|it| matches!(it, b'0'..=b'9' | b'a'..=b'f'));
    match all.0.iter().find(|(_, it)| !is_digest(&it.digest)) {
        Some((name, _)) => Err(format!("expected 64 hexadecimal digits as the digest of '{name}'")),
        None => Ok(all),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_copy_keeps_the_latest_secret_of_each_principal() {
        let dir = tempfile::tempdir().unwrap();
        let add = |name: &str, version: u64, digit: &str| {
            let text = serde_json::json!({name: {"version": version, "digest": digit.repeat(64)}});
            merge(dir.path(), &parse(&text.to_string())?)
        };
        for (name, version, digit) in [("operator", 2, "a"), ("operator", 1, "b"), ("join", 1, "c")]
        {
            add(name, version, digit).unwrap();
        }
        assert!(add("operator", 3, "X").unwrap_err().contains("digest of 'operator'"));
        let kept = read(dir.path()).unwrap().0.into_values().map(|it| it.digest[..1].to_owned());
        assert_eq!(kept.collect::<Vec<_>>(), ["c", "a"]);
    }
}
