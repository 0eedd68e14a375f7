//! Reads the API's form of a definition. There `command`, `env`, `ports` and `volumes` keep the
//! types that released clients decode, and further keys hold the values that do not fit them.

use master_leader::state::services::definition::ITEMS_MAX;

use super::fields::Field;
use super::tree::{Entry, Node, Value};
use super::{InvalidFile, quote};

type Merge = fn(&mut Node, Field<'_>) -> Result<(), InvalidFile>;

/// Moves the values of those keys to their places in a file.
pub(super) fn merge(root: &mut Node) -> Result<(), InvalidFile> {
    let Value::Map(entries) = &mut root.value else { return Ok(()) };
    let keys: [(&str, &str, Merge); 7] = [
        ("argv", "command", argv),
        ("env_from", "env", env_from),
        ("port_numbers", "ports", port_numbers),
        ("volume_disks", "volumes", volume_disks),
        ("ready_failures", "ready", |ready, source| nest(ready, "failures", source)),
        ("placement_hosts", "placement", |placement, source| nest(placement, "hosts", source)),
        ("backup_verify_every", "backup", |backup, source| nest(backup, "verify_every", source)),
    ];
    for (from, to, merge) in keys {
        let Some(source) = take(entries, from) else { continue };
        let line = source.line;
        let mut node = take(entries, to).unwrap_or(Node::new(line, Value::Omitted));
        merge(&mut node, Field { key: from, node: &source })?;
        if !matches!(node.value, Value::Omitted) {
            entries.push(entry(to, node));
        }
    }
    Ok(())
}

fn take(entries: &mut Vec<Entry>, key: &str) -> Option<Node> {
    let at = entries.iter().position(|it| it.key == key)?;
    Some(entries.remove(at).node).filter(|it| !matches!(it.value, Value::Null))
}

fn entry(key: &str, node: Node) -> Entry {
    Entry { key: key.to_owned(), line: node.line, node }
}

fn argv(command: &mut Node, argv: Field<'_>) -> Result<(), InvalidFile> {
    if argv.list("[./server, --fast]", usize::MAX)?.is_empty() {
        return Ok(());
    }
    if !matches!(command.value, Value::Omitted) {
        return Err(argv.error("is another form of command; remove one of them"));
    }
    command.clone_from(argv.node);
    Ok(())
}

fn env_from(env: &mut Node, more: Field<'_>) -> Result<(), InvalidFile> {
    let mut all = Field { key: "env", node: env }.entries("{NAME: value}")?;
    all.extend(more.entries("{NAME: {secret: db-password}}")?);
    all.sort_by_key(|it| it.key);
    if let Some(pair) = all.windows(2).find(|pair| pair[0].key == pair[1].key) {
        return Err(pair[1].error("is in both env and env_from; remove one of them"));
    }
    env.value = Value::Map(all.iter().map(|it| entry(it.key, it.node.clone())).collect());
    Ok(())
}

fn port_numbers(ports: &mut Node, numbers: Field<'_>) -> Result<(), InvalidFile> {
    let numbers = numbers.entries("{sql: 5432}")?;
    if numbers.is_empty() {
        return Ok(());
    }
    let mut all = Vec::new();
    for name in (Field { key: "ports", node: ports }).list("[main]", ITEMS_MAX)? {
        let any = Node::new(name.node.line, Value::Text("any".to_owned()));
        all.push(entry(name.text("a name such as main")?, any));
    }
    for number in numbers {
        let port = all.iter_mut().find(|it| it.key == number.key);
        port.ok_or_else(|| number.error("is not in ports; add it"))?.node = number.node.clone();
    }
    ports.value = Value::Map(all);
    Ok(())
}

fn volume_disks(volumes: &mut Node, disks: Field<'_>) -> Result<(), InvalidFile> {
    for disk in disks.entries("{data: mount}")? {
        let is_meant = |it: &&mut Node| {
            it.get("name").and_then(Node::text) == Some(disk.key) && it.get("disk").is_none()
        };
        let volume = match &mut volumes.value {
            Value::List(nodes) => nodes.iter_mut().find(is_meant),
            _ => None,
        };
        let Some(Node { value: Value::Map(entries), .. }) = volume else {
            let name = quote(disk.key);
            return Err(disks.error(format!("no volume without a disk is named {name}")));
        };
        entries.push(entry("disk", disk.node.clone()));
    }
    Ok(())
}

fn nest(parent: &mut Node, key: &str, source: Field<'_>) -> Result<(), InvalidFile> {
    if matches!(parent.value, Value::Omitted) {
        parent.value = Value::Map(Vec::new());
    }
    let is_taken = parent.get(key).is_some();
    match &mut parent.value {
        Value::Map(_) if is_taken => Err(source.error(format!("repeats '{key}'; remove one"))),
        Value::Map(entries) => {
            entries.push(entry(key, source.node.clone()));
            Ok(())
        }
        // The reader of that key reports it.
        _ => Ok(()),
    }
}
