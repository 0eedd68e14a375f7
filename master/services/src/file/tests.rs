//! Tests of the service file.

use proptest::prelude::*;
use serde_json::json;

use super::*;

fn render(definition: &Definition) -> serde_json::Value {
    json!(super::render(definition))
}

const CACHE: &str = "\
name: cache
role: db
instances: 2
user: nobody  # a comment
command: exec redis-server --port $PORT_MAIN --dir data
resources: {cpus: 0.5, mem: 256MiB}
ports: [main]
volumes: [{name: data, path: data, size: 1GiB}]
health: {tcp: main}
placement: {spread: agent}
";

const EVERY_KEY: &str = "\
name: web
role: a/b
image: nginx:1
env: {ZIP: 007, VERSION: &v 1.10, COPY: *v, DEBUG: no, EMPTY: '', FACE: \"\\ud83d\\ude00\"}
uris:
  - https://example.com/a.tar.gz
  - {value: /opt/b, executable: yes, extract: false, cache: true, output_file: c}
resources: {cpus: 250m, mem: 1.5 GB, disk: 100, gpus: 1, custom: {fpga: 2}}
ports: [http, admin]
volumes:
  - {name: data, size: 512KiB}
  - {name: logs, path: /var/./log/, size: 2T}
health:
  http: {port: admin}
  interval: 500ms
  timeout: 2 seconds
  grace: 5m
  failures: 3
placement: {spread: rack, attributes: {zone: 1}}
wait_for_peers: true
stop_grace: 0
max_unavailable: 2
";

const DATABASE: &str = "\
name: db
role: db
instances: 2
image: postgres:15
command: [postgres, {template: '{{ instance.name }}'}]
args: [-c, 200]
env: {A: '{{ plain }}', B: {secret: b}, C: {template: '{{ start }}'}}
files:
  - {path: /etc/key, secret: key, mode: 0400}
  - path: peers.conf
    template: |
      # peers
      {{ peers[1].ports.admin }}
      {{ services.cache[1].ports.main }}
resources: {cpus: 1}
ports: {sql: 5432, admin: any}
volumes: [{name: data, size: 1GiB, disk: /mnt/ssd/}]
init: [{command: ./prepare, user: root, env: {D: {secret: d}}}]
sidecars: [{image: exporter, args: [{template: '{{ service.name }}'}], resources: {cpus: 0.5}}]
ready: {tcp: sql, interval: 2s}
stop: {signal: SIGINT, command: ./leave}
order: serial
after: [cache]
limits: {nofile: 65536, memlock: unlimited, shm: 1GiB}
capabilities: [IPC_LOCK]
backup: {to: /mnt/backups, password: {secret: p}, every: 1h, keep: {last: 24}, max_pause: 1s}
";

const MEMBERS: &str = "\
name: db
role: db
command: ./serve
resources: {cpus: 1}
ports: [sql]
scratch: [/etc/db/]
ready: {tcp: sql, failures: 3}
min_ready: 10s
primary: {http: {port: sql, path: /primary}, failures: 2}
members: {join: ./add, leave: ./remove, timeout: 5m}
placement: {hosts: [db1, db2]}
";

#[test]
fn the_keys_for_members_are_read_and_checked() {
    let json = render(&parse(MEMBERS).unwrap());
    let keys = ["scratch", "ready_failures", "min_ready", "primary", "members", "placement_hosts"];
    let expected = json!([
        ["/etc/db"], 3, "10s", {"http": {"port": "sql", "path": "/primary"}, "failures": 2},
        {"join": "./add", "leave": "./remove", "timeout": "300s"}, ["db1", "db2"],
    ]);
    assert_eq!(json!(keys.map(|key| &json[key])), expected);
    for (from, to, expected) in [
        ("/etc/db/", "etc", "line 6: scratch: 'etc' must be absolute"),
        ("/etc/db/", "/a, /a/b", "line 6: scratch: '/a/b' overlaps '/a'"),
        ("/etc/db/", "/run", "line 6: scratch: '/run' overlaps '/run/holdfast-volumes'"),
        ("failures: 3", "failures: 0", "line 7: failures: must be at least 1"),
        ("port: sql", "port: api", "line 9: http: no port is named 'api'"),
        ("join: ./add, leave: ./remove, ", "", "line 10: members: needs join, leave or both"),
        ("db1, db2", "", "line 11: hosts: is empty"),
    ] {
        let error = parse(&MEMBERS.replace(from, to)).unwrap_err().to_string();
        assert!(error.starts_with(expected), "{error}");
    }
}

#[test]
fn released_keys_keep_their_types_in_the_api() {
    let definition = parse(DATABASE).unwrap();
    let json = render(&definition);
    let volumes = json!([{"name": "data", "path": "data", "size": "1GiB"}]);
    assert_eq!(
        json!(["command", "env", "ports", "volumes"].map(|key| &json[key])),
        json!([null, {"A": "{{ plain }}"}, ["admin", "sql"], volumes])
    );
    assert_eq!(definition.secrets(), ["b", "d", "key", "p"].map(str::to_owned).into());
    assert_eq!(definition.total_resources()["cpus"].milli(), 1500);
}

#[test]
fn services_of_a_file_follow_their_dependencies() {
    let names = |text: String| match parse_all(&text, None) {
        Ok(all) => Vec::from_iter(all.into_iter().map(|it| it.definition.name)).join(" "),
        Err(error) => error.to_string(),
    };
    assert_eq!(names(format!("{DATABASE}---\n{EVERY_KEY}---\n{CACHE}")), "cache db web");
    let twice = names(format!("{CACHE}---\n{CACHE}"));
    assert_eq!(twice, "line 12: name: the file already has a service named 'cache'");
    let cycle = names(format!("{DATABASE}---\nafter: [db]\n{CACHE}"));
    assert!(cycle.starts_with("line 28: after: db -> cache -> db is a cycle"), "{cycle}");
}

#[test]
fn template_errors_have_their_line_in_the_file() {
    let present = [CACHE, DATABASE].map(|text| parse(text).unwrap());
    let attempt = |text: &str| {
        parse_all(text, None)?[0].try_templates(&|name| present.iter().find(|it| it.name == name))
    };
    assert_eq!(attempt(DATABASE), Ok(()));
    assert_eq!(parse_all(DATABASE, None).unwrap()[0].try_templates(&|_| None), Ok(()));
    for (from, to, line, part) in [
        ("instance.name", "instance.name +", 5, "command.1: syntax error"),
        ("'{{ start }}'", "\"a\\n{{ b if start == 'join' }}\"", 7, "(line 2 of the template)"),
        ("peers[1]", "peers[2]", 13, "files.1: undefined value"),
        ("|\n      # peers", "|\n\n      {{ a }}", 13, "undefined value in a"),
        ("admin", "new", 13, "apply the port first"),
        ("instances: 2", "instances: 101", 13, "at most 100 instances"),
        ("ports.main", "ports.mian", 14, "undefined value"),
        ("after: [cache]", "after: []", 14, "undefined value in services.cache"),
        ("service.name", "secrets.b", 19, "sidecars.0.args.0: undefined value in secrets.b"),
    ] {
        let error = attempt(&DATABASE.replace(from, to)).unwrap_err();
        assert!(error.line == Some(line) && error.message.contains(part), "{to}: {error}");
    }
}

#[test]
fn example_is_read() {
    let expected = json!({
        "name": "cache", "role": "db", "instances": 2, "user": "nobody",
        "command": "exec redis-server --port $PORT_MAIN --dir data",
        "resources": {"cpus": 0.5, "mem": "256MiB"}, "ports": ["main"],
        "volumes": [{"name": "data", "path": "data", "size": "1GiB"}],
        "health": {"tcp": "main"}, "placement": {"spread": "agent"},
    });
    let definition = parse(CACHE).unwrap();
    assert_eq!(definition.volumes[0].size.milli(), 1_024_000);
    assert_eq!(render(&definition), expected);
}

#[test]
fn every_key_is_read() {
    let expected = json!({
        "name": "web", "role": "a/b", "instances": 1, "image": "nginx:1",
        "env": {"ZIP": "007", "VERSION": "1.10", "COPY": "1.10", "DEBUG": "no", "EMPTY": "",
            "FACE": "😀"},
        "uris": [
            {"value": "https://example.com/a.tar.gz", "executable": false, "extract": true,
                "cache": false},
            {"value": "/opt/b", "executable": true, "extract": false, "cache": true,
                "output_file": "c"},
        ],
        "resources": {"cpus": 0.25, "mem": "1536MiB", "disk": "100MiB", "gpus": 1,
            "custom": {"fpga": 2}},
        "ports": ["http", "admin"],
        "volumes": [{"name": "data", "path": "data", "size": "0.5MiB"},
            {"name": "logs", "path": "/var/log", "size": "2048GiB"}],
        "health": {"http": {"port": "admin", "path": "/"}, "interval": "500ms", "timeout": "2s",
            "grace": "300s", "failures": 3},
        "placement": {"spread": "rack", "attributes": {"zone": "1"}},
        "wait_for_peers": true, "stop_grace": "0s", "max_unavailable": 2,
    });
    assert_eq!(render(&parse(EVERY_KEY).unwrap()), expected);
}

#[test]
fn other_spellings_give_the_same_definition() {
    let script = CACHE.replace("command: exec", "command: |\n  cd .\n  exec");
    for text in [CACHE, EVERY_KEY, DATABASE, MEMBERS, &script] {
        let definition = parse(text).unwrap();
        let json = render(&definition);
        for variant in [
            format!("\u{feff}{text}"),
            text.replace('\n', "\r\n"),
            format!("---\n{text}---\n"),
            json.to_string(),
            super::render(&definition).to_file().to_string(),
            format!("\u{feff}{json:#}").replace("\n  ", "\r\n\t"),
        ] {
            assert_eq!(parse(&variant).as_ref(), Ok(&definition), "{variant}");
        }
    }
}

/// Returns pointers to all objects, except those whose keys the user chooses.
fn objects(value: &serde_json::Value, pointer: &str) -> Vec<String> {
    let maps =
        ["env", "env_from", "port_numbers", "volume_disks", "limits", "custom", "attributes"];
    let is_struct = value.is_object() && !maps.iter().any(|it| pointer.ends_with(it));
    let mut found = Vec::from_iter(is_struct.then(|| pointer.to_owned()));
    for (key, inner) in value.as_object().into_iter().flatten() {
        found.extend(objects(inner, &format!("{pointer}/{key}")));
    }
    for (index, inner) in value.as_array().into_iter().flatten().enumerate() {
        found.extend(objects(inner, &format!("{pointer}/{index}")));
    }
    found
}

#[test]
fn clients_keep_an_unknown_key_and_masters_refuse_it() {
    let backup = format!("{CACHE}backup: {{to: /mnt, password: {{secret: a}}, keep: {{last: 1}}}}");
    for text in [EVERY_KEY, DATABASE, MEMBERS, &backup] {
        let known = render(&parse(text).unwrap());
        for pointer in objects(&known, "") {
            let mut newer = known.clone();
            newer.pointer_mut(&pointer).unwrap()["future"] = json!({"a": [1]});
            let typed: schema::ServiceDefinition = serde_json::from_value(newer.clone()).unwrap();
            assert_eq!(json!(typed), newer, "{pointer}");
            let error = parse(&typed.to_file().to_string()).unwrap_err();
            assert!(error.message.contains("'future'"), "{pointer}: {error}");
        }
    }
}

#[test]
fn yaml_of_a_definition_reads_back() {
    let with_value = |value: &str| format!("{CACHE}env: {}", json!({"A": value, "null": value}));
    let long = "two  spaces ".repeat(20);
    let values =
        ["null", "~", " a\n\tb \n\n", "a\r\nb", "\n", "# a: b", "\u{1b}é", "a\n---\nb", &long];
    let files = [CACHE, EVERY_KEY, DATABASE].map(str::to_owned);
    for text in files.into_iter().chain(values.map(with_value)) {
        let definition = parse(&text).unwrap();
        let yaml = to_yaml(&definition);
        assert!(yaml.starts_with("name: ") && !yaml.contains('\r'), "{yaml}");
        assert_eq!(parse(&yaml), Ok(definition));
    }
    let large = parse(&with_value(&"a\n".repeat(10_000))).unwrap();
    assert_eq!(parse(&to_yaml(&large)), Ok(large));
}

#[test]
fn sizes_are_binary_in_every_spelling() {
    for text in ["1GiB", "1 GiB", "1Gi", "1G", "1gb", "1024", "1024m", "1048576KB", "1.024e3MiB"] {
        assert_eq!(units::size(text).map(|size| size.milli()), Ok(1_024_000), "{text}");
    }
}

/// Text of `CACHE`, its replacement, the line of the error, and a part of its message.
const MISTAKES: &[(&str, &str, usize, &str)] = &[
    ("instances", "instnaces", 3, "'instnaces' in the service; did you mean 'instances'?"),
    ("instances", "replicas", 3, "did you mean 'instances'?"),
    ("health", "healthCheck", 9, "did you mean 'health'?"),
    ("user", "zzz", 4, "expected one of name, role,"),
    ("user: nobody", "mem: 1GiB", 4, "it belongs under resources"),
    ("mem:", "memory:", 6, "unknown key 'memory' in resources; did you mean 'mem'?"),
    ("cpus: 0.5", "cpu: 0.5", 6, "did you mean 'cpus'?"),
    ("cpus: 0.5", "cpus:0.5", 6, "did you mean `cpus: 0.5`?"),
    ("0.5", "1,5", 6, "write decimals with a point"),
    ("0.5", "50%", 6, "did you mean 0.5?"),
    ("0.5", "1GiB", 6, "cpus: unknown unit 'GiB'"),
    ("0.5", "-1", 6, "must be more than zero"),
    ("0.5", "1e99", 6, "above the largest amount"),
    ("256MiB", "256MiBs", 6, "mem: unknown unit 'MiBs'; did you mean 256MiB?"),
    ("256MiB", "256XB", 6, "use KiB, MiB, GiB or TiB"),
    ("256MiB", "268435456", 6, "needs a unit; did you mean 256MiB?"),
    ("1GiB", "1", 8, "needs a unit; did you mean 1GiB or 1MiB?"),
    ("1GiB", "'1,5GiB'", 8, "contains a comma"),
    ("user: nobody", "role: x", 4, "the key 'role' is already on line 2"),
    ("[main]", "\n- main\n- main", 9, "a port named 'main' is already on line 8"),
    ("1GiB}", "1GiB},\n  {name: data, size: 1G}", 9, "named 'data' is already on line 8"),
    ("1GiB}", "1GiB}, {name: b, path: ./data/b, size: 1G}", 8, "overlaps the path of the volume"),
    ("path: data", "path: ../data", 8, "without '..'"),
    (", size: 1GiB", "", 8, "a volume has no size"),
    ("[main]", "[6379]", 7, "use $PORT_MAIN"),
    ("[main]", "main", 7, "expected a list such as [main], found 'main'"),
    ("tcp: main", "tcp: mian", 9, "no port is named 'mian'; did you mean 'main'?"),
    ("tcp: main", "tcp: main, command: x", 9, "exactly one of"),
    ("tcp: main", "tcp: main, interval: 5", 9, "did you mean 5s?"),
    ("cache", "My Cache", 1, "did you mean 'my-cache'?"),
    ("role: db", "role: null", 2, "the service has no role"),
    ("user: nobody", "user:", 4, "user: expected a user name or id, found nothing"),
    ("name: ", "name:\u{a0}", 2, "line 1 has a space that is not ASCII"),
    ("name:", "// mine\nname:", 2, "start the comment on line 1 with #"),
    ("instances: 2", "instances: -2", 3, "a whole number from 0 to 10000"),
    ("user: nobody", "env: {PORT_MAIN: 1}", 4, "Holdfast sets this variable"),
    ("user: nobody", "env: [A=b]", 4, "expected a mapping such as {NAME: value}"),
    ("exec redis-server", "echo a: b", 5, "write `command: |`"),
    ("exec redis-server", "! redis-server", 5, "in quotes"),
    ("spread: agent", "spread: agents", 10, "did you mean 'agent'?"),
    ("tcp: main", "http: {path: /,\n  port: web}", 10, "no port is named 'web'"),
    ("user: nobody", "env:\n  A: b\n  HOLDFAST_HOST: c", 6, "Holdfast sets this variable"),
    ("instances: 2", "instances: 101\nwait_for_peers: on", 4, "at most 100 instances, not 101"),
    ("command:", "command: null #", 5, "the service has no command"),
    ("user: nobody", "<<: base", 4, "expected a mapping; merge with `<<: *anchor`"),
    ("user: nobody", "<<: {}\n<<: {}", 5, "`<<: [*first, *second]`"),
    ("user: nobody", "x-a: &a {usr: b}\n<<: *a", 4, "did you mean 'user'?"),
    ("user: nobody", "x-user: nobody", 4, "unknown key 'x-user'"),
    ("agent}\n", "agent}\n---\nname: b\n", 12, "a second document"),
    ("user: nobody", "files: [{path: a/../../b, content: x}]", 4, "leaves the sandbox"),
    ("user: nobody", "files: [{path: /etc/a, content: x}]", 4, "leaves the sandbox"),
    ("user: nobody", "uris: [{value: /a, output_file: ../a}]", 4, "leaves the sandbox"),
    ("user: nobody", "files: [{path: data, content: x}]", 4, "for the volume 'data'"),
    ("user: nobody", "files: [{path: stdout, content: x}]", 4, "the instance's log"),
    ("user: nobody", "files: [{path: a, content: x}, {path: a/b}]", 4, "overlaps the file"),
    ("user: nobody", "files: [{path: a, content: x, secret: y}]", 4, "exactly one of"),
    ("user: nobody", "files: [{path: a, content: x, mode: 4755}]", 4, "octal permissions"),
    ("user: nobody", "args: [{secret: a}]", 4, "pass a secret in env or files"),
    ("user: nobody", "env: {A: {valueFrom: a}}", 4, "did you mean 'secret'?"),
    ("user: nobody", "init: [{name: a}]", 4, "'a' has no command"),
    ("user: nobody", "init: [{command: []}]", 4, "must start with an executable"),
    ("user: nobody", "ready: {tcp: sql}", 4, "no port is named 'sql'"),
    ("user: nobody", "stop: {signal: SIGTREM}", 4, "TERM"),
    ("user: nobody", "limits: {nofile: 1GiB}", 4, "a whole number or unlimited"),
    ("user: nobody", "after: [cache]", 4, "is a cycle"),
    ("user: nobody", "depends_on: [a]", 4, "did you mean 'after'?"),
    ("user: nobody", "readinessProbe: {}", 4, "did you mean 'ready'?"),
    ("user: nobody", "kill_timeout: 5s", 4, "did you mean 'stop_grace'?"),
    ("user: nobody", "apiVersion: apps/v1", 4, "maps the keys of Kubernetes"),
    ("user: nobody", "argv: [a]", 4, "another form of command"),
    ("user: nobody", "port_numbers: {sql: 1}", 4, "is not in ports"),
    ("user: nobody", "volume_disks: {wal: root}", 4, "no volume without a disk"),
    ("[main]", "{main: 1, b: 1}", 7, "'main' already has the number 1"),
    ("[main]", "{main: 0}", 7, "from 1 to 65535, or any"),
];

#[test]
fn mistakes_are_refused_with_their_line_and_a_hint() {
    let wrong = MISTAKES.iter().filter_map(|(from, to, line, part)| {
        match parse(&CACHE.replacen(from, to, 1)) {
            Err(error) if error.line == Some(*line) && error.message.contains(part) => None,
            other => Some(format!("{to:?}: {other:?}")),
        }
    });
    assert_eq!(wrong.collect::<Vec<_>>(), [""; 0]);
}

#[test]
fn errors_do_not_repeat_the_value_of_a_mistyped_variable() {
    for mistake in [
        "env:\n  PWD=hidden",
        "env:\n  PWD:hidden",
        "env:\n  A: b\n  PWD=hidden",
        "env: {PWD=hidden}",
        "env: {PWD:hidden}",
        "env: {PWD=hidden, PWD=hidden}",
        "env: [PWD=hidden]",
        "env: {PWD: !hidden }",
        "env: {PWD: *hidden}",
        "env: {PWD: 'hidden}",
        "PWD=hidden: x",
        "uris: https://me:hidden@example.com",
    ] {
        let error = parse(&format!("{CACHE}{mistake}\n")).unwrap_err();
        assert!(error.line > Some(10) && !error.message.contains("hidden"), "{mistake}: {error}");
    }
}

#[test]
fn merge_keys_add_the_keys_that_a_mapping_lacks() {
    let text = "\
x-first: &first {A: first, B: first}
x-second: &second {<<: {D: nested}, B: second, C: second}
<<: {name: db, role: base, command: serve, resources: {cpus: 1}, user: nobody}
role: own
user: null
env: {A: own, <<: [*first, *second]}
volumes:
- &disk {name: data, size: 1GiB}
- !!merge <<: *disk
  name: wal
";
    let expected = json!({
        "name": "db", "role": "own", "instances": 1, "command": "serve", "resources": {"cpus": 1},
        "env": {"A": "own", "B": "first", "C": "second", "D": "nested"},
        "volumes": [{"name": "data", "path": "data", "size": "1GiB"},
            {"name": "wal", "path": "wal", "size": "1GiB"}],
    });
    assert_eq!(render(&parse(text).unwrap()), expected);
}

#[test]
fn each_key_has_its_difference_and_its_effect_on_instances() {
    let volumes = "volumes: [{name: a, size: 1G}, {name: b, size: 1G}]";
    let base = format!("<<: {{name: db, role: r, command: c, resources: {{mem: 1G}}, {volumes}}}");
    let old = parse(&base).unwrap();
    let changes = [
        ("name: other", "name: db -> other", true),
        ("role: s", "role: r -> s", true),
        ("instances: 1", "", false),
        ("instances: 3", "instances: 1 -> 3", false),
        ("user: nobody", "user: none -> nobody", true),
        ("image: redis:7", "image: none -> redis:7", true),
        ("command: hidden", "command: changed", true),
        ("env: {A: hidden, name: hidden}", "env.A: changed; env.name: changed", true),
        ("uris: [/hidden]", "uris: changed", true),
        ("resources: {mem: 2G}", "resources.mem: 1GiB -> 2GiB", true),
        ("ports: [a, b]", "ports: none -> a, b", true),
        (&volumes.replacen("1G", "2G", 1), "volumes.a.size: 1GiB -> 2GiB", true),
        ("volumes: [{name: b, size: 1G}, {name: a, size: 1G}]", "volumes: reordered", true),
        ("health: {command: hidden}", "health.command: changed", true),
        ("placement: {spread: rack}", "placement.spread: none -> rack", false),
        ("wait_for_peers: true", "wait_for_peers: false -> true", false),
        ("stop_grace: 1m", "stop_grace: none -> 60s", true),
        ("max_unavailable: 2", "max_unavailable: none -> 2", false),
        ("args: [hidden]\ncommand: [hidden]", "command: changed; args: changed", true),
        ("env: {A: {secret: a}}", "env.A.secret: changed", true),
        ("files: [{path: f, content: x}]", "files.f.content: changed; files.f.path: changed", true),
        ("ports: {a: 1, b: any}", "ports.a: none -> 1; ports.b: none -> any", true),
        (&volumes.replacen("1G", "1G, disk: path", 1), "volumes.a.disk: none -> path", false),
        ("init: [{name: a, command: x}]", "init.a.command: changed; init.a.name: changed", true),
        (
            "sidecars: [{name: a, image: x}]",
            "sidecars.a.image: changed; sidecars.a.name: changed",
            true,
        ),
        ("ready: {command: hidden}", "ready.command: changed", true),
        ("scratch: [/a]", "scratch: none -> /a", true),
        ("min_ready: 10s", "min_ready: none -> 10s", false),
        ("primary: {command: hidden}", "primary.command: changed", true),
        ("members: {join: hidden}", "members.join: changed", true),
        ("placement: {hosts: [a]}", "placement.hosts: none -> a", false),
        ("replicated: true", "replicated: false -> true", false),
        ("order: serial", "order: none -> serial", false),
        ("after: [a, b]", "after: none -> a, b", false),
        ("stop: {signal: int}", "stop.signal: none -> SIGINT", true),
        ("stop: {command: hidden}", "stop.command: changed", true),
        ("limits: {memlock: 64KiB}", "limits.memlock: none -> 65536", true),
        ("capabilities: [cap_ipc_lock]", "capabilities: none -> IPC_LOCK", true),
        (
            "backup: {to: /b, password: {secret: p}, every: 7d}",
            "backup.every: none -> 168h; backup.password.secret: changed; backup.to: changed",
            false,
        ),
    ];
    for (change, lines, restarts) in changes {
        let new = parse(&format!("{base}\n{change}")).unwrap();
        assert_eq!(differences(&old, &new).join("; "), lines);
        assert_eq!(old.needs_restart(&new), restarts, "{change}");
    }
    for key in vocabulary::SERVICE {
        assert!(changes.iter().any(|it| it.0.starts_with(&format!("{key}:"))), "add {key}");
    }
}

#[test]
fn size_depth_and_aliases_are_limited() {
    let level = |n: usize| format!("a{}: &a{} [{}]\n", n + 1, n + 1, format!("*a{n},").repeat(9));
    let aliases = format!("a0: &a0 x\n{}", (0..9).map(level).collect::<String>());
    for (text, part) in [
        ("# nothing\n".to_owned(), "is empty"),
        (" ".repeat(DEFINITION_BYTES_MAX + 1), "more than the limit of 65536"),
        ("[".repeat(20) + &"]".repeat(20), "nested more than 8 levels"),
        (aliases, "aliases repeat more than"),
    ] {
        let error = parse(&text).unwrap_err();
        assert!(error.message.contains(part), "{error}");
    }
}

#[test]
fn a_normalized_path_has_no_white_space_at_its_ends() {
    let paths = ["/var/log\t/", "./ data", "a/ / /", "a/.. /", "/ /"].map(read::normal_path);
    let expected = [Some("/var/log"), Some("data"), Some("a"), None, None];
    assert_eq!(paths.each_ref().map(Option::as_deref), expected);
}

proptest! {
    #[test]
    fn damaged_file_is_refused_or_survives_rendering(
        at in 0..EVERY_KEY.len() - 4,
        removed in 0..4_usize,
        inserted in "[ -~\n\té]{0,3}",
    ) {
        let text = format!("{}{inserted}{}", &EVERY_KEY[..at], &EVERY_KEY[at + removed..]);
        if let Ok(definition) = parse(&text) {
            prop_assert_eq!(parse(&render(&definition).to_string()), Ok(definition));
        }
    }
}
