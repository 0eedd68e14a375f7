//! Reads and writes the `backup` key.

use master_leader::state::services::definition::{BackupPolicy, Keep};
use schema::{BackupKeep, SecretReference, ServiceBackup, build};

use super::fields::Field;
use super::units::{self, format_duration};
use super::{InvalidFile, process, read};

/// The longest time between backups: one year.
const EVERY_HOURS_MAX: u64 = 366 * 24;
/// The highest number in a rule of `keep`.
const KEEP_MAX: u32 = 1000;

pub(super) fn read(field: Field<'_>) -> Result<BackupPolicy, InvalidFile> {
    let example = "{to: /mnt/backups, password: {secret: backup-key}}";
    let fields = field.fields(example, super::vocabulary::BACKUP)?;
    let policy = BackupPolicy {
        to: fields
            .required("to", "/mnt/backups", |it| it.parse("a directory or s3:URL", target))?,
        password: fields.required("password", "{secret: backup-key}", secret)?,
        access_key: fields.optional("access_key", secret)?,
        secret_key: fields.optional("secret_key", secret)?,
        region: fields.optional("region", |it| read::word(it, "a region such as us-east-1"))?,
        every_ms: fields.optional("every", every)?,
        keep: fields.optional("keep", keep)?,
        max_pause_ms: fields.optional("max_pause", read::positive_duration)?,
        command: fields.optional("command", read::command)?,
        restore_command: fields.optional("restore_command", read::command)?,
        verify_every_ms: fields.optional("verify_every", every)?,
    };
    let s3_key = ["access_key", "secret_key", "region"].iter().find_map(|key| fields.get(key));
    if policy.to.starts_with("s3:") {
        // Without keys, restic would look for the credentials of the agent's machine.
        fields.required("access_key", "{secret: s3-access-key}", Ok)?;
        fields.required("secret_key", "{secret: s3-secret-key}", Ok)?;
    } else if let Some(key) = s3_key {
        return Err(key.error("applies only to a target that starts with s3:; remove it"));
    }
    if policy.command.is_some() != policy.restore_command.is_some() {
        return Err(field.error("needs both command and restore_command, or neither"));
    }
    Ok(policy)
}

fn target(text: &str) -> Result<String, String> {
    let Some(url) = text.strip_prefix("s3:") else {
        let path = read::normal_path(text).filter(|path| path.starts_with('/'));
        return path.ok_or_else(|| "expected an absolute directory without '..', or s3:URL".into());
    };
    let rest = url.strip_prefix("https://").or_else(|| url.strip_prefix("http://")).unwrap_or(url);
    let parts: Vec<&str> = rest.trim_end_matches('/').split('/').collect();
    if parts[0].contains('@') {
        return Err("must not contain credentials; use access_key and secret_key".to_owned());
    }
    let is_odd = |c: char| c.is_whitespace() || c.is_control() || c == '?' || c == '#';
    if parts.len() < 2 || parts.iter().any(|it| ["", ".", ".."].contains(it) || it.contains(is_odd))
    {
        return Err("expected a server and a bucket, as in s3:https://s3.example.com/bucket".into());
    }
    Ok(text.trim_end_matches('/').to_owned())
}

fn secret(field: Field<'_>) -> Result<String, InvalidFile> {
    if !field.is_map() {
        // The usual message would repeat the value.
        return Err(
            field.error("expected {secret: NAME}; store the value with `holdfast secret set`")
        );
    }
    field.fields("{secret: NAME}", &["secret"])?.required("secret", "NAME", process::secret_name)
}

fn every(field: Field<'_>) -> Result<u64, InvalidFile> {
    match field.parse("a duration such as 1h", |it| units::duration_ms(it, EVERY_HOURS_MAX))? {
        ..1000 => Err(field.error("must be at least 1s")),
        ms => Ok(ms),
    }
}

fn keep(field: Field<'_>) -> Result<Keep, InvalidFile> {
    let keys = ["last", "hourly", "daily", "weekly", "monthly", "yearly"];
    let fields = field.fields("{last: 24, daily: 7}", &keys)?;
    let count = |key| fields.or(key, 0, |it| it.count(KEEP_MAX));
    let keep = Keep {
        last: count("last")?,
        hourly: count("hourly")?,
        daily: count("daily")?,
        weekly: count("weekly")?,
        monthly: count("monthly")?,
        yearly: count("yearly")?,
    };
    if keep == Keep::default() {
        return Err(field.error("would keep no backup; write, for example, {last: 24}"));
    }
    Ok(keep)
}

pub(super) fn write_interval(ms: u64) -> String {
    if ms.is_multiple_of(units::HOUR_MS) {
        format!("{}h", ms / units::HOUR_MS)
    } else {
        format_duration(ms)
    }
}

pub(super) fn write(policy: BackupPolicy) -> ServiceBackup {
    let BackupPolicy {
        to,
        password,
        access_key,
        secret_key,
        region,
        every_ms,
        keep,
        max_pause_ms,
        command,
        restore_command,
        // `ServiceDefinition` has it.
        verify_every_ms: _,
    } = policy;
    let reference = |secret| build!(SecretReference { secret });
    let keep = keep.map(|Keep { last, hourly, daily, weekly, monthly, yearly }| {
        let [last, hourly, daily, weekly, monthly, yearly] =
            [last, hourly, daily, weekly, monthly, yearly].map(|it| (it > 0).then_some(it));
        build!(BackupKeep { last, hourly, daily, weekly, monthly, yearly })
    });
    build!(ServiceBackup {
        to,
        password: reference(password),
        access_key: access_key.map(reference),
        secret_key: secret_key.map(reference),
        region,
        every: every_ms.map(write_interval),
        keep,
        max_pause: max_pause_ms.map(format_duration),
        command,
        restore_command,
    })
}
