//! GET_STATE and GET_TASKS of a large cluster: the messages of `answers.rs`, made in pieces. Next:
//! `read.rs`.

use std::sync::Arc;

use edge::media::Media;
use prost::Message as _;
use proto::mesos::v1::master::response::{
    self, GetAgents, GetExecutors, GetFrameworks, GetState, GetTasks,
};
use proto::mesos::v1::master::{Response as Message, response::Type};
use resources::id::AgentId;

use super::answers::{agents, frameworks, tasks};
use super::document::{Document, Joined};
use super::picture::{Picture, Reach, Source};
use super::usage::Usage;
use crate::state::{Agent, Task};

/// Numbers of the fields on the way from `Response` to a task.
mod number {
    pub(super) const GET_STATE: u32 = 9;
    pub(super) const GET_TASKS: u32 = 13;
    pub(super) const TASKS_OF_STATE: u32 = 1;
    pub(super) const TASKS: u32 = 2;
    pub(super) const COMPLETED_TASKS: u32 = 3;
    pub(super) const UNREACHABLE_TASKS: u32 = 5;
}

/// Tasks by the list that they stand in.
#[derive(Default)]
struct Tasks {
    reachable: Vec<Arc<Task>>,
    completed: Vec<Arc<Task>>,
    unreachable: Vec<Arc<Task>>,
}

impl Tasks {
    fn of(picture: &Picture<'_>) -> Self {
        let mut tasks = Self::default();
        for framework in picture.frameworks() {
            let seen = framework.tasks.values().filter(|task| picture.sees_task(framework, task));
            for task in seen {
                match Reach::of(task) {
                    Reach::Reachable => tasks.reachable.push(Arc::clone(task)),
                    Reach::Unreachable => tasks.unreachable.push(Arc::clone(task)),
                }
            }
            let ended = framework.completed_tasks.values();
            let seen = ended.filter(|task| picture.sees_task(framework, task));
            tasks.completed.extend(seen.cloned());
        }
        for framework in picture.completed_frameworks() {
            let known = framework.tasks.values().chain(framework.completed_tasks.values());
            let seen = known.filter(|task| picture.sees_task(framework, task));
            tasks.completed.extend(seen.cloned());
        }
        tasks
    }
}

/// The answer to GET_STATE.
pub(super) fn state(source: &Arc<Source>, media: Media) -> Document {
    let mut document = Document::default();
    match media {
        Media::Json => {
            document.text(r#"{"type":"GET_STATE","get_state":"#);
            state_json(&mut document, source);
            document.text("}");
        }
        Media::Protobuf => {
            document.text(of(Type::GetState).encode_to_vec());
            state_protobuf(&mut document, source);
        }
    }
    document
}

/// The answer to GET_TASKS.
pub(super) fn tasks(source: &Source, media: Media) -> Document {
    let tasks = Tasks::of(&source.picture());
    let mut document = Document::default();
    match media {
        Media::Json => {
            document.text(r#"{"type":"GET_TASKS","get_tasks":"#);
            tasks_json(&mut document, tasks);
            document.text("}");
        }
        Media::Protobuf => {
            let get_tasks = Some(GetTasks::default());
            document.text(Message { get_tasks, ..of(Type::GetTasks) }.encode_to_vec());
            tasks_protobuf(&mut document, tasks, &[number::GET_TASKS]);
        }
    }
    document
}

fn of(kind: Type) -> Message {
    Message { r#type: Some(kind.into()), ..Message::default() }
}

/// Members come in the order of their definition, as in every answer.
fn state_json(document: &mut Document, source: &Arc<Source>) {
    document.text(r#"{"get_tasks":"#);
    tasks_json(document, Tasks::of(&source.picture()));
    document.text(r#","get_executors":"#);
    once(document, source, |picture, out| {
        out.extend(proto::json::encode_response(&executors(picture)));
    });
    document.text(r#","get_frameworks":"#);
    once(document, source, |picture, out| {
        out.extend(proto::json::encode_response(&all_frameworks(picture)));
    });
    document.text(r#","get_agents":{"agents":["#);
    let all = agent_ids(source, |_, _| true);
    of_agents(document, source, all, Joined::ByCommas, |picture, agent, out| {
        out.extend(proto::json::encode_response(&agents::agent(picture, agent)));
    });
    document.text(r#"],"recovered_agents":["#);
    let away = agent_ids(source, |picture, id| !picture.view.has_returned(id));
    of_agents(document, source, away, Joined::ByCommas, |picture, agent, out| {
        out.extend(proto::json::encode_response(&agents::info(agent, &picture.viewer)));
    });
    document.text("]}}");
}

fn tasks_json(document: &mut Document, tasks: Tasks) {
    let mut list = |name: &'static str, tasks: Vec<Arc<Task>>| {
        document.text(name);
        document.list(tasks.len(), Joined::ByCommas, move |place, out| {
            tasks::shown(&tasks[place]).print(out);
        });
    };
    list(r#"{"tasks":["#, tasks.reachable);
    list(r#"],"completed_tasks":["#, tasks.completed);
    list(r#"],"unreachable_tasks":["#, tasks.unreachable);
    document.text("]}");
}

/// A message that is sent in parts is put together by its reader: lists grow, and members are
/// merged (protobuf's encoding, "Last One Wins"). So no length has to be known before its end.
fn state_protobuf(document: &mut Document, source: &Arc<Source>) {
    let whole = |part: GetState| Message { get_state: Some(part), ..Message::default() };
    let empty = GetState {
        get_tasks: Some(GetTasks::default()),
        get_executors: Some(GetExecutors::default()),
        get_frameworks: Some(GetFrameworks::default()),
        get_agents: Some(GetAgents::default()),
    };
    document.text(whole(empty).encode_to_vec());
    tasks_protobuf(
        document,
        Tasks::of(&source.picture()),
        &[number::GET_STATE, number::TASKS_OF_STATE],
    );
    once(document, source, move |picture, out| {
        let get_executors = Some(executors(picture));
        let get_frameworks = Some(all_frameworks(picture));
        put(&whole(GetState { get_executors, get_frameworks, ..GetState::default() }), out);
    });
    let of_agent = move |get_agents: GetAgents, out: &mut Vec<u8>| {
        put(&whole(GetState { get_agents: Some(get_agents), ..GetState::default() }), out);
    };
    let all = agent_ids(source, |_, _| true);
    of_agents(document, source, all, Joined::Plainly, move |picture, agent, out| {
        let agents = vec![agents::agent(picture, agent)];
        of_agent(GetAgents { agents, ..GetAgents::default() }, out);
    });
    let away = agent_ids(source, |picture, id| !picture.view.has_returned(id));
    of_agents(document, source, away, Joined::Plainly, move |picture, agent, out| {
        let recovered_agents = vec![agents::info(agent, &picture.viewer)];
        of_agent(GetAgents { recovered_agents, ..GetAgents::default() }, out);
    });
}

/// `path` leads from the answer to its `GetTasks`.
fn tasks_protobuf(document: &mut Document, tasks: Tasks, path: &[u32]) {
    for (list, all) in [
        (number::TASKS, tasks.reachable),
        (number::COMPLETED_TASKS, tasks.completed),
        (number::UNREACHABLE_TASKS, tasks.unreachable),
    ] {
        let path = [path, &[list]].concat();
        document.list(all.len(), Joined::Plainly, move |place, out| {
            tasks::shown(&all[place]).write_within(&path, out);
        });
    }
}

fn put(message: &Message, out: &mut Vec<u8>) {
    message.encode(out).expect("a vector grows");
}

fn executors(picture: &Picture<'_>) -> response::GetExecutors {
    frameworks::get_executors(picture, &Usage::of(&picture.view.state))
}

fn all_frameworks(picture: &Picture<'_>) -> response::GetFrameworks {
    frameworks::get(picture, &Usage::of(&picture.view.state))
}

/// Something that is made in one piece.
fn once(
    document: &mut Document,
    source: &Arc<Source>,
    print: impl Fn(&Picture<'_>, &mut Vec<u8>) + Send + Sync + 'static,
) {
    let source = Arc::clone(source);
    document.list(1, Joined::Plainly, move |_, out| print(&source.picture(), out));
}

fn agent_ids(source: &Source, is_wanted: impl Fn(&Picture<'_>, &AgentId) -> bool) -> Vec<AgentId> {
    let picture = source.picture();
    let ids = picture.view.state.counted_agents().map(|agent| &agent.id);
    ids.filter(|id| is_wanted(&picture, id)).cloned().collect()
}

fn of_agents(
    document: &mut Document,
    source: &Arc<Source>,
    ids: Vec<AgentId>,
    joined: Joined,
    print: impl Fn(&Picture<'_>, &Agent, &mut Vec<u8>) + Send + Sync + 'static,
) {
    let source = Arc::clone(source);
    document.list(ids.len(), joined, move |place, out| {
        let picture = source.picture();
        // The image holds them for as long as it is there.
        if let Some(agent) = picture.view.state.agent(&ids[place]) {
            print(&picture, agent, out);
        }
    });
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::auth::Authorizer;
    use crate::http::answers;
    use crate::http::offers::Offers;
    use crate::http::shapes::tests::view;

    fn source() -> Source {
        let (offers, authorizer) = (Offers::default(), Authorizer::default());
        Source { view: view(), offers, authorizer, principal: None }
    }

    #[test]
    fn each_task_stands_in_its_list() {
        let task = r#"{"framework_id": "f", "task_id": "t", "agent_id": "a", "role": "ads",
            "name": "n", "resources": [], "state": "Running", "launch": 1, "launched_at": 0}"#;
        let task: Arc<Task> = serde_json::from_str(task).unwrap();
        let written = |path: &[u32]| {
            let [reachable, completed, unreachable] = [1, 2, 3].map(|n| vec![task.clone(); n]);
            let mut document = Document::default();
            tasks_protobuf(&mut document, Tasks { reachable, completed, unreachable }, path);
            Message::decode(&*document.whole()).unwrap()
        };
        let alone = written(&[number::GET_TASKS]).get_tasks.unwrap();
        let lists = [&alone.tasks, &alone.completed_tasks, &alone.unreachable_tasks];
        assert_eq!(lists.map(Vec::len), [1, 2, 3]);
        let state = written(&[number::GET_STATE, number::TASKS_OF_STATE]).get_state.unwrap();
        assert_eq!(state.get_tasks, Some(alone));
    }

    /// The same, to the byte in JSON and to the field in protobuf.
    #[test]
    fn pieces_add_up_to_the_answer() {
        let own = source();
        let get_state = answers::get_state(&own.picture());
        let get_tasks = get_state.get_tasks.clone();
        let state = Message { get_state: Some(get_state), ..of(Type::GetState) };
        let tasks = Message { get_tasks, ..of(Type::GetTasks) };
        let text = |document: Document| String::from_utf8(document.whole()).unwrap();
        let printed = |message| String::from_utf8(proto::json::encode_response(message)).unwrap();
        assert_eq!(text(super::state(&Arc::new(source()), Media::Json)), printed(&state));
        assert_eq!(text(super::tasks(&source(), Media::Json)), printed(&tasks));
        let read = |document: Document| Message::decode(&*document.whole()).unwrap();
        assert_eq!(read(super::state(&Arc::new(source()), Media::Protobuf)), state);
        assert_eq!(read(super::tasks(&source(), Media::Protobuf)), tasks);
    }
}
