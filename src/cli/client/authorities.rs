//! Keeps a context's CA file current through rotations.

use std::path::Path;

use schema::ConnectionSettings;
use tls::Files;
use tls::join::Authorities;

use super::context::{File, imported_folder};
use super::store::store;
use crate::cli::output::print_warnings;

/// Saves the authorities that a verified leader has named, and returns whether the context will
/// trust its newest one. `files` are those with which the leader was verified.
pub(super) fn follow(context: &str, files: &Files, settings: &ConnectionSettings) -> bool {
    let Ok(current) = Authorities::parse(&settings.authorities) else {
        // The masters have never rotated, or have an authority of the operator.
        return settings.generation == 0;
    };
    let Some((config, path)) = File::read().ok().zip(files.ca.as_deref()) else { return false };
    let flags = config.context(context, "context").unwrap_or_default();
    // A flag or a variable has named the file.
    if !flags.iter().any(|(flag, values)| *flag == "tls-ca" && Path::new(&values.concat()) == path)
    {
        return false;
    }
    let retired = Authorities::parse(&settings.retired).unwrap_or_default();
    let result = update(path, path.starts_with(imported_folder(&config)), &current, &retired);
    if let Err(reason) = &result {
        print_warnings(&[format!(
            "the cluster has rotated its authorities, and {} was not updated: {reason}; write a \
             new file with: holdfast ca export --file FILE",
            path.display()
        )]);
    }
    result.is_ok()
}

/// `is_copy` is set if the file was made by `context import`, so that nothing else uses it.
fn update(
    path: &Path,
    is_copy: bool,
    current: &Authorities,
    retired: &Authorities,
) -> Result<(), String> {
    let text = edge::input::read_file(path).map_err(|error| error.to_string())?;
    let old = Authorities::parse(&text)?;
    let new = old.clone().following(current, retired);
    if new.pin() == old.pin() {
        return Ok(());
    }
    // The user's own file may hold a key, or serve other programs and clusters.
    let foreign = old.clone().without(current).without(retired);
    let has_only_certificates = text.split_whitespace().eq(old.pem().split_whitespace());
    if is_copy || foreign.is_empty() && has_only_certificates {
        return store(path, new.pem(), 0o600).map_err(|error| error.to_string());
    }
    let is_due = !new.without(&old).is_empty() || old.overlaps(&retired.clone().without(current));
    if is_due { Err("it holds more than this cluster's authorities".to_owned()) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::time::SystemTime;

    use tls::join::{generate_key, sign_root};

    use super::*;

    #[test]
    fn a_file_of_the_user_changes_only_if_it_holds_nothing_else() {
        let key = || generate_key().unwrap();
        let [old, new, other] = ["", " 1", " 7"].map(|number| {
            let title = format!("Holdfast client CA{number}");
            sign_root(&key(), &title, SystemTime::now()).unwrap()
        });
        let parse = |text: &str| Authorities::parse(text).unwrap();
        let (current, dir) = (parse(&(old.clone() + &new)), tempfile::tempdir().unwrap());
        let path = dir.path().join("ca.pem");
        for (text, is_copy, is_ok, is_changed) in [
            (old.clone(), false, true, true),
            (old.clone() + &other, true, true, true),
            (old.clone() + &other, false, false, false),
            (old.clone() + &key(), false, false, false),
            (current.pem() + &other, false, true, false),
        ] {
            fs::write(&path, &text).unwrap();
            assert_eq!(update(&path, is_copy, &current, &parse(&old)).is_ok(), is_ok);
            let expected = if is_changed { current.pem() } else { text };
            assert_eq!(fs::read_to_string(&path).unwrap(), expected);
        }
    }
}
