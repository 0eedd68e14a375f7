//! Tests the codec with frames recorded from kazoo 2.11.0, round trips and random input.

use proptest::collection::vec;
use proptest::prelude::*;

use super::*;

fn bytes(text: &str) -> Vec<u8> {
    hex::decode(text).unwrap()
}

#[test]
fn connect_frames_of_a_real_client() {
    let new = "000000000000000000000000000027100000000000000000000000100000000000000000000000000000\
               000000";
    let reconnect = "000000000000000300000001000027101122334455667788000000100001020304050607\
                 08090a0b0c0d0e0f01";
    let connect = |last_zxid, session_id, password: Vec<u8>, accepts_read_only| Connect {
        last_zxid,
        timeout_ms: 10_000,
        session_id,
        password,
        accepts_read_only: Some(accepts_read_only),
    };
    let resumed = connect(0x3_0000_0001, 0x1122_3344_5566_7788, (0..16).collect(), true);
    for (frame, expected) in [(new, connect(0, 0, vec![0; 16], false)), (reconnect, resumed)] {
        let frame = bytes(frame);
        assert_eq!(Connect::decode(&frame).as_ref(), Ok(&expected));
        assert_eq!(expected.encode(), frame);
    }
    // Clients before 3.4 omit the read-only flag.
    let old = Connect::decode(&bytes(new)[..44]).unwrap();
    assert_eq!(old.accepts_read_only, None);
    assert_eq!(old.encode(), bytes(new)[..44]);
}

#[test]
fn requests_of_a_real_client() {
    let path = || "/mesos".to_owned();
    let leader = || "/mesos/json.info_0000000300".to_owned();
    for (frame, xid, request) in [
        ("0000000100000003000000062f6d65736f7300", 1, {
            Request::Exists { path: path(), watch: false }
        }),
        (
            "00000002000000040000001b2f6d65736f732f6a736f6e2e696e666f5f3030303030303033303001",
            2,
            Request::GetData { path: leader(), watch: true },
        ),
        ("0000000300000008000000062f6d65736f7301", 3, {
            Request::GetChildren { path: path(), watch: true, with_stat: false }
        }),
        ("000000040000000c000000062f6d65736f7300", 4, {
            Request::GetChildren { path: path(), watch: false, with_stat: true }
        }),
        ("0000000500000009000000062f6d65736f73", 5, Request::Sync { path: path() }),
        ("fffffffe0000000b", xid::PING, Request::Ping),
        ("00000008fffffff5", 8, Request::Close),
    ] {
        let call = Call { xid, request };
        assert_eq!(Call::decode(&bytes(frame)).as_ref(), Ok(&call));
        assert_eq!(call.encode(), bytes(frame), "{call:?}");
    }
}

/// These requests are only partly decoded.
#[test]
fn requests_that_are_refused_or_tolerated() {
    for (frame, xid, request) in [
        (
            "0000000600000001000000082f6d65736f732f780000000464617461000000010000001f00000005\
             776f726c6400000006616e796f6e6500000003",
            6,
            Request::Create { path: "/mesos/x".to_owned() },
        ),
        ("0000000700000002000000062f6d65736f73ffffffff", 7, Request::Write(2)),
        ("fffffffc00000064000000000000000664696765737400000003753a70", xid::AUTH, Request::Auth),
        ("000000090000006b", 9, Request::Unknown(107)),
    ] {
        assert_eq!(Call::decode(&bytes(frame)), Ok(Call { xid, request }));
    }
}

#[test]
fn malformed_records() {
    let too_short = Err(Malformed::Short);
    assert_eq!(Call::decode(&[]), too_short);
    assert_eq!(Call::decode(&bytes("0000000100000003000000062f6d")), too_short);
    assert_eq!(Call::decode(&bytes("00000001000000037fffffff2f6d")), too_short);
    assert_eq!(Call::decode(&bytes("0000000100000003fffffffe00")), Err(Malformed::Number(-2)));
    assert_eq!(Call::decode(&bytes("000000010000000300000001ff00")), Err(Malformed::Text));
    // A count of two billion strings, with no data.
    assert_eq!(
        Call::decode(&bytes("fffffff80000006500000000000000007fffffff")),
        Err(Malformed::Short)
    );
}

fn watches() -> impl Strategy<Value = Watches> {
    let paths = || vec("(/[a-z]{1,5}){1,3}", 0..4);
    let parts = (any::<i64>(), paths(), paths(), paths());
    parts.prop_map(|(last_zxid, data, creation, children)| Watches {
        last_zxid,
        data,
        creation,
        children,
    })
}

fn request() -> impl Strategy<Value = Request> {
    let path = "\\PC{0,20}";
    prop_oneof![
        (path, any::<bool>()).prop_map(|(path, watch)| Request::Exists { path, watch }),
        (path, any::<bool>()).prop_map(|(path, watch)| Request::GetData { path, watch }),
        (path, any::<bool>(), any::<bool>()).prop_map(|(path, watch, with_stat)| {
            Request::GetChildren { path, watch, with_stat }
        }),
        path.prop_map(|path| Request::Sync { path }),
        path.prop_map(|path| Request::Create { path }),
        watches().prop_map(Request::SetWatches),
        Just(Request::Ping),
        Just(Request::Close),
    ]
}

fn stat() -> impl Strategy<Value = Stat> {
    let parts = (any::<i64>(), any::<i64>(), any::<i32>(), any::<i32>());
    parts.prop_map(|(created, children_changed, data_bytes, children)| Stat {
        created,
        children_changed,
        data_bytes,
        children,
    })
}

/// Generates a request and a matching response.
fn exchange() -> impl Strategy<Value = (Request, Result<Body, ErrorCode>)> {
    let path = || "/mesos".to_owned();
    let children = move |with_stat| Request::GetChildren { path: path(), watch: false, with_stat };
    prop_oneof![
        Just((Request::Ping, Ok(Body::Empty))),
        Just((Request::Write(2), Err(ErrorCode::NoAuth))),
        Just((Request::Sync { path: path() }, Ok(Body::Path(path())))),
        stat().prop_map(move |stat| {
            (Request::Exists { path: path(), watch: true }, Ok(Body::Stat(stat)))
        }),
        (vec(any::<u8>(), 0..9), stat()).prop_map(move |(data, stat)| {
            (Request::GetData { path: path(), watch: true }, Ok(Body::Data(data.into(), stat)))
        }),
        (vec("[a-z]{1,9}", 0..3), proptest::option::of(stat())).prop_map(move |(names, stat)| {
            (children(stat.is_some()), Ok(Body::Children(names, stat)))
        }),
    ]
}

proptest! {
    #[test]
    fn requests_round_trip(xid: i32, request in request()) {
        let call = Call { xid, request };
        prop_assert_eq!(Call::decode(&call.encode()), Ok(call));
    }

    #[test]
    fn responses_round_trip(xid in 0..i32::MAX, zxid: i64, (request, outcome) in exchange()) {
        let reply = Reply { xid, zxid, outcome };
        prop_assert_eq!(Reply::decode(&reply.encode(), &request), Ok(reply));
    }

    #[test]
    fn events_round_trip(path in "\\PC{0,20}", at in 0..3_usize, request in request()) {
        let change = [Change::Created, Change::Deleted, Change::Children][at];
        let outcome = Ok(Body::Event(Event { change, path }));
        let reply = Reply { xid: xid::EVENT, zxid: -1, outcome };
        prop_assert_eq!(Reply::decode(&reply.encode(), &request), Ok(reply));
    }

    #[test]
    fn random_input_never_panics(frame in vec(any::<u8>(), 0..80), kind in 0..120_i32) {
        let _ = Connect::decode(&frame);
        let _ = Call::decode(&frame);
        // Most opcodes are unknown, so use a small one to reach the record decoders.
        let call = [&[0, 0, 0, 1], &kind.to_be_bytes()[..], &frame].concat();
        if let Ok(call) = Call::decode(&call) {
            prop_assert_eq!(call.xid, 1);
        }
    }
}
