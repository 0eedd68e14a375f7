//! Tests the cache against a scripted name server, and the attempts in virtual time.

use std::io::ErrorKind;
use std::sync::mpsc;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};

use super::race::STAGGER;
use super::*;

const ALWAYS: Duration = Duration::ZERO;
const NEVER: Duration = Duration::MAX;
const PAUSE: Duration = Duration::from_millis(5);

fn list(text: &str) -> Vec<SocketAddr> {
    text.split(' ').map(|ip| SocketAddr::new(ip.parse().unwrap(), 0)).collect()
}

/// Each lookup blocks until it receives its answer. `None` is a failure.
fn scripted() -> (Arc<Cache>, mpsc::SyncSender<Option<&'static str>>) {
    let (answer, answers) = mpsc::sync_channel(0);
    let answers = Mutex::new(answers);
    let cache = Cache::new(4, move |_| {
        answers.lock().recv().ok().flatten().map(list).ok_or_else(|| io::Error::other("unknown"))
    });
    (cache, answer)
}

#[tokio::test]
async fn a_lookup_outlives_the_timeouts_of_its_callers() {
    let (cache, answer) = scripted();
    for name in ["m", "M"] {
        assert!(timeout(PAUSE, cache.resolve(name, NEVER)).await.is_err());
    }
    answer.send(Some("::1 ::2 ::1 127.0.0.1")).unwrap();
    assert_eq!(cache.resolve("m", NEVER).await.unwrap(), list("::1 127.0.0.1 ::2"));
    assert!(answer.try_send(None).is_err(), "a second lookup is running");
}

#[tokio::test]
async fn addresses_outlast_silence_and_failure_and_follow_a_change() {
    let (cache, answer) = scripted();
    cache.restore("m", list("127.0.0.1"));
    assert_eq!(cache.resolve("m", ALWAYS).await.unwrap(), list("127.0.0.1"));
    answer.send(None).unwrap();
    cache.first_lookup("m").await;
    assert_eq!(cache.resolve("m", ALWAYS).await.unwrap(), list("127.0.0.1"));
    answer.send(Some("127.0.0.2")).unwrap();
    while cache.resolve("m", NEVER).await.unwrap() != list("127.0.0.2") {
        sleep(PAUSE).await;
    }
}

#[tokio::test]
async fn errors_name_the_host() {
    let (cache, _) = scripted();
    assert_eq!(
        cache.resolve("m", NEVER).await.unwrap_err().to_string(),
        "cannot resolve m: unknown"
    );
    assert_eq!(tcp("m").await.unwrap_err().to_string(), "'m': expected host:port");
}

#[test]
fn a_runtime_ends_during_a_lookup() {
    let (cache, answer) = scripted();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    assert!(runtime.block_on(async { timeout(PAUSE, cache.resolve("m", NEVER)).await }).is_err());
    drop(runtime);
    answer.send(None).unwrap();
}

#[test]
fn a_full_cache_keeps_the_names_in_use() {
    let (cache, _) = scripted();
    for name in ["a", "b", "c", "d", "a", "e"] {
        cache.restore(name, list("::1"));
    }
    let kept = ["a", "b", "c", "d", "e"].map(|name| cache.addresses(name).is_ok());
    assert_eq!(kept, [true, false, false, true, true]);
}

#[tokio::test(start_paused = true)]
async fn all_addresses_are_tried_and_the_last_good_one_first() {
    let (cache, _) = scripted();
    cache.restore("m", list("::1 127.0.0.1"));
    let refused = Err(ErrorKind::ConnectionRefused);
    for (v6, v4, expected, staggers) in [
        ("filtered", "up", Ok("v4"), 1),
        ("filtered", "up", Ok("v4"), 0),
        ("filtered", "dead", refused, 1),
        ("distant", "dead", Ok("v6"), 4),
        ("dead", "up", Ok("v4"), 0),
        ("no route", "dead", refused, 0),
        ("no route", "dead", refused, 0),
    ] {
        let open = |address: SocketAddr| async move {
            let (family, state) = if address.is_ipv6() { ("v6", v6) } else { ("v4", v4) };
            match state {
                "filtered" => std::future::pending().await,
                "distant" => sleep(STAGGER * 4).await,
                "dead" => return Err(io::Error::from(ErrorKind::ConnectionRefused)),
                "no route" => return Err(ErrorKind::NetworkUnreachable.into()),
                _ => {}
            }
            Ok(family)
        };
        let begin = Instant::now();
        let result = race::connect(&cache, "m", &cache.addresses("m").unwrap(), open).await;
        assert_eq!(result.map(|it| it.1).map_err(|it| it.kind()), expected, "{v6}, {v4}");
        assert_eq!(begin.elapsed().as_millis() / STAGGER.as_millis(), staggers, "{v6}, {v4}");
    }
}

#[tokio::test]
async fn a_repeated_lookup_that_hangs_gives_the_last_answer() {
    let (answers, received) = mpsc::channel();
    let received = Mutex::new(received);
    let cache = Cache::new(8, move |_| received.lock().recv().map_err(io::Error::other));
    let at = |last| vec![SocketAddr::from(([127, 0, 0, last], 0))];
    for last in [1, 2] {
        answers.send(at(last)).unwrap();
        assert_eq!(cache.resolve_again("a", Duration::from_secs(3600)).await.unwrap(), at(last));
    }
    assert_eq!(cache.resolve_again("a", Duration::ZERO).await.unwrap(), at(2));
    cache.resolve_again("b", Duration::ZERO).await.unwrap_err();
}
