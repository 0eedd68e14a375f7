//! Tables of input as people write it, each with its meaning or its error.

use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use resources::cluster::attribute::AttributeValue;
use resources::format::parse;
use resources::types::role::Role;

use super::*;
use crate::auth::{Acls, Action};

#[test]
fn encodings_and_line_ends() {
    let text = "\u{feff}a: é\r\nb\r";
    let utf16 = |to_bytes: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(to_bytes).collect();
    for bytes in [text.as_bytes().to_vec(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)] {
        assert_eq!(read(&bytes[..]).unwrap(), "a: é\nb\n");
    }
    assert!(read(&b"a\n\xe9\n"[..]).unwrap_err().to_string().starts_with("line 2: invalid"));
    assert!(read(std::io::repeat(b' ')).unwrap_err().to_string().starts_with("too large"));
}

#[test]
fn sizes() {
    for text in ["1.5G", "1.5 gb", "1536MiB", "1536Mi", "1572864k", "1610612736B"] {
        assert_eq!((size::bytes(text), size::megabytes(text)), (Some(1536 << 20), Some(1536.0)));
    }
    assert_eq!((size::bytes("10"), size::megabytes("10")), (None, Some(10.0)));
    for text in ["", "G", "-1G", "1,5G", "1 5G", "1Gbit", "inf", "1.2.3G"] {
        assert_eq!((size::bytes(text), size::megabytes(text)), (None, None), "{text}");
    }
}

#[test]
fn resources_are_rewritten_in_the_strict_grammar() {
    for (text, strict) in [
        ("ports:[80,443]", "ports:[80-80,443-443]"),
        ("ports:8080", "ports:[8080-8080]"),
        ("ports(web): 80, 90 - 99", "ports(web):[80-80,90-99]"),
        ("ports:0;x:[]", "ports:0;x:[]"),
        ("\u{feff}CPUS:1;Mem(Ads):512;FPGA:1", "cpus:1;mem(Ads):512;FPGA:1"),
        ("x:{a,\r\n'b',}", "x:{a,b}"),
        ("cpus: 1; mem: 64; ", "cpus:1;mem:64"),
        ("\"cpus:1, mem:4G,\"", "cpus:1;mem:4096"),
        ("# host 1\ncpus:1\r\ndisk:512 MiB\n", "cpus:1;disk:512"),
    ] {
        assert_eq!(declaration::resources(text).as_deref(), Ok(strict));
    }
    assert_eq!(declaration::quantities("ports:2;mem:1G").unwrap(), "ports:2;mem:1024");
    for (text, cause) in [
        ("cpus:1 5", "space"),
        ("cpus:1,5", "comma"),
        ("\"cpus:1", "quote"),
        ("mem:4 gigs", "number of MB"),
        ("ports:[1-2-3-4]", "whole numbers"),
        ("ports:[31,000-32,000]", "whole numbers"),
    ] {
        assert!(declaration::resources(text).unwrap_err().contains(cause), "{text}");
    }
}

#[test]
fn attributes() {
    let expected = parse::attributes("rack:a;zone:b").unwrap();
    for text in ["\"rack:a;zone:b\"", "rack: a ; zone : b; ", "rack:'a'\r\n“zone”:b\r\n"] {
        assert_eq!(declaration::attributes(text).as_ref(), Ok(&expected), "{text}");
    }
    for value in ["123456789012345", "\"1.10\"", "'a b'", "a,b", "http://h:1"] {
        let parsed = declaration::attributes(&format!("n:{value}")).unwrap();
        assert_eq!(parsed[0].value, AttributeValue::Text(unquote(value).to_owned()));
    }
    for (text, cause) in [("a:b c", "space"), ("a:b,c:d", "comma"), ("\"a:b", "quote")] {
        assert!(declaration::attributes(text).unwrap_err().contains(cause), "{text}");
    }
}

#[test]
fn rewriting_valid_resources_again_changes_nothing() {
    let pieces: Vec<_> =
        "cpus:|MEM:|ports:|x(a):|1|20|G|-|,|;| |\n|[|]|{|}|“|”".split('|').collect();
    let (mut rng, mut valid) = (StdRng::seed_from_u64(1), 0);
    let meaning = |text: &str| {
        let strict = declaration::resources(text).ok()?;
        Some((parse::resources_text(&strict, &Role::star()).ok()?, strict))
    };
    for _ in 0..20_000 {
        let length = rng.random_range(2..8);
        let text: String = (0..length).map(|_| *pieces.choose(&mut rng).unwrap()).collect();
        if let Some((resources, strict)) = meaning(&text) {
            assert_eq!(meaning(&strict).map(|it| it.0), Some(resources), "{text:?}");
            valid += 1;
        }
    }
    assert!(valid > 100, "{valid}");
}

#[test]
fn acls_become_strict_and_the_parser_of_stored_acls_stays_strict() {
    let text = r#"{"permissive":"false",
        "view_roles":{"principals":{"values":"dev"},"roles":{"type":"any"}}}"#;
    assert!(Acls::parse(text).is_err());
    let acls = Acls::parse_strictly(&json::acls(&format!("\u{feff}{text}")).unwrap()).unwrap();
    let action = *Action::ALL.iter().find(|action| action.key() == "view_roles").unwrap();
    assert_eq!(["dev", "ops"].map(|name| acls.may(action, Some(name), None)), [true, false]);
    assert!(Acls::parse(&json::acls(r#"{"permissive":"maybe"}"#).unwrap()).is_err());
}

#[test]
fn repeated_keys_are_refused_in_new_acls_but_not_in_stored_ones() {
    let rule = |sides| format!(r#"{{"run_tasks":[{{"principals":{{"type":"ANY"}},{sides}}}]}}"#);
    let alias = format!(r#"{{"launch_nested_containers":[],"{}":[]}}"#, Action::LaunchNested.key());
    for (text, cause) in [
        ("{\"run_tasks\":[],\n\"run_tasks\":[]}", "duplicate key 'run_tasks' at line 2"),
        (r#"{"permissive":false,"permissiv\u0065":true}"#, "duplicate key 'permissive'"),
        (&rule(r#""users":{"type":"NONE"},"users":{"type":"ANY"}"#), "duplicate key 'users'"),
        (&rule(r#""users":{"values":["root"],"values":["a"]}"#), "duplicate key 'values'"),
        (&alias, "'launch_nested_containers' is another name"),
    ] {
        let error = json::acls(&format!("\u{feff}{text}")).unwrap_err();
        assert!(error.starts_with(cause), "{error}");
        Acls::parse(text).unwrap();
    }
    super::unique_keys::check(br#"[{"a":{"a":null}},{"a":[1,-1,0.5,true,"a"]}]"#).unwrap();
}

#[test]
fn configured_acls_may_repeat_a_key_unless_a_denial_is_lost() {
    let rule = |name, kind| {
        format!(r#"[{{"principals":{{"values":["{name}"]}},"users":{{"type":"{kind}"}}}}]"#)
    };
    let (ann, bob, not_ann) = (rule("ann", "ANY"), rule("bob", "ANY"), rule("ann", "none"));
    let (own, alias) = (Action::LaunchNested.key(), "launch_nested_containers");
    for (entries, expected) in [
        (format!(r#""{own}":{ann},"{own}":{bob},"permissive":false"#), Ok(())),
        (format!(r#""{own}":{bob},"{alias}":{ann},"permissive":false"#), Ok(())),
        (format!(r#""{own}":{not_ann},"{own}":{not_ann}"#), Ok(())),
        (format!(r#""{own}":{bob},"permissive":"true","permissive":false"#), Ok(())),
        (format!(r#""{own}":{not_ann},"{own}":{bob}"#), Err("denies access")),
        (format!(r#""{own}":{bob},"{alias}":{not_ann}"#), Err("denies access")),
        (r#""permissive":false,"permissive":true"#.to_owned(), Err("denies access")),
        (r#""run_tasks":[{"users":{},"users":{}}]"#.to_owned(), Err("duplicate key 'users'")),
    ] {
        let mut warnings = Vec::new();
        let result = json::configured_acls(&format!("\u{feff}{{{entries}}}"), &mut warnings);
        if let Err(cause) = expected {
            assert!(result.unwrap_err().contains(cause), "{entries}");
            continue;
        }
        let acls = Acls::parse(&result.unwrap()).unwrap();
        let may = ["ann", "bob"].map(|name| acls.may(Action::LaunchNested, Some(name), Some("u")));
        assert_eq!((may, warnings.len()), ([false, true], 1), "{entries}");
    }
}

#[test]
fn credentials() {
    let read = |text: &str| {
        let mut warnings = Vec::new();
        json::credentials(text, &mut warnings).map(|it| (it.names().count(), warnings.len()))
    };
    let list = r#"{"credentials":[{"principal":"a","secret":"b"}]}"#;
    let single = list.replace(['[', ']'], "");
    assert_eq!([read(list), read(&single)], [Ok((1, 0)), Ok((1, 0))]);
    let twice = |text: &str| read(&text.replace(r#""secret""#, r#""secret":"c","secret""#));
    assert_eq!(twice(&single), Ok((1, 1)));
    assert!(twice(list).unwrap_err().starts_with("duplicate key 'secret'"));
    assert_eq!(read(&list.replacen('{', r#"{"note":"x","note":"y","#, 1)), Ok((1, 1)));
}

#[test]
fn domains() {
    let text = r#"{"fault_domain":{"region":{"name":"eu"},"zone":{"name":"a"}}}"#;
    let domain = json::domain(&text.replace("eu", " eu ")).unwrap();
    assert_eq!((&*domain.region, &*domain.zone), ("eu", "a"));
    let error = json::domain(&text.replace("zone", "zome")).unwrap_err();
    assert_eq!(error, "unknown name 'zome' in fault_domain; did you mean 'zone'?");
    assert!(json::domain("{}").is_err() && json::domain(&text.replace("eu", "")).is_err());
}
