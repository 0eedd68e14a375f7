//! The folders of the replicated state add methods to the same types, and a method call needs no
//! import. These checks therefore follow calls by name.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use regex::Regex;

use super::imports::{ADDON_LAYERS, STATE_LAYERS};
use super::{Source, assert_none, root, sources};

const STATE: &str = "master/state/src/";
const LEADER: &str = "master/leader/src/";
/// The modules of the leader that may use the add-ons.
const LEADER_ADDON_USERS: [&str; 3] = ["hooks.rs", "jobs/", "addon_views.rs"];
/// The modules of the state that may use the add-ons. `lib` holds `State::apply`.
const ADDON_USERS: [&str; 3] = ["lib", "hooks", "codec"];
/// The modules that every layer may call.
const COMMON: [&str; 3] = ["lib", "queries", "hooks"];
/// Pairs of folders with calls that point upwards. Lines may be removed but not added.
const EXCEPTIONS: &str = "tests/tidy/upward-calls.txt";

/// A use of a method that another module defines, or of the add-ons' fields.
#[derive(Debug)]
struct Call<'a> {
    from: &'a str,
    to: &'a str,
    place: String,
}

/// Returns the top-level module or the add-on that a file belongs to.
fn module(source: &Source) -> &str {
    let Some(path) = source.path.strip_prefix(STATE) else { return "leader" };
    let path = path.strip_prefix("addons/").filter(|it| *it != "mod.rs").unwrap_or(path);
    path.split(['/', '.']).next().unwrap()
}

fn is_addon(module: &str) -> bool {
    module == "addons" || ADDON_LAYERS.split(' ').any(|it| it == module)
}

/// Returns each line of code with the type whose `impl` block began last. Relies on rustfmt.
fn lines_with_type(source: &Source) -> impl Iterator<Item = (usize, &str, &str)> {
    let mut current = "";
    source.code().map(move |(number, line)| {
        if line.starts_with("impl") {
            let last = line.trim_end_matches(" {").rsplit(' ').next().unwrap();
            current = last.split('<').next().unwrap();
        }
        (number, line, current)
    })
}

fn calls(sources: &[Source]) -> Vec<Call<'_>> {
    let declaration = Regex::new(r"(?-u)^pub[(a-z)]* (?:struct|enum) (\w+)").unwrap();
    let definition = Regex::new(r"(?-u)^    (pub[(a-z: )]* )?(?:const )?fn (\w+)").unwrap();
    let usage = Regex::new(r"(?-u)(\w*)\.(\w+)(?:\(|::<)|\b([A-Z]\w*)::([a-z]\w*)").unwrap();
    let addons = ADDON_LAYERS.replace(' ', "|");
    let import = Regex::new(&format!(r"(?-u)\bstate::(\{{[ -~]*)?\b({addons})\b")).unwrap();
    let import = |line: &str| import.is_match(line) && !line.contains("command::");
    let (mut declared, mut methods) = (BTreeSet::new(), BTreeMap::<_, Vec<_>>::new());
    for source in sources {
        for (_, line, owner) in lines_with_type(source) {
            if let Some(found) = declaration.captures(line) {
                declared.insert((found.get(1).unwrap().as_str(), module(source)));
            } else if let Some(found) = definition.captures(line) {
                let method = (owner, module(source), found.get(1).is_some());
                methods.entry(found.get(2).unwrap().as_str()).or_default().push(method);
            }
        }
    }
    let mut calls = Vec::new();
    for source in sources {
        let from = module(source);
        for (number, line, own_type) in lines_with_type(source) {
            let call =
                |to, name| Call { from, to, place: format!("{}:{number}: {name}", source.path) };
            if line.contains("addons") || from == "leader" && import(line) {
                calls.push(call("addons", "addons"));
            }
            for found in usage.captures_iter(line) {
                let (_, [receiver, name]) = found.extract();
                let is_self = receiver.eq_ignore_ascii_case("self");
                let receiver = if is_self { own_type } else { receiver };
                let mut candidates = methods.get(name).cloned().unwrap_or_default();
                candidates.retain(|&(_, to, is_visible)| is_visible || to == from);
                // If several types have the method, the receiver's name must tell them apart.
                if is_self || candidates.len() > 1 {
                    candidates.retain(|(owner, ..)| owner.eq_ignore_ascii_case(receiver));
                }
                // The import rule covers the methods that stand beside their type.
                if let [(owner, to, _)] = candidates[..]
                    && to != from
                    && !declared.contains(&(owner, to))
                {
                    calls.push(call(to, name));
                }
            }
        }
    }
    calls
}

fn state_sources() -> Vec<Source> {
    sources().into_iter().filter(|it| it.path.starts_with(STATE)).collect()
}

/// Returns the files of the state, and those of the leader that must not use the add-ons.
fn core_sources() -> Vec<Source> {
    let is_core = |path: &str| !LEADER_ADDON_USERS.iter().any(|it| path.starts_with(it));
    let leader = sources()
        .into_iter()
        .filter(|it| !it.is_test() && it.path.strip_prefix(LEADER).is_some_and(is_core));
    state_sources().into_iter().chain(leader).collect()
}

/// Returns the places that use an add-on without a hook.
fn bypasses(sources: &[Source]) -> Vec<String> {
    let is_bypass =
        |it: &Call<'_>| is_addon(it.to) && !is_addon(it.from) && !ADDON_USERS.contains(&it.from);
    calls(sources).into_iter().filter(is_bypass).map(|it| it.place).collect()
}

#[test]
fn the_core_reaches_the_addons_only_through_hooks() {
    assert_none("uses of an add-on outside a `hooks.rs`", &bypasses(&core_sources()));
}

#[test]
fn every_form_of_a_bypass_is_found() {
    let forms = [
        "self.note_primary(task);",
        "known.update_locks(order);",
        "agents.map(Agent::withheld_by_jobs);",
        "self.addons.restore.is_some();",
        "state.live_tasks(service);",
    ];
    let allowed = "self.on_task_changed(None, task, None); process.live_tasks(holds);";
    let text = format!("impl State {{\n{}\n{allowed}\n}}", forms.join("\n"));
    let mut sources = state_sources();
    sources.push(Source { path: format!("{STATE}agents/planted.rs"), text });
    let mut found = bypasses(&sources);
    found.retain(|it| it.contains("planted.rs"));
    assert_eq!(found.len(), forms.len(), "{found:#?}");
}

#[test]
fn a_bypass_in_the_leader_is_found() {
    let forms = [
        "use crate::state::services::Service;",
        "use crate::state::{State, jobs};",
        "state.service_of(id);",
    ];
    let allowed =
        "use crate::state::command::restore::RestoreCommand; hooks::is_service(state, id);";
    let mut sources = core_sources();
    let text = format!("{}\n{allowed}", forms.join("\n"));
    sources.push(Source { path: format!("{LEADER}leader/planted.rs"), text });
    let found = bypasses(&sources);
    assert_eq!(found.len(), forms.len(), "{found:#?}");
}

#[test]
fn calls_point_downwards() {
    let (sources, layers) = (state_sources(), STATE_LAYERS.replace("addons", ADDON_LAYERS));
    let rank = |name: &str| layers.split(' ').position(|it| it == name).unwrap_or(usize::MAX);
    let mut upward = BTreeMap::<_, Vec<_>>::new();
    for Call { from, to, place } in calls(&sources) {
        if to != "addons" && !COMMON.contains(&to) && rank(to) > rank(from) {
            upward.entry(format!("{from} -> {to}")).or_default().push(place);
        }
    }
    eprintln!("{} upward calls in {} pairs", upward.values().flatten().count(), upward.len());
    let mut found = Vec::new();
    for pair in fs::read_to_string(root().join(EXCEPTIONS)).unwrap().lines() {
        if upward.remove(pair).is_none() {
            found.push(format!("remove from {EXCEPTIONS}: {pair}"));
        }
    }
    found.extend(upward.iter().map(|(pair, places)| format!("{pair}: {}", places.join(", "))));
    assert_none("upward calls", &found);
}
