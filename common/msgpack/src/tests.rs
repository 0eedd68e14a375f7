//! Compares the reader with that of `rmp-serde`, which the releases up to 0.3.0 use.

use std::collections::BTreeMap;
use std::net::IpAddr;

use proptest::collection::{btree_map, vec};
use proptest::prelude::*;
use serde::de::IgnoredAny;

use super::*;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Marker;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Wrapped(u64);

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
enum Untagged {
    Text(String),
    Fields { number: i16 },
}

type Scalars = ((bool, char, IpAddr, ()), (u8, u16, u32, u128), (i8, i32, i64, i128));

/// Every shape of serde's data model.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
enum Value {
    Unit,
    Scalars(Scalars),
    Tuple(Marker, Wrapped, Untagged),
    Fields { text: String, next: Option<Box<Value>> },
    List(Vec<Value>),
    Map(BTreeMap<u32, Value>),
}

fn values() -> impl Strategy<Value = Value> {
    let untagged = prop_oneof![
        ".{0,4}".prop_map(Untagged::Text),
        any::<i16>().prop_map(|number| Untagged::Fields { number }),
    ];
    let leaf = prop_oneof![
        Just(Value::Unit),
        any::<Scalars>().prop_map(Value::Scalars),
        (any::<u64>(), untagged).prop_map(|(it, other)| Value::Tuple(Marker, Wrapped(it), other)),
    ];
    leaf.prop_recursive(3, 40, 10, |inner| {
        prop_oneof![
            (".{0,200}", proptest::option::of(inner.clone()))
                .prop_map(|(text, next)| Value::Fields { text, next: next.map(Box::new) }),
            vec(inner.clone(), 0..20).prop_map(Value::List),
            btree_map(any::<u32>(), inner, 0..20).prop_map(Value::Map),
        ]
    })
}

proptest! {
    #[test]
    fn released_encodings_are_written_and_read(value in values()) {
        let (named, mut compact) = (encode(&value), Vec::new());
        try_append_compact(&mut compact, &value).unwrap();
        prop_assert_eq!(&named, &rmp_serde::to_vec_named(&value).unwrap());
        prop_assert_eq!(&compact, &rmp_serde::to_vec(&value).unwrap());
        prop_assert_eq!(decode::<Value>(&compact).ok(), rmp_serde::from_slice(&compact).ok());
        prop_assert_eq!(decode(&named), Ok(value));
        // This is how an unknown field is passed over.
        let mut reader = Reader::new(&named);
        IgnoredAny::deserialize(&mut reader).unwrap();
        prop_assert!(reader.is_empty());
    }

    #[test]
    fn damage_is_refused_or_read_as_before(value in values(), at: prop::sample::Index, byte: u8) {
        let mut bytes = encode(&value);
        let at = at.index(bytes.len());
        prop_assert!(decode::<Value>(&bytes[..at]).is_err());
        bytes[at] = byte;
        if let Ok(value) = decode::<Value>(&bytes) {
            prop_assert_eq!(value, rmp_serde::from_slice::<Value>(&bytes).unwrap());
        }
    }
}

#[test]
fn floats_and_long_values_are_read() {
    let map: BTreeMap<u32, bool> = (0..70_000).map(|it| (it, true)).collect();
    let value = (0.1_f32, 0.1_f64, "x".repeat(70_000), vec![7_u8; 70_000], map);
    assert_eq!(decode(&encode(&value)), Ok(value));
}

#[test]
fn invalid_input_is_refused_by_name() {
    let error = |bytes: &[u8]| decode::<(IgnoredAny,)>(bytes).unwrap_err().to_string();
    assert_eq!(error(&[0x91; 1000]), "nested deeper than 256 levels");
    assert_eq!(error(&[0xdd, 0xff, 0xff, 0xff, 0xff]), "unexpected end of input");
    assert_eq!(error(&[0x93, 1, 2, 3]), "2 elements too many");
    assert_eq!(error(&[0x91, 0xd4, 0, 0]), "unsupported marker 0xd4");
    assert_eq!(error(&[7]), "invalid type: integer `7`, expected an array");
}
