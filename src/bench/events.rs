//! `holdfast bench events`: measures event delivery latency and loss with many subscribers.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior};

use super::agents::load::flatten_join;
use super::calls::{CYCLE, Reservation};
use super::connection::Connection;
use super::cpu_time;
use super::results::{milliseconds, quantile};
use super::target::{ClusterApi, Target};
use crate::cli::Listing;
use crate::exit::Failure;
use crate::flags::Process;

/// Events per operation: accepted, resources changed, and finished.
const EVENTS_PER_OPERATION: u32 = 3;
/// How long to wait for the last events.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(30);
/// One in this many subscribers samples latencies; the others only count events.
const SAMPLE_EVERY: usize = 16;
/// Calls per second on each connection; low enough that slow responses do not reduce the rate.
const CALLS_PER_CONNECTION: u32 = 10;
/// Read buffer size of a subscriber.
const READ_BYTES: usize = 96 << 10;
/// The JSON that precedes an event's timestamp.
const TIME_PREFIX: &[u8] = b"\"time\":{\"nanoseconds\":";

const BENCH: Process = Process {
    name: "bench events",
    about: "Reserves and unreserves at a steady rate, and measures event delivery latency; leaves \
         the state unchanged",
    example: "--subscribers 100",
};

/// Builds the command's definition.
pub(super) fn command() -> clap::Command {
    BENCH.command::<Flags>()
}

/// Flags of `holdfast bench events`.
#[derive(Debug, clap::Args)]
struct Flags {
    #[command(flatten)]
    target: Target,
    /// Number of subscribers, each on its own connection
    #[arg(long, value_name = "N", default_value = "1000")]
    subscribers: usize,
    /// Events per second
    #[arg(long, value_name = "N", default_value = "1000")]
    rate: u32,
    /// Operations per call, three events each; more than one makes each call a transaction, which
    /// generates events with less CPU
    #[arg(long, value_name = "N", default_value = "1")]
    batch: u16,
    /// Duration in seconds
    #[arg(long, value_name = "S", default_value = "10")]
    seconds: u32,
}

impl Flags {
    fn events_per_call(&self) -> u32 {
        EVENTS_PER_OPERATION * u32::from(self.batch)
    }
}

/// Runs the bench.
pub(super) async fn run(argv: &[String]) -> Result<(), Failure> {
    let (flags, _) = BENCH.parse::<Flags>(argv)?;
    let has_zero = flags.subscribers == 0 || flags.batch == 0 || flags.seconds == 0;
    if has_zero || flags.rate < flags.events_per_call() {
        let text = "bench events: --subscribers, --batch and --seconds must be at least 1, and \
             --rate at least three times --batch";
        return Err(Failure::Usage(text.to_owned()));
    }
    let refused = |error: String| Failure::Refused(format!("bench events: {error}"));
    let delivery = measure(&flags).await.map_err(refused)?;
    delivery.listing(flags.subscribers).print(flags.target.output)
}

/// One subscriber's counters.
#[derive(Default)]
struct Subscriber {
    events: AtomicU64,
    /// Event latencies; empty unless this subscriber samples them.
    delays: Mutex<Vec<Duration>>,
}

/// The result of the benchmark.
struct Delivery {
    events: u64,
    /// The achieved events per second.
    rate: f64,
    lost: u64,
    /// Sorted.
    delays: Vec<Duration>,
    /// Masters' CPU time per delivered event, in microseconds.
    cpu_us: Option<f64>,
}

impl Delivery {
    fn listing(&self, subscribers: usize) -> Listing {
        let at = |permille| quantile(&self.delays, permille).map_or(0.0, milliseconds);
        let [p50, p99, worst] = [500, 990, 1000].map(at);
        let row = vec![
            subscribers.to_string(),
            self.events.to_string(),
            format!("{:.0}", self.rate),
            format!("{p50:.1}"),
            format!("{p99:.1}"),
            format!("{worst:.1}"),
            self.lost.to_string(),
            self.cpu_us.map(|cost| format!("{cost:.2}")).unwrap_or_default(),
        ];
        Listing {
            headers: vec![
                "SUBSCRIBERS",
                "EVENTS",
                "EVENTS/S",
                "P50 MS",
                "P99 MS",
                "WORST MS",
                "LOST",
                "SERVER US/EVENT",
            ],
            default_columns: 8,
            rows: vec![row],
            json: json!({"subscribers": subscribers, "events": self.events,
                "events_per_second": self.rate, "p50_ms": p50, "p99_ms": p99, "worst_ms": worst,
                "lost": self.lost, "server_us_per_event": self.cpu_us}),
        }
    }
}

async fn measure(flags: &Flags) -> Result<Delivery, String> {
    let api = flags.target.api()?;
    let (agents, leader) = api.agents(1).await?;
    let mut subscribers = Vec::new();
    // Dropping the set stops the subscribers.
    let mut listeners = JoinSet::new();
    for number in 0..flags.subscribers {
        let stream = subscribe(&api, &leader).await.map_err(|error| error.to_string())?;
        let subscriber = Arc::<Subscriber>::default();
        listeners.spawn(listen(stream, Arc::clone(&subscriber), number % SAMPLE_EVERY == 0));
        subscribers.push(subscriber);
    }
    let (before, begin) = (cpu_time::total(&api.pids), Instant::now());
    let events = load(flags, &api, &leader, &agents[0]).await?;
    // Count the last call's full interval, even if it returned early.
    let planned = f64::from(events) / f64::from(flags.rate);
    let rate = f64::from(events) / begin.elapsed().as_secs_f64().max(planned);
    let expected = u64::from(events);
    if listeners.try_join_next().is_some() {
        let reason = "the leader changed, it lagged too far, or the subscriber limit was hit";
        return Err(format!("a stream has ended: {reason}"));
    }
    let missing = |subscriber: &Arc<Subscriber>| {
        expected.saturating_sub(subscriber.events.load(Ordering::Relaxed))
    };
    let deadline = Instant::now() + DRAIN_TIMEOUT;
    while subscribers.iter().any(|subscriber| missing(subscriber) > 0) && Instant::now() < deadline
    {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    let cpu = cpu_time::total(&api.pids).zip(before).map(|(now, then)| now - then);
    let delays = |subscriber: &Arc<Subscriber>| {
        std::mem::take(&mut *subscriber.delays.lock().unwrap_or_else(PoisonError::into_inner))
    };
    let mut delays: Vec<Duration> = subscribers.iter().flat_map(delays).collect();
    delays.sort_unstable();
    let delivered: u64 =
        subscribers.iter().map(|subscriber| subscriber.events.load(Ordering::Relaxed)).sum();
    let delivered = u32::try_from(delivered).unwrap_or(u32::MAX).max(1);
    Ok(Delivery {
        events: expected,
        rate,
        lost: subscribers.iter().map(missing).sum(),
        delays,
        cpu_us: cpu.map(|cpu| cpu.as_secs_f64() * 1e6 / f64::from(delivered)),
    })
}

/// Subscribes to new events on a plain socket. hyper's client passes each chunk through a channel,
/// which would make the benchmark measure its own subscribers.
async fn subscribe(api: &ClusterApi, leader: &str) -> std::io::Result<TcpStream> {
    let body = r#"{"type":"SUBSCRIBE"}"#;
    let authorization = api.identity.authorization.as_ref();
    let request = format!(
        "POST /api/v1?holdfast_events=true&after=now HTTP/1.1\r\nHost: {leader}\r\n{}\
         Content-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}",
        authorization.map(|value| format!("Authorization: {value}\r\n")).unwrap_or_default(),
        body.len()
    );
    let mut stream = TcpStream::connect(leader).await?;
    stream.write_all(request.as_bytes()).await?;
    // The stream is live once the response head has arrived.
    let mut head = Vec::new();
    while !head.windows(4).any(|window| window == b"\r\n\r\n") {
        head.push(stream.read_u8().await?);
    }
    if head.starts_with(b"HTTP/1.1 200") {
        Ok(stream)
    } else {
        let head = String::from_utf8_lossy(&head);
        let status = head.lines().next().unwrap_or_default();
        Err(std::io::Error::other(format!("SUBSCRIBE failed with {status}")))
    }
}

/// Counts events until the stream ends. Each record is one HTTP chunk, so counting needs no JSON
/// parsing.
async fn listen(mut stream: TcpStream, subscriber: Arc<Subscriber>, is_sampling: bool) {
    let mut partial = Vec::new();
    while stream.readable().await.is_ok() {
        // Allocate per read: the allocator returns memory that is still in the CPU cache.
        let mut bytes = Vec::with_capacity(partial.len() + READ_BYTES);
        bytes.append(&mut partial);
        let Ok(1..) = stream.read_buf(&mut bytes).await else { return };
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let (mut unread, mut events, mut delays) = (bytes.as_slice(), 0, Vec::new());
        while let Some((record, rest)) = next_chunk(unread) {
            if record.is_empty() {
                return;
            }
            // Heartbeats and SUBSCRIBED end with a string, not `}}`, and are not counted.
            events += u64::from(record.ends_with(b"}}"));
            if is_sampling {
                delays.extend(time_of(record).map(|time| now.saturating_sub(time)));
            }
            unread = rest;
        }
        partial.extend_from_slice(unread);
        subscriber.delays.lock().unwrap_or_else(PoisonError::into_inner).extend(delays);
        subscriber.events.fetch_add(events, Ordering::Relaxed);
    }
}

/// Splits off the first chunk, if it is complete.
fn next_chunk(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (mut length, mut rest) = (0_usize, bytes);
    while let Some(digit) = char::from(*rest.first()?).to_digit(16) {
        length = length.checked_mul(16)? + usize::try_from(digit).ok()?;
        rest = &rest[1..];
    }
    let (chunk, rest) = rest.strip_prefix(b"\r\n")?.split_at_checked(length)?;
    Some((chunk, rest.strip_prefix(b"\r\n")?))
}

/// Parses an event's timestamp, which is its last field.
fn time_of(record: &[u8]) -> Option<Duration> {
    let (before, last) = record.split_at(record.iter().rposition(|byte| *byte == b':')? + 1);
    let digits =
        last.split(|byte| *byte == b'}').next().filter(|_| before.ends_with(TIME_PREFIX))?;
    std::str::from_utf8(digits).ok()?.parse().ok().map(Duration::from_nanos)
}

/// Sends calls at a steady rate and returns the number of events that they cause.
async fn load(
    flags: &Flags,
    api: &ClusterApi,
    leader: &str,
    agent_id: &str,
) -> Result<u32, String> {
    let (label, principal) = (None, api.principal.clone());
    let reservation = Reservation { agent_id: agent_id.to_owned(), label, principal };
    let calls = CYCLE.map(|verb| {
        let (path, body) = reservation.request(verb, flags.batch);
        api.identity.post(leader, path, None, &body.to_string())
    });
    let events = flags.events_per_call();
    let connections = (flags.rate / events).div_ceil(CALLS_PER_CONNECTION);
    let calls_total = flags.rate.saturating_mul(flags.seconds) / events;
    let calls_each = calls_total.div_ceil(connections).next_multiple_of(2);
    let (begin, gap) = (Instant::now(), Duration::from_secs(1) * events / flags.rate);
    let mut callers = JoinSet::new();
    for number in 0..connections {
        let mut connection = Connection::open(leader).await.map_err(|error| error.to_string())?;
        let mut ticks = tokio::time::interval_at(begin + gap * number, gap * connections);
        // Catch up on missed ticks, to keep the average rate.
        ticks.set_missed_tick_behavior(MissedTickBehavior::Burst);
        let calls = calls.clone();
        callers.spawn(async move {
            for (_, call) in (0..calls_each).zip(calls.iter().cycle()) {
                ticks.tick().await;
                let response =
                    connection.exchange(call).await.map_err(|error| error.to_string())?;
                if response.status != 202 {
                    return Err(response.text());
                }
            }
            Ok(())
        });
    }
    while let Some(ended) = callers.join_next().await {
        flatten_join(Some(ended))?;
    }
    Ok(calls_each * connections * events)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chunks_and_their_times() {
        let record = "{\"a\":1,\"time\":{\"nanoseconds\":1500000000}}";
        let stream = format!("{:x}\r\n{record}\r\n2\r\n{{}}", record.len());
        let (chunk, rest) = next_chunk(stream.as_bytes()).unwrap();
        assert_eq!(chunk, record.as_bytes());
        assert_eq!(time_of(chunk), Some(Duration::from_millis(1500)));
        assert_eq!(next_chunk(rest), None, "its end is not there yet");
        assert_eq!(next_chunk(b"0\r\n\r\n"), Some((&[][..], &[][..])), "the last one");
        assert_eq!(time_of(b"{}"), None);
    }
}
