//! Redacts secrets from a support bundle. It errs on the side of redacting too much, because a
//! leaked password cannot be taken back.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use regex::Regex;
use serde_json::{Value, json};

use crate::cli::client::Credential;

/// The replacement for a secret.
const REMOVED: &str = "<removed>";

/// Words that mark a field name as secret.
const SECRET_WORDS: [&str; 6] =
    ["secret", "password", "passwd", "token", "authorization", "private_key"];

/// Patterns of secrets, each with the part of the match to keep.
const PATTERNS: [(&str, &str); 5] = [
    (r"(?s)-----BEGIN [A-Z ]*PRIVATE KEY-----.*?-----END [A-Z ]*PRIVATE KEY-----", ""),
    // A password hash allows offline guessing.
    (r"\$argon2[a-z]*\$[A-Za-z0-9$=,+/.]+", ""),
    (r#"(?i)(authorization\W+(?:basic|bearer)\s+)[^\s"',\\]+"#, "${1}"),
    // `secret: x`, `"secret":"x"`, `secret=Some("x")`, and the like inside of a text.
    (
        r#"(?ix)((?:secret|password|passwd|pwd|token|private_key) ["'\\]* \s* [:=] \s* (?:\w+\()*)
           (?: \\? "[^"]*" | '[^']*' | [^\s"',;)}&]+ )"#,
        "${1}",
    ),
    // `name:secret@host:port`.
    (r#"([\w.-]+:)[^\s"'@]+@"#, "${1}"),
];

/// Finds and redacts secrets.
pub(super) struct Redactor {
    patterns: Vec<(Regex, String)>,
    /// The caller's secret, in plain and Basic-encoded form.
    caller_secrets: Vec<String>,
}

impl Redactor {
    /// Creates a redactor for the known patterns and the caller's secret.
    pub(super) fn new(caller: Option<&Credential>) -> Self {
        let patterns = PATTERNS.iter().map(|(pattern, prefix)| {
            let end = if pattern.ends_with('@') { "@" } else { "" };
            (
                Regex::new(pattern).expect("the patterns are valid"),
                format!("{prefix}{REMOVED}{end}"),
            )
        });
        let secret = caller.filter(|caller| !caller.secret.is_empty()).map(|caller| {
            let basic = STANDARD.encode(format!("{}:{}", caller.principal, caller.secret));
            [basic, caller.secret.clone()]
        });
        Self {
            patterns: patterns.collect(),
            caller_secrets: secret.into_iter().flatten().collect(),
        }
    }

    /// Returns `text` with secrets redacted.
    pub(super) fn redact_text(&self, text: &str) -> String {
        let mut text = text.to_owned();
        for secret in &self.caller_secrets {
            text = text.replace(secret, REMOVED);
        }
        for (pattern, prefix) in &self.patterns {
            text = pattern.replace_all(&text, prefix).into_owned();
        }
        text
    }

    /// Redacts all strings in `value`, and all fields whose name marks them as secret.
    pub(super) fn redact_json(&self, value: &mut Value) {
        match value {
            Value::String(text) => *text = self.redact_text(text),
            Value::Array(list) => list.iter_mut().for_each(|value| self.redact_json(value)),
            Value::Object(object) => {
                // Labels and flags are pairs.
                let is_secret_pair = ["key", "name"]
                    .iter()
                    .any(|key| object.get(*key).and_then(Value::as_str).is_some_and(is_secret));
                for (name, value) in object {
                    let is_named = is_secret(name) || (is_secret_pair && name == "value");
                    match value {
                        Value::String(text) if is_named && !text.is_empty() => {
                            REMOVED.clone_into(text);
                        }
                        // The name of an environment variable does not tell whether it is secret.
                        Value::Array(variables) if name == "variables" => {
                            for variable in variables {
                                *variable = json!({"name": variable["name"], "value": REMOVED});
                            }
                        }
                        value => self.redact_json(value),
                    }
                }
            }
            Value::Null | Value::Bool(_) | Value::Number(_) => {}
        }
    }
}

fn is_secret(name: &str) -> bool {
    let name = name.to_lowercase().replace('-', "_");
    SECRET_WORDS.iter().any(|word| name.contains(word))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn secrets() -> Redactor {
        let (principal, secret) = ("ops".to_owned(), "hunter2".to_owned());
        Redactor::new(Some(&Credential { principal, secret }))
    }

    #[test]
    fn secrets_in_texts() {
        for text in [
            "called with hunter2 by ops",
            "authorization: Basic b3BzOmh1bnRlcjI=",
            "Authorization: Bearer x-hidden-x",
            r#"{"principal":"ops","secret":"x-hidden-x"}"#,
            r#"body={\"secret\": \"x hidden x\"}"#,
            r#"Credential { secret: Some("x-hidden-x") }"#,
            "HOLDFAST_SECRET=x-hidden-x holdfast",
            "labels: {password: x-hidden-x}",
            "--join https://ops:x-hidden-x@10.0.0.1:5050",
            "--join ops:x-hidden/x@10.0.0.1:5050",
            "$argon2id$v=19$m=65536,t=2,p=1$aGlkZGVu$aGlkZGVu",
            "-----BEGIN PRIVATE KEY-----\nhidden\n-----END PRIVATE KEY-----",
        ] {
            let redacted = secrets().redact_text(text);
            assert!(redacted.contains(REMOVED), "{redacted}");
            for hidden in ["hunter2", "b3Bz", "hidden", "aGlkZGVu"] {
                assert!(!redacted.contains(hidden), "{redacted}");
            }
        }
    }

    #[test]
    fn other_texts_stay() {
        for text in [
            "INFO leads term=7 index=1042 agent_id=4ex4si26u2saqzhkral-S0",
            "agent slave(1)@127.0.0.1:5061 registered",
            "master_raft_term 7\nmaster_role_resources_reserved{role=\"ads\"} 64",
            "credentials=/etc/holdfast/credentials.json",
        ] {
            assert_eq!(secrets().redact_text(text), text);
        }
    }

    #[test]
    fn secrets_in_values() {
        let mut value = json!({"flags": {"credentials": "/etc/c.json", "auth-token": "t"}, "mb": 1,
            "labels": [{"key": "db_password", "value": "p"}, {"key": "env", "value": "prod"}],
            "text": "by hunter2"});
        secrets().redact_json(&mut value);
        let expected = json!({"flags": {"credentials": "/etc/c.json", "auth-token": REMOVED},
            "mb": 1, "labels": [{"key": "db_password", "value": REMOVED},
            {"key": "env", "value": "prod"}], "text": format!("by {REMOVED}")});
        assert_eq!(value, expected);
    }
}
