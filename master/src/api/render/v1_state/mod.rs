//! Streams GET_STATE, GET_TASKS, GET_AGENTS and SUBSCRIBED, which grow with the cluster.
//!
//! A protobuf decoder merges concatenated messages: repeated fields are appended and submessages
//! merged. The body can therefore be sent in parts without knowing its total length.

use std::sync::Arc;

use axum::body::Bytes;
use edge::media::Media;
use prost::Message as _;
use proto::convert::render::{ListFormat, RenderedTask};
use proto::json::encode_response;
use proto::mesos::v1::master::response::{GetAgents, GetState, GetTasks};
use proto::mesos::v1::master::{Event, Response as Message, response::Type};

use super::lists::Tasks;
use super::read_context::OwnedReadContext;
use super::streamed_body::{Separator, StreamedBody};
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
pub(crate) fn state(source: &Arc<OwnedReadContext>, media: Media) -> StreamedBody {
    let get_state = Some(GetState {
        get_tasks: Some(GetTasks::default()),
        get_agents: Some(GetAgents::default()),
        ..GetState::default()
    });
    let mut writer =
        StateWriter::begin(source, media, &Message { get_state, ..response_of(Type::GetState) });
    writer.json_text(r#"{"type":"GET_STATE","get_state":{"get_tasks":"#);
    writer.append_scan(|writer| writer.tasks(&[number::GET_STATE, number::TASKS_OF_STATE]));
    writer.append_scan(|writer| {
        writer.delimited_field(number::GET_STATE, StateWriter::executors_and_frameworks)
    });
    writer.json_text(r#","get_agents":"#);
    writer.append_scan(|writer| writer.agents(&[number::GET_STATE, number::AGENTS_OF_STATE]));
    writer.json_text("}}");
    writer.body
}

/// Builds the given SUBSCRIBED event with the state inserted.
pub(crate) fn subscribed(
    source: &Arc<OwnedReadContext>,
    media: Media,
    event: &Event,
) -> StreamedBody {
    const BEGIN: &str = r#"{"type":"SUBSCRIBED","subscribed":{"#;
    let mut writer =
        StateWriter::begin(source, media, &Event { subscribed: None, ..event.clone() });
    writer.json_text(BEGIN);
    writer.delimited_field(number::SUBSCRIBED, |writer| {
        writer.append_scan(|writer| {
            writer.delimited_field(number::STATE_OF_SUBSCRIBED, StateWriter::subscribed_state)
        });
        writer.body.text(match media {
            Media::Json => encode_response(event).split_off(BEGIN.len()),
            Media::Protobuf => event.subscribed.clone().unwrap_or_default().encode_to_vec(),
        });
    });
    writer.body
}

/// Builds the GET_TASKS response.
pub(crate) fn tasks(source: &Arc<OwnedReadContext>, media: Media) -> StreamedBody {
    let get_tasks = Some(GetTasks::default());
    let mut writer =
        StateWriter::begin(source, media, &Message { get_tasks, ..response_of(Type::GetTasks) });
    writer.json_text(r#"{"type":"GET_TASKS","get_tasks":"#);
    writer.append_scan(|writer| writer.tasks(&[number::GET_TASKS]));
    writer.json_text("}");
    writer.body
}

/// Builds the GET_AGENTS response.
pub(crate) fn agents(source: &Arc<OwnedReadContext>, media: Media) -> StreamedBody {
    let mut writer = StateWriter::begin(source, media, &response_of(Type::GetAgents));
    writer.json_text(r#"{"type":"GET_AGENTS","get_agents":"#);
    writer.append_scan(|writer| {
        writer.delimited_field(number::GET_AGENTS, |writer| writer.agents(&[]))
    });
    writer.json_text("}");
    writer.body
}

fn response_of(kind: Type) -> Message {
    Message { r#type: Some(kind.into()), ..Message::default() }
}

/// A response being built.
struct StateWriter<'a> {
    source: &'a Arc<OwnedReadContext>,
    media: Media,
    body: StreamedBody,
}

impl<'a> StateWriter<'a> {
    /// Starts a response. `empty` is the message without its list elements.
    fn begin(source: &'a Arc<OwnedReadContext>, media: Media, empty: &impl prost::Message) -> Self {
        let mut body = StreamedBody::default();
        if media == Media::Protobuf {
            body.text(empty.encode_to_vec());
        }
        Self { source, media, body }
    }

    /// Appends content that needs a scan of the cluster.
    fn append_scan(&mut self, scan: fn(&mut StateWriter<'_>)) {
        let media = self.media;
        self.body.append_scan(self.source, move |source| {
            let mut writer = StateWriter { source, media, body: StreamedBody::default() };
            scan(&mut writer);
            writer.body
        });
    }

    fn json_text(&mut self, text: impl Into<Bytes>) {
        if self.media == Media::Json {
            self.body.text(text);
        }
    }

    const fn list_format(
        &self,
        field_path: &'static [u32],
        list: u32,
    ) -> (Separator, ListFormat<'static>) {
        match self.media {
            Media::Json => (Separator::Comma, ListFormat::Json),
            Media::Protobuf => (Separator::None, ListFormat::Wire { within: field_path, list }),
        }
    }

    /// Writes a field as one length-delimited protobuf value, so that the client need not merge it.
    fn delimited_field(&mut self, number: u32, write: impl FnOnce(&mut Self)) {
        if self.media == Media::Json {
            return write(self);
        }
        let mut field = Self { body: StreamedBody::default(), ..*self };
        write(&mut field);
        self.body.part(field.body.elements(), move |out| {
            prost::encoding::bytes::encode(number, &field.body.into_bytes(), out);
        });
    }

    /// Writes the `get_state` field of SUBSCRIBED.
    fn subscribed_state(&mut self) {
        self.json_text(r#""get_state":{"get_tasks":"#);
        self.delimited_field(number::TASKS_OF_STATE, |writer| writer.tasks(&[]));
        self.executors_and_frameworks();
        self.json_text(r#","get_agents":"#);
        self.delimited_field(number::AGENTS_OF_STATE, |writer| writer.agents(&[]));
        self.json_text("},");
    }

    /// Writes the tasks. `field_path` leads to `GetTasks`.
    fn tasks(&mut self, field_path: &'static [u32]) {
        let tasks = Tasks::all(&self.source.context());
        for (begin, number, list) in [
            (r#"{"tasks":["#, number::TASKS, tasks.reachable),
            (r#"],"completed_tasks":["#, number::COMPLETED_TASKS, tasks.completed),
            (r#"],"unreachable_tasks":["#, number::UNREACHABLE_TASKS, tasks.unreachable),
        ] {
            self.json_text(begin);
            let (separator, format) = self.list_format(field_path, number);
            self.body
                .tasks(list, separator, move |run, out| RenderedTask::append_all(run, format, out));
        }
        self.json_text("]}");
    }

    /// Writes the agents. `field_path` leads to `GetAgents`.
    fn agents(&mut self, field_path: &'static [u32]) {
        let (source, view) = (self.source, &self.source.view);
        self.json_text(r#"{"agents":["#);
        let (separator, format) = self.list_format(field_path, number::AGENTS);
        let all = || view.state.shared_agents().filter(|agent| agent.is_counted());
        self.body.agents(source, all(), separator, move |context, agent, out| {
            agents::agent(context, agent).append(format, out);
        });
        self.json_text(r#"],"recovered_agents":["#);
        let (separator, format) = self.list_format(field_path, number::RECOVERED_AGENTS);
        let recovered = all().filter(|agent| !view.has_registered(&agent.id));
        self.body.agents(source, recovered, separator, move |context, agent, out| {
            agents::info(agent, &context.viewer).append(format, out);
        });
        self.json_text("]}");
    }

    /// Writes `get_executors` and `get_frameworks` of `GetState`.
    fn executors_and_frameworks(&mut self) {
        let (context, usage) = (self.source.context(), Usage::of(&self.source.view.state));
        let executors = frameworks::get_executors(&context, &usage);
        let frameworks = frameworks::get(&context, &usage);
        let (media, elements) = (self.media, executors.executors.len());
        self.body.part(elements, move |out| match media {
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
