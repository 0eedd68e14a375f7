//! Checks that every master has the keys with which the others would encrypt secrets.

use super::manual;
use crate::finding::{Finding, Kind, Severity, Subject};
use crate::survey::Survey;

pub(super) fn all(survey: &Survey) -> Vec<Finding> {
    let usable = survey.secret_keys.iter().filter(|(_, keys)| keys.error.is_none());
    let findings = usable.clone().filter_map(|(address, keys)| {
        // This makes the master unfit as soon as the other one leads and stores a value.
        let mut firsts = usable.clone().filter_map(|(at, it)| Some((at, it.key_ids.first()?)));
        let (other, id) = firsts.find(|(_, id)| !keys.key_ids.contains(id))?;
        let message =
            format!("master {address} lacks the key {id}, with which {other} encrypts secrets");
        let advice = "give all masters the same file as --secrets-key";
        Some(Finding::new(
            Severity::Warning,
            Kind::SecretsKey,
            Subject::Masters,
            message,
            manual(advice),
        ))
    });
    findings.collect()
}

#[cfg(test)]
mod tests {
    use schema::SecretKeys;

    use super::*;

    #[test]
    fn masters_need_the_keys_that_others_encrypt_with() {
        let cases = [
            (["", ""], None),
            (["a", "ab"], None),
            (["ab", "ba"], None),
            (["a", ""], Some(Severity::Warning)),
            (["ba", "a"], Some(Severity::Warning)),
            (["a", "x"], None),
        ];
        for (files, expected) in cases {
            let keys = files.map(|file| SecretKeys {
                key_ids: file.chars().map(String::from).collect(),
                error: (file == "x").then(|| "wrong key".to_owned()),
            });
            let secret_keys = ["m1", "m2"].map(String::from).into_iter().zip(keys).collect();
            let found = all(&Survey { secret_keys, ..Survey::default() });
            assert!(found.iter().all(|it| it.message.starts_with("master m2 ")), "{found:?}");
            assert_eq!(found.first().map(|it| it.severity), expected, "{files:?}");
        }
    }
}
