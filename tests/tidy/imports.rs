//! Imports between sibling folders point one way, from higher layers to lower ones.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use regex::Regex;

use super::{Source, assert_none, root, sources};

/// Each folder with its modules, lowest layer first. A module may import only those before it, and
/// items defined in the folder's root file.
const LAYERS: [(&str, &str); 18] = [
    (
        "master/advice/src",
        "schedulers facts visibility manual faults reconcile restore steps healing report",
    ),
    ("master/leader/src", "hooks jobs allocator leader addon_views"),
    ("master/leader/src/leader", "constraints types core"),
    (
        "master/src",
        "keyring authorities rotated_secrets config recovery_report fitness metrics api \
         background process offline",
    ),
    (
        "master/src/api",
        "dns request render app write join drills scheduler unversioned resources cluster moves \
         healing services repeat diagnostics operator search grpc zk server",
    ),
    ("master/replica/src", "history machine leader"),
    ("master/replica/src/leader", "runtime handle"),
    ("master/state/src", STATE_LAYERS),
    ("master/state/src/addons", ADDON_LAYERS),
    (
        "raft/src",
        "hash machine config error progress status adapter log snapshot apply network membership \
         health leadership node lifecycle offline",
    ),
    ("common/resources/src", "containers types resource set operation task cluster format"),
    (
        "agent/src",
        "config secrets watchdog names jobs archive transfer exec backup startup driver \
         session metrics http emulated",
    ),
    (
        "agent/src/exec",
        "system frame run_dir program script logs fetch image isolation helper volumes extras \
         protocol records nested runner supervisor",
    ),
    (
        "agent/src/exec/isolation",
        "limits capabilities rlimits cgroup supervisors disk mounts enter entry dns runtime host \
         freeze usage",
    ),
    (
        "agent/src/exec/runner",
        "context check volume_plan allocation plan events gc executor_stream survivors monitor \
         links",
    ),
    ("chaos/src", "wait outcome report cluster client check drills catalog"),
    ("src/cli", "output client resource resolve selection watch listing mutation commands"),
    ("proto/src", "fields limits json writer recordio codec zk v0 convert"),
];

pub(crate) const STATE_LAYERS: &str = "table values command agents operations frameworks \
     reservations cluster queries placement addons hooks desired codec testing";
pub(crate) const ADDON_LAYERS: &str = "services jobs healing restore events";

/// Imports that still point upwards, one per line. Lines may be removed but not added.
const EXCEPTIONS: &str = "tests/tidy/upward-imports.txt";

/// Returns the path of a file's module: `a/b/mod.rs` and `a/b.rs` are both `a/b`.
fn module_of(path: &str) -> &str {
    let root_file = ["/mod.rs", "/lib.rs", "/main.rs", ".rs"];
    root_file.iter().find_map(|suffix| path.strip_suffix(suffix)).unwrap()
}

/// Returns the targets of all `crate::`, `super::` and `self::` paths in a file, written like
/// `master/state/src/State`.
fn referenced_paths(source: &Source, pattern: &Regex) -> Vec<String> {
    let code: String = source.code().map(|(_, line)| format!("{line}\n")).collect();
    let crate_root = &source.path[..source.path.find("src/").unwrap() + "src".len()];
    let mut paths = Vec::new();
    for found in pattern.captures_iter(&code) {
        let mut path = module_of(&source.path).to_owned();
        for segment in found[1].split("::") {
            match segment {
                "crate" => crate_root.clone_into(&mut path),
                "super" => path.truncate(path.rfind('/').unwrap_or(0)),
                "self" => {}
                name => path = format!("{path}/{name}"),
            }
        }
        match found.get(2) {
            Some(list) => {
                let names = list.as_str().split(',').filter_map(|it| it.split_whitespace().next());
                paths.extend(names.map(|name| format!("{path}/{}", name.replace("::", "/"))));
            }
            None => paths.push(path),
        }
    }
    paths
}

#[test]
fn imports_point_downwards() {
    let pattern = Regex::new(r"\b((?:crate|super|self)(?:::\w+)*)(?:::\{([^}]*)\})?").unwrap();
    let mut sources = sources();
    sources.retain(|source| !source.is_test() && source.path.contains("src/"));
    let (mut found, mut upward) = (Vec::new(), BTreeSet::new());
    for (folder, layers) in LAYERS {
        let layers: Vec<&str> = layers.split_whitespace().collect();
        let child = |path: &str| {
            let below = path.strip_prefix(folder)?.strip_prefix('/')?;
            below.split('/').next().map(str::to_owned)
        };
        let rank = |name: &str| layers.iter().position(|layer| *layer == name);
        // A name that the root file re-exports counts as an import of the module that defines it.
        let root_file = sources.iter().find(|source| module_of(&source.path) == folder).unwrap();
        let reexports: BTreeMap<String, String> = referenced_paths(root_file, &pattern)
            .iter()
            .filter_map(|path| Some((path.rsplit('/').next()?.to_owned(), child(path)?)))
            .collect();
        for source in &sources {
            let Some(from) = child(module_of(&source.path)) else { continue };
            if rank(&from).is_none() {
                found.push(format!("{}: add {from} to the layers of {folder}", source.path));
            }
            for name in referenced_paths(source, &pattern).iter().filter_map(|path| child(path)) {
                let to = reexports.get(&name).filter(|_| rank(&name).is_none()).unwrap_or(&name);
                if rank(to) > rank(&from) {
                    upward.insert(format!("{folder}: {from} -> {to}"));
                }
            }
        }
    }
    let exceptions = fs::read_to_string(root().join(EXCEPTIONS)).unwrap();
    let exceptions: BTreeSet<String> = exceptions.lines().map(str::to_owned).collect();
    found.extend(upward.difference(&exceptions).map(|import| format!("upward import {import}")));
    let unused = exceptions.difference(&upward);
    found.extend(unused.map(|import| format!("remove from {EXCEPTIONS}: {import}")));
    assert_none("imports", &found);
}
