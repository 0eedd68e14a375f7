//! Streams GET_STATE, GET_TASKS, GET_AGENTS and SUBSCRIBED, which grow with the cluster.
//!
//! A protobuf decoder merges concatenated messages: repeated fields are appended and submessages
//! merged. The body can therefore be sent in parts without knowing its total length.

use std::sync::Arc;

use axum::body::Bytes;
use edge::media::Media;
use prost::Message as _;
use proto::convert::render::{Listed, ShownTask};
use proto::json::encode_response;
use proto::mesos::v1::master::response::{GetAgents, GetState, GetTasks};
use proto::mesos::v1::master::{Event, Response as Message, response::Type};

use super::lists::Tasks;
use super::prefetch;
use super::read_context::Source;
use super::streamed_body::{Document, Joined};
use super::usage::Usage;
use super::v1_messages::{agents, frameworks};

/// The protobuf field numbers on the path from `Response` or `Event` to a task or agent.
mod number {
    pub(super) const GET_STATE: u32 = 9;
    pub(super) const GET_AGENTS: u32 = 10;
    pub(super) const GET_TASKS: u32 = 13;
    pub(super) const SUBSCRIBED: u32 = 2;
    pub(super) const STATE_OF_SUBSCRIBED: u32 = 1;
    pub(super) const TASKS_OF_STATE: u32 = 1;
    pub(super) const AGENTS_OF_STATE: u32 = 4;
    pub(super) const TASKS: u32 = 2;
    pub(super) const COMPLETED_TASKS: u32 = 3;
    pub(super) const UNREACHABLE_TASKS: u32 = 5;
    pub(super) const AGENTS: u32 = 1;
    pub(super) const RECOVERED_AGENTS: u32 = 2;
}

/// Builds the GET_STATE response.
pub(crate) fn state(source: &Arc<Source>, media: Media) -> Document {
    let get_state = Some(GetState {
        get_tasks: Some(GetTasks::default()),
        get_agents: Some(GetAgents::default()),
        ..GetState::default()
    });
    let mut dump = Dump::begin(source, media, &Message { get_state, ..of(Type::GetState) });
    dump.in_json(r#"{"type":"GET_STATE","get_state":{"get_tasks":"#);
    dump.gather(|dump| dump.tasks(&[number::GET_STATE, number::TASKS_OF_STATE]));
    dump.gather(|dump| dump.whole(number::GET_STATE, Dump::executors_and_frameworks));
    dump.in_json(r#","get_agents":"#);
    dump.gather(|dump| dump.agents(&[number::GET_STATE, number::AGENTS_OF_STATE]));
    dump.in_json("}}");
    dump.document
}

/// Builds the given SUBSCRIBED event with the state inserted.
pub(crate) fn subscribed(source: &Arc<Source>, media: Media, event: &Event) -> Document {
    const BEGIN: &str = r#"{"type":"SUBSCRIBED","subscribed":{"#;
    let mut dump = Dump::begin(source, media, &Event { subscribed: None, ..event.clone() });
    dump.in_json(BEGIN);
    dump.whole(number::SUBSCRIBED, |dump| {
        dump.gather(|dump| dump.whole(number::STATE_OF_SUBSCRIBED, Dump::state_in_one));
        dump.document.text(match media {
            Media::Json => encode_response(event).split_off(BEGIN.len()),
            Media::Protobuf => event.subscribed.clone().unwrap_or_default().encode_to_vec(),
        });
    });
    dump.document
}

/// Builds the GET_TASKS response.
pub(crate) fn tasks(source: &Arc<Source>, media: Media) -> Document {
    let get_tasks = Some(GetTasks::default());
    let mut dump = Dump::begin(source, media, &Message { get_tasks, ..of(Type::GetTasks) });
    dump.in_json(r#"{"type":"GET_TASKS","get_tasks":"#);
    dump.gather(|dump| dump.tasks(&[number::GET_TASKS]));
    dump.in_json("}");
    dump.document
}

/// Builds the GET_AGENTS response.
pub(crate) fn agents(source: &Arc<Source>, media: Media) -> Document {
    let mut dump = Dump::begin(source, media, &of(Type::GetAgents));
    dump.in_json(r#"{"type":"GET_AGENTS","get_agents":"#);
    dump.gather(|dump| dump.whole(number::GET_AGENTS, |dump| dump.agents(&[])));
    dump.in_json("}");
    dump.document
}

fn of(kind: Type) -> Message {
    Message { r#type: Some(kind.into()), ..Message::default() }
}

/// A response being built.
struct Dump<'a> {
    source: &'a Arc<Source>,
    media: Media,
    document: Document,
}

impl<'a> Dump<'a> {
    /// Starts a response. `empty` is the message without its list elements.
    fn begin(source: &'a Arc<Source>, media: Media, empty: &impl prost::Message) -> Self {
        let mut document = Document::default();
        if media == Media::Protobuf {
            document.text(empty.encode_to_vec());
        }
        Self { source, media, document }
    }

    /// Appends content that needs a scan of the cluster.
    fn gather(&mut self, walk: fn(&mut Dump<'_>)) {
        let media = self.media;
        self.document.gather(self.source, move |source| {
            let mut dump = Dump { source, media, document: Document::default() };
            walk(&mut dump);
            dump.document
        });
    }

    fn in_json(&mut self, text: impl Into<Bytes>) {
        if self.media == Media::Json {
            self.document.text(text);
        }
    }

    const fn form(&self, within: &'static [u32], list: u32) -> (Joined, Listed<'static>) {
        match self.media {
            Media::Json => (Joined::ByCommas, Listed::Json),
            Media::Protobuf => (Joined::Plainly, Listed::Wire { within, list }),
        }
    }

    /// Writes a field as one length-delimited protobuf value, so that the client need not merge it.
    fn whole(&mut self, number: u32, write: impl FnOnce(&mut Self)) {
        if self.media == Media::Json {
            return write(self);
        }
        let mut member = Self { document: Document::default(), ..*self };
        write(&mut member);
        self.document.part(member.document.elements(), move |out| {
            prost::encoding::bytes::encode(number, &member.document.whole(), out);
        });
    }

    /// Writes the `get_state` field of SUBSCRIBED.
    fn state_in_one(&mut self) {
        self.in_json(r#""get_state":{"get_tasks":"#);
        self.whole(number::TASKS_OF_STATE, |dump| dump.tasks(&[]));
        self.executors_and_frameworks();
        self.in_json(r#","get_agents":"#);
        self.whole(number::AGENTS_OF_STATE, |dump| dump.agents(&[]));
        self.in_json("},");
    }

    /// Writes the tasks. `within` is the field path to `GetTasks`.
    fn tasks(&mut self, within: &'static [u32]) {
        let tasks = Tasks::all(&self.source.picture());
        for (begin, number, list) in [
            (r#"{"tasks":["#, number::TASKS, tasks.reachable),
            (r#"],"completed_tasks":["#, number::COMPLETED_TASKS, tasks.completed),
            (r#"],"unreachable_tasks":["#, number::UNREACHABLE_TASKS, tasks.unreachable),
        ] {
            self.in_json(begin);
            let (joined, listed) = self.form(within, number);
            self.document
                .tasks(list, joined, move |some, out| ShownTask::append_all(some, listed, out));
        }
        self.in_json("]}");
    }

    /// Writes the agents. `within` is the field path to `GetAgents`.
    fn agents(&mut self, within: &'static [u32]) {
        let (source, view) = (self.source, &self.source.view);
        self.in_json(r#"{"agents":["#);
        let (joined, listed) = self.form(within, number::AGENTS);
        let all =
            || prefetch::records(view.state.shared_agents()).filter(|agent| agent.is_counted());
        self.document.agents((source, all()), joined, move |picture, agent, out| {
            agents::agent(picture, agent).append(listed, out);
        });
        self.in_json(r#"],"recovered_agents":["#);
        let (joined, listed) = self.form(within, number::RECOVERED_AGENTS);
        let away = all().filter(|agent| !view.has_returned(&agent.id));
        self.document.agents((source, away), joined, move |picture, agent, out| {
            agents::info(agent, &picture.viewer).append(listed, out);
        });
        self.in_json("]}");
    }

    /// Writes `get_executors` and `get_frameworks` of `GetState`.
    fn executors_and_frameworks(&mut self) {
        let (picture, usage) = (self.source.picture(), Usage::of(&self.source.view.state));
        let executors = frameworks::get_executors(&picture, &usage);
        let frameworks = frameworks::get(&picture, &usage);
        let (media, elements) = (self.media, executors.executors.len());
        self.document.part(elements, move |out| match media {
            Media::Json => {
                out.extend(br#","get_executors":"#);
                out.extend(encode_response(&executors));
                out.extend(br#","get_frameworks":"#);
                out.extend(encode_response(&frameworks));
            }
            Media::Protobuf => {
                let (get_executors, get_frameworks) = (Some(executors), Some(frameworks));
                GetState { get_executors, get_frameworks, ..GetState::default() }.encode_raw(out);
            }
        });
    }
}

#[cfg(test)]
pub(super) mod tests;
