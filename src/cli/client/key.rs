//! The idempotency key of a command.
//!
//! A command builds its request from what it reads, and the request then changes that. So it stores
//! those values in a note with its key. A repeat takes them from the note, sends the same request
//! and gets the first result. The masters still compare the requests, and refuse a different one.
//!
//! Only `backup create SERVICE`, `backup delete` and `agent reconcile` treat different arguments as
//! a new request, and a dry run ignores the key. A note that is too large when compressed is left
//! out. A repeat may then be refused, and `holdfast audit list` shows whether the first run took
//! effect.

use std::collections::BTreeMap;

use ::client::{Error, Request};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use clap::parser::ValueSource;
use clap::{ArgMatches, Command};
use edge::auth::secret_digest;
use flate2::Compression;
use flate2::read::DeflateDecoder;
use flate2::write::DeflateEncoder;
use schema::{StoredKey, routes};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::Client;
use crate::exit::Failure;

/// The arguments that a repeat may change, apart from the global flags.
const FREE_ARGUMENTS: [&str; 5] = ["key", "wait", "timeout", "detach", "yes"];

#[derive(Debug, Default, Serialize, Deserialize)]
struct Note {
    /// The subcommands and their arguments. The values apply to no other command.
    command: Vec<String>,
    values: BTreeMap<String, Value>,
}

impl Note {
    /// Returns the header's value, unless there is nothing to store or too much.
    fn encode(&self) -> Option<String> {
        if self.values.is_empty() {
            return None;
        }
        let mut encoder = DeflateEncoder::new(Vec::new(), Compression::default());
        serde_json::to_writer(&mut encoder, self).ok()?;
        let text = BASE64_STANDARD.encode(encoder.finish().ok()?);
        (text.len() <= StoredKey::NOTE_BYTES_MAX).then_some(text)
    }

    fn decode(text: &str) -> Option<Self> {
        let bytes = BASE64_STANDARD.decode(text).ok()?;
        serde_json::from_reader(DeflateDecoder::new(bytes.as_slice())).ok()
    }
}

/// The origin of a key, and its earlier use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Usage {
    Generated,
    Given,
    /// The same command has used it, and the note is that of its first run.
    Repeated,
}

/// The key of a command that has `--key`.
#[derive(Debug)]
pub(crate) struct Key {
    text: String,
    /// The key of the first request.
    first: String,
    usage: Usage,
    /// The number of requests that have got a key.
    requests: usize,
    /// Whether the next request is the first with a key that may have been used.
    may_replay: bool,
    note: Note,
}

impl Key {
    /// Returns the given key or a random one. A dry run needs none.
    pub(crate) fn of(mut command: &Command, mut matches: &ArgMatches) -> Option<Self> {
        let mut note = Note::default();
        while let Some((name, own)) = matches.subcommand() {
            (command, matches) = (command.find_subcommand(name)?, own);
            note.command.push(name.to_owned());
        }
        command.get_arguments().find(|it| it.get_id() == "key")?;
        for argument in command.get_arguments().filter(|it| !it.is_global_set()) {
            let id = argument.get_id().as_str();
            if FREE_ARGUMENTS.contains(&id)
                || matches.value_source(id) != Some(ValueSource::CommandLine)
            {
                continue;
            }
            if id == "dry_run" {
                return None;
            }
            let values = matches.get_raw(id).into_iter().flatten();
            note.command.extend(values.map(|it| format!("{id}={}", it.display())));
        }
        let (text, usage) = match matches.get_one::<String>("key") {
            Some(text) => (text.clone(), Usage::Given),
            None => (format!("{:032x}", rand::random::<u128>()), Usage::Generated),
        };
        Some(Self { first: text.clone(), text, usage, requests: 0, may_replay: false, note })
    }
}

impl Client {
    /// Gives a request the command's key, or one that is derived from it if it is not the first.
    pub(crate) fn keyed(&mut self, mut request: Request, is_dry_run: bool) -> Request {
        if is_dry_run {
            return request.read_only();
        }
        let Some(key) = &mut self.key else { return request };
        let mut text = key.first.clone();
        if key.requests > 0 {
            text = format!("{}#{}", secret_digest(&text), key.requests);
        } else if let Some(note) = key.note.encode() {
            request = request.header(StoredKey::NOTE_HEADER, &note);
        }
        key.may_replay = key.requests == 0 && key.usage != Usage::Generated;
        key.requests += 1;
        if key.usage == Usage::Generated {
            request.generated_key(&text)
        } else {
            request.key(&text)
        }
    }

    /// Returns the value that the first run of this command has found, or else `found`. Whatever a
    /// request takes from a read must pass through here, before the command's first change.
    pub(crate) async fn recall<T: Serialize + DeserializeOwned>(
        &mut self,
        name: &str,
        found: Result<T, Failure>,
    ) -> Result<T, Failure> {
        if matches!(found, Err(Failure::NoLeader(_))) {
            return found;
        }
        // Asked after the read, so that a first run that the read has seen is not missed.
        let is_repeat = Box::pin(self.is_repeat()).await?;
        let Some(key) = &mut self.key else { return found };
        if is_repeat {
            let first = key.note.values.get(name).and_then(|it| T::deserialize(it).ok());
            return first.map_or(found, Ok);
        }
        let value = found?;
        key.note.values.extend(serde_json::to_value(&value).map(|it| (name.to_owned(), it)));
        Ok(value)
    }

    /// Returns whether the masters have a note of this command under its key.
    pub(crate) async fn is_repeat(&mut self) -> Result<bool, Failure> {
        let read = match &self.key {
            Some(key) if key.usage == Usage::Given => {
                routes::get_key().query([("key", &*key.first)])
            }
            other => return Ok(other.as_ref().is_some_and(|it| it.usage == Usage::Repeated)),
        };
        let first = match self.get(read).await {
            Ok(stored) => stored.note.as_deref().and_then(Note::decode),
            // The key is new, or the masters are of a release without this route.
            Err(Failure::Refused(_)) => None,
            Err(failure) => return Err(failure),
        };
        let own = self.key.as_mut().zip(first).filter(|(key, it)| key.note.command == it.command);
        let Some((key, first)) = own else { return Ok(false) };
        (key.usage, key.note) = (Usage::Repeated, first);
        Ok(true)
    }

    /// Says that the next result is an earlier one, which may no longer describe the cluster.
    pub(super) async fn announce_replay(&mut self) -> Result<(), Failure> {
        let Some(key) = self.key.as_mut().filter(|it| it.may_replay) else { return Ok(()) };
        key.may_replay = false;
        let read = routes::get_key().query([("key", &*key.first)]);
        match self.get(read).await {
            Ok(_) => anstream::eprintln!(
                "note: this key was used before; a repeat returns that first result or refusal"
            ),
            Err(Failure::Refused(_)) => {}
            Err(failure) => return Err(failure),
        }
        Ok(())
    }

    /// Derives the key from the command line as well. Scripts rely on some commands accepting a key
    /// that they have also given to others.
    pub(crate) fn scope_key(&mut self) {
        if let Some(key) = &mut self.key {
            key.first = secret_digest(&format!("{}\n{}", key.text, key.note.command.join("\n")));
        }
    }

    /// Makes an unknown outcome name the key that repeats the whole command, if there is one.
    pub(super) fn name_key(&self, error: &mut Error) {
        if let Error::Unknown { key: sent @ Some(_), .. } = error {
            *sent = self.key.as_ref().map(|it| it.text.clone());
        }
    }
}
