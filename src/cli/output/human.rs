//! The wording of resources, sizes and states: units are MiB or GiB, and states are in lower case.
//!
//! Resources and timestamps in the masters' texts are rewritten to it. Error messages and audit
//! lines use Mesos' notation, such as `disk(reservations: [(DYNAMIC,ads)])[v1:data]:512`, and
//! cannot change because they are stored or digested. Text that does not parse is left as it is.

use std::sync::{Arc, LazyLock};

use regex::{Captures, Regex};
use resources::format::parse;
use resources::resource::value::{Scalar, Value};
use resources::resource::{
    Disk, DiskSource, DiskSourceKind, Label, Labels, Persistence, Reservation, ReservationKind,
    Resource,
};
use resources::types::id::{Principal, VolumeId};
use resources::types::role::Role;

use super::time;

/// Only these names are rewritten in a plain `name:number`, which could also be `host:port`.
const STANDARD_SCALARS: [&str; 4] = ["cpus", "disk", "gpus", "mem"];

/// The prefixes of states in the API.
pub(crate) const STATE_PREFIXES: [&str; 3] = ["TASK_", "OPERATION_", "TRANSACTION_"];

/// Matches a suggested command, a maintenance window, a size or a resource. Reservations exclude
/// `…`, so that a truncated resource does not extend into the next one.
static NOTATION: LazyLock<Regex> = LazyLock::new(|| {
    compile(
        r"(?x)
        `holdfast\x20[^`]*` | --resources[\x20=]\S+
        | \x20from\x20(?<start>-?[0-9]+)
          (?: \x20ns (?:\x20for\x20(?<length>-?[0-9]+)\x20ns)?
            | (?:\x20for\x20(?<bare_length>-?[0-9]+))? (?<bracket>\]) )
        | (?<size>[0-9]\x20[KMGTP])B\b
        | (?<name>[0-9A-Za-z_/@][0-9A-Za-z_./@-]*)
          (?<details>
            (?: \(allocated:\x20[^()]*\) )?
            (?: \(reservations:\x20\[ (?<reservations>\([^…]*?\)) \]\) )?
            (?: \[ (?<disk>[^\]]*) \] )?
            (?<revocable>\{REV\})? (?<shared><SHARED>)? )
          : (?<value> -?[0-9]+(?:\.[0-9]+)?\b | \[[0-9,\x20-]*\] | \{[^{}]*\} )
          (?: \x3c(?<shares>[0-9]+)\x3e )? (?<separator>;\x20?)?",
    )
});

/// Matches the first reservation of a list, such as `(DYNAMIC,ads,ops,{env: prod})`.
static RESERVATION: LazyLock<Regex> = LazyLock::new(|| {
    compile(
        r"(?xs) ^\( (?<kind>STATIC|DYNAMIC) , (?<role>[^,()]+)
        (?: , (?<principal>[^{].*?) )?? (?: ,\{ (?<labels>.*?) \} )?
        \) (?: $ | , (?<rest>\((?:STATIC|DYNAMIC),.*) )",
    )
});

/// Matches the disk part, such as `MOUNT:/m1,v1:data`.
static DISK: LazyLock<Regex> = LazyLock::new(|| {
    compile(
        r"(?xs) ^
        (?: (?<kind>PATH|MOUNT|BLOCK|RAW) (?: \([^,]*, (?<id>[^,]*) ,[^)]*\) )?
            (?: :(?<root>[^,]*) )? (?:,|$) )?
        (?<volume>[^:]+)? (?: :.* )? $",
    )
});

fn compile(pattern: &str) -> Regex {
    Regex::new(pattern).expect("the patterns are constants that the tests compile")
}

/// Rewrites every resource, size and maintenance window in `text`. Suggested commands keep the
/// syntax of `--resources`. The result still has to be escaped.
pub(crate) fn translate(text: &str) -> String {
    let rewrite = |captures: &Captures<'_>| {
        let size = group(captures, "size").map(|size| format!("{size}iB"));
        size.or_else(|| window(captures))
            .or_else(|| resource(captures))
            .unwrap_or_else(|| captures[0].to_owned())
    };
    NOTATION.replace_all(text, rewrite).into_owned()
}

/// Translates an optional text, or several as a list.
pub(crate) fn list<'a>(texts: impl IntoIterator<Item = &'a String>) -> String {
    super::join(texts.into_iter().map(|text| translate(text)), ", ")
}

/// Formats a number with a noun whose plural ends in `s`: `1 agent`, `2 agents`.
pub(crate) fn count(number: usize, noun: &str) -> String {
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}

/// Formats an unreserved amount, given as `1.5`, `[80-80, 90-99]` or `{a, b}`.
pub(crate) fn amount(name: &str, amount: &str) -> String {
    match value(amount) {
        Some(value) => describe(&Resource::plain(name, value)),
        None => format!("{name} {amount}"),
    }
}

/// Formats a resource, such as `disk 192 MiB (role ads, volume v1)`.
pub(crate) fn describe(resource: &Resource) -> String {
    resource.human().mib().to_string()
}

/// Formats a size in the largest unit that fits, such as `1.5 GiB`.
pub(crate) fn size(bytes: u64) -> String {
    edge::input::size::format(bytes)
}

/// Formats a state of the API: `TASK_RUNNING` and `RUNNING` are `running`. Other text is kept.
pub(crate) fn state(name: &str) -> String {
    if name.contains(char::is_lowercase) {
        return name.to_owned();
    }
    STATE_PREFIXES.iter().find_map(|it| name.strip_prefix(it)).unwrap_or(name).to_lowercase()
}

fn group<'a>(captures: &Captures<'a>, name: &str) -> Option<&'a str> {
    captures.name(name).map(|group| group.as_str())
}

fn window(captures: &Captures<'_>) -> Option<String> {
    let start = time::date_of_nanos(group(captures, "start")?.parse().ok()?);
    let length = match group(captures, "length").or_else(|| group(captures, "bare_length")) {
        Some(nanos) => format!(" for {}", time::duration(nanos.parse().ok()?)),
        None => String::new(),
    };
    Some(format!(" from {start}{length}{}", group(captures, "bracket").unwrap_or_default()))
}

fn resource(captures: &Captures<'_>) -> Option<String> {
    let (name, value) = (group(captures, "name")?, value(group(captures, "value")?)?);
    let is_ambiguous = value.as_scalar().is_some() && captures["details"].is_empty();
    if is_ambiguous && !STANDARD_SCALARS.contains(&name) {
        return None;
    }
    let mut resource = Resource::plain(name, value);
    let mut rest = group(captures, "reservations");
    while let Some(list) = rest {
        let first = RESERVATION.captures(list)?;
        resource = resource.push_reservation(reservation(&first)?);
        rest = group(&first, "rest");
    }
    if let Some(text) = group(captures, "disk") {
        resource.disk = Some(Arc::new(disk(text)?));
    }
    resource.revocable = captures.name("revocable").is_some();
    resource.shared = captures.name("shared").is_some();
    let shares = group(captures, "shares").filter(|shares| *shares != "1");
    let shares = shares.map(|shares| format!(" ×{shares}")).unwrap_or_default();
    let separator = if captures.name("separator").is_some() { "; " } else { "" };
    Some(format!("{}{shares}{separator}", describe(&resource)))
}

fn value(text: &str) -> Option<Value> {
    if text.starts_with(['[', '{']) {
        let parsed =
            parse::resources_text(&format!("x:{}", text.replace(", ", ",")), &Role::star());
        return parsed.ok()?.iter().next().map(|resource| resource.value.clone());
    }
    // The parser above would drop a zero, which is a valid limit.
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let milli = format!("{whole}{fraction:0<3}").parse().ok()?;
    (fraction.len() <= 3).then(|| Value::Scalar(Scalar::from_milli(milli)))
}

fn reservation(captures: &Captures<'_>) -> Option<Reservation> {
    let label = |text: &str| match text.split_once(": ") {
        Some((key, value)) => Label { key: key.into(), value: Some(value.into()) },
        None => Label { key: text.into(), value: None },
    };
    let labels = group(captures, "labels").into_iter().flat_map(|labels| labels.split(", "));
    let is_static = &captures["kind"] == "STATIC";
    Some(Reservation {
        kind: if is_static { ReservationKind::Static } else { ReservationKind::Dynamic },
        role: Role::parse(&captures["role"]).ok()?,
        principal: group(captures, "principal").map(Principal::new),
        labels: Labels::from(labels.map(label).collect::<Vec<_>>()),
    })
}

fn disk(text: &str) -> Option<Disk> {
    let captures = DISK.captures(text)?;
    let source = group(&captures, "kind").map(|kind| DiskSource {
        kind: match kind {
            "PATH" => DiskSourceKind::Path,
            "MOUNT" => DiskSourceKind::Mount,
            "BLOCK" => DiskSourceKind::Block,
            _ => DiskSourceKind::Raw,
        },
        root: group(&captures, "root").map(str::to_owned),
        id: group(&captures, "id").filter(|id| !id.is_empty()).map(str::to_owned),
        metadata: Labels::default(),
        profile: None,
        vendor: None,
    });
    let id = group(&captures, "volume").map(VolumeId::parse).transpose().ok()?;
    let persistence = id.map(|id| Persistence { id, principal: None });
    Some(Disk { source: source.map(Box::new), persistence, volume: None })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resources_are_rewritten() {
        for (text, expected) in [
            ("cpus:1 does not contain cpus:2.5.", "cpus 1 does not contain cpus 2.5."),
            ("limits cpus:2;mem:0", "limits cpus 2; mem 0 MiB"),
            ("(ports:[80-80, 90-99]; zones:{a, b})", "(ports 80,90-99; zones {a, b})"),
            ("cpus(allocated: ads){REV}:1", "cpus 1 (revocable)"),
            ("fpga(reservations: [(DYNAMIC,ads)]):2", "fpga 2 (role ads)"),
            (
                "disk(reservations: [(DYNAMIC,ads,ops)])[v1:data]:512; mem:1",
                "disk 512 MiB (role ads, principal ops, volume v1); mem 1 MiB",
            ),
            (
                "cpus(reservations: [(STATIC,a),(DYNAMIC,a/b,CN=x,O=y,{j, k: (v]: 1)})]):1",
                "cpus 1 (role a, static, refined to a/b, principal CN=x,O=y, label j, label \
                 k=(v]: 1))",
            ),
            ("mem(reservations: [(DYNAMIC,a,{k: x\ny})]):1", "mem 1 MiB (role a, label k=x\ny)"),
            ("disk[PATH:/p1]:8", "disk 8 MiB (PATH /p1)"),
            ("disk[RAW(v,d1,fast)]:8", "disk 8 MiB (RAW d1)"),
            (
                "disk[MOUNT:/m1,v1:data]<SHARED>:8<2>",
                "disk 8 MiB (MOUNT /m1, volume v1, shared) ×2",
            ),
            ("disk[PATHS:data]<SHARED>:8<1>", "disk 8 MiB (volume PATHS, shared)"),
            (
                "cpus(reservations: [(DYNAMIC,a,{k: x… or cpus(reservations: [(DYNAMIC,b)]):1",
                "cpus(reservations: [(DYNAMIC,a,{k: x… or cpus 1 (role b)",
            ),
        ] {
            assert_eq!(translate(text), expected);
        }
    }

    #[test]
    fn sizes_have_binary_units() {
        assert_eq!([7, 1024, 3 << 29].map(size), ["7 B", "1 KiB", "1.5 GiB"]);
        assert_eq!(translate("from 32 MB to 1.5 GB; 8 MBit"), "from 32 MiB to 1.5 GiB; 8 MBit");
        let labelled = translate("mem(reservations: [(DYNAMIC,a,{k: 1 MB})]):1");
        assert_eq!(labelled, "mem 1 MiB (role a, label k=1 MB)");
    }

    #[test]
    fn states_are_in_lower_case() {
        let states = ["TASK_GONE_BY_OPERATOR", "OPERATION_PENDING", "COPYING", "(TLS error)"];
        assert_eq!(states.map(state), ["gone_by_operator", "pending", "copying", "(TLS error)"]);
    }

    #[test]
    fn maintenance_windows_get_dates() {
        for (text, expected) in [
            ("h from 5000000000 ns", "h from 1970-01-01T00:00:05Z"),
            ("h from 0 ns for 60000000000 ns", "h from 1970-01-01T00:00:00Z for 1m"),
            ("[h from 0 for 3600000000000]", "[h from 1970-01-01T00:00:00Z for 1h]"),
        ] {
            assert_eq!(translate(text), expected);
        }
    }

    #[test]
    fn other_text_is_kept() {
        for text in [
            "Reserve more with `holdfast reservation create --label k=v --resources disk:192`",
            "use --resources cpus:1;mem:2",
            "master 2 at web1:5050, 10.0.0.1:5050, [::1]:5050 or http://disk:5050 since 12:30:00",
            "my-disk:5 from 3 to 4",
            "mem:1e300 cpus:0.0001 cpus:99999999999999999999",
            r#"{"values":[1],"cpus":2}"#,
        ] {
            assert_eq!(translate(text), text);
        }
    }
}
