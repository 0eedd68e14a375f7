//! The gRPC clients of `bench reserve`. Each has one message of operations in flight and sends the
//! next when all are answered. Clients share connections.

use std::time::{Duration, Instant};

use prost::Message as _;
use proto::holdfast::operator::answer::Outcome;
use proto::holdfast::operator::call::What;
use proto::holdfast::operator::operator_service_client::OperatorServiceClient;
use proto::holdfast::operator::{Call, ExecuteRequest, ExecuteResponse, Operation, Transaction};
use proto::json;
use proto::mesos::v1::offer;
use tokio::runtime::Builder;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;
use tonic::transport::{Channel, Endpoint};

use super::calls::{CYCLE, Reservation, Verb};
use super::connection::Identity;
use super::driver::{ERROR_DELAY, Meter};
use super::results::{RunResult, Samples};

/// Capacity of a client's send queue.
const QUEUE_CAPACITY: usize = 1;
/// HTTP/2 window size, large enough not to limit throughput.
const WINDOW: u32 = 4 << 20;
/// Timeout of a message.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);

/// The grouping of a message's operations into calls.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Grouping {
    /// Each is a call.
    Calls,
    /// All of them are one call.
    Transaction,
}

/// The workload.
pub(super) struct Load {
    /// The master to call.
    pub(super) address: String,
    /// The caller's credentials.
    pub(super) identity: Identity,
    /// One reservation per client.
    pub(super) reservations: Vec<Reservation>,
    /// Connections that they share.
    pub(super) connections: usize,
    /// Operations in a message.
    pub(super) batch: u16,
    /// The grouping of a message's operations.
    pub(super) grouping: Grouping,
    /// Whether an answer waits for the agent's disk.
    pub(super) is_checkpointed: bool,
}

/// Runs the clients for `time` on a dedicated thread.
pub(super) async fn drive(load: Load, time: Duration, pids: Vec<u32>) -> Result<RunResult, String> {
    let work = move || {
        let runtime = Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(|error| error.to_string())?;
        runtime.block_on(run(load, time, &pids))
    };
    tokio::task::spawn_blocking(work).await.map_err(|error| error.to_string())?
}

async fn run(load: Load, time: Duration, pids: &[u32]) -> Result<RunResult, String> {
    let mut channels = Vec::new();
    for _ in 0..load.connections {
        channels.push(connect(&load.address).await?);
    }
    let mut clients = Vec::new();
    for (number, reservation) in load.reservations.iter().enumerate() {
        let channel = channels[number % channels.len()].clone();
        clients.push(Client::open(channel, reservation, &load).await?);
    }
    let count = clients.len();
    let meter = Meter::start(pids);
    let deadline = Instant::now() + time;
    let mut running: JoinSet<Client> =
        clients.into_iter().map(|client| client.run_until(deadline)).collect();
    let mut ended = Vec::new();
    while let Some(joined) = running.join_next().await {
        ended.push(joined.map_err(|error| error.to_string())?);
    }
    let usage = meter.stop();
    let mut samples = Samples::default();
    for client in ended {
        samples.add(client.finish().await);
    }
    Ok(usage.into_result(count, load.batch.into(), samples))
}

async fn connect(address: &str) -> Result<Channel, String> {
    let endpoint = Endpoint::from_shared(format!("http://{address}"));
    let endpoint = endpoint.map_err(|error| format!("{address}: {error}"))?;
    let endpoint = endpoint
        .initial_stream_window_size(WINDOW)
        .initial_connection_window_size(WINDOW)
        .tcp_nodelay(true);
    endpoint.connect().await.map_err(|error| format!("{address}: {error}"))
}

struct Client {
    requests: mpsc::Sender<ExecuteRequest>,
    answers: Streaming<ExecuteResponse>,
    cycle: [ExecuteRequest; 2],
    position: usize,
    samples: Samples,
    /// Whether the stream has failed.
    is_broken: bool,
}

impl Client {
    async fn open(
        channel: Channel,
        reservation: &Reservation,
        load: &Load,
    ) -> Result<Self, String> {
        let (requests, outbound) = mpsc::channel(QUEUE_CAPACITY);
        let mut request = tonic::Request::new(ReceiverStream::new(outbound));
        if let Some(authorization) = &load.identity.authorization {
            let value =
                authorization.parse().map_err(|_| "the credential is not a valid header")?;
            request.metadata_mut().insert("authorization", value);
        }
        let answers = OperatorServiceClient::new(channel).execute(request).await;
        let answers = answers.map_err(|status| status.to_string())?.into_inner();
        let mut cycle = Vec::new();
        for verb in CYCLE {
            cycle.push(message(reservation, verb, load)?);
        }
        let cycle = cycle.try_into().map_err(|_| "a cycle has two messages")?;
        let samples = Samples::default();
        Ok(Self { requests, answers, cycle, position: 0, samples, is_broken: false })
    }

    async fn run_until(mut self, deadline: Instant) -> Self {
        let mut now = Instant::now();
        while now < deadline && !self.is_broken {
            let result = self.exchange().await;
            let finished_at = Instant::now();
            match result {
                Ok(()) => self.samples.latencies.push(finished_at - now),
                Err(error) => {
                    self.samples.fail(|| error);
                    tokio::time::sleep(ERROR_DELAY).await;
                }
            }
            now = finished_at;
        }
        self
    }

    /// Completes the current cycle, so that nothing stays reserved.
    async fn finish(mut self) -> Samples {
        if self.position != 0
            && !self.is_broken
            && let Err(error) = self.exchange().await
        {
            self.samples.fail(|| error);
        }
        self.samples
    }

    /// Sends one message and waits for all of its answers; fails on any rejection.
    async fn exchange(&mut self) -> Result<(), String> {
        let message = self.cycle[self.position].clone();
        let mut unanswered = message.calls.len();
        let sent = self.requests.send(message).await;
        let mut refused = None;
        while unanswered > 0 && sent.is_ok() {
            let answers = tokio::time::timeout(CALL_TIMEOUT, self.answers.message()).await;
            let answers = match answers {
                Ok(Ok(Some(response))) => response.answers,
                Ok(Ok(None)) => break,
                Ok(Err(status)) => {
                    self.is_broken = true;
                    return Err(status.to_string());
                }
                Err(_) => {
                    self.is_broken = true;
                    return Err("no answer".to_owned());
                }
            };
            unanswered = unanswered.saturating_sub(answers.len());
            for answer in answers {
                match answer.outcome {
                    Some(Outcome::Accepted(_) | Outcome::Transaction(_)) => {}
                    Some(Outcome::Refused(rejection)) => {
                        refused
                            .get_or_insert(format!("{} {}", rejection.status, rejection.message));
                    }
                    Some(Outcome::DryRun(_)) | None => {
                        refused.get_or_insert("unexpected answer type".to_owned());
                    }
                }
            }
        }
        if unanswered > 0 {
            self.is_broken = true;
            return Err("the stream has ended".to_owned());
        }
        match refused {
            Some(refused) => Err(refused),
            None => {
                self.position = (self.position + 1) % self.cycle.len();
                Ok(())
            }
        }
    }
}

fn message(reservation: &Reservation, verb: Verb, load: &Load) -> Result<ExecuteRequest, String> {
    let mut member = reservation.member(verb);
    if let Some(fields) = member.as_object_mut() {
        fields.remove("agent_id");
    }
    let wire: offer::Operation =
        json::decode(member.to_string().as_bytes()).map_err(|error| error.to_string())?;
    let agent_id = reservation.agent_id.clone();
    let operation = Operation { agent_id, operation: wire.encode_to_vec().into() };
    let operations = vec![operation; load.batch.into()];
    let what = match load.grouping {
        Grouping::Calls => operations.into_iter().map(What::Operation).collect(),
        Grouping::Transaction => vec![What::Transaction(Transaction { operations })],
    };
    let wait = CALL_TIMEOUT.as_millis().try_into().ok().filter(|_| load.is_checkpointed);
    let call =
        |(tag, what)| Call { tag, what: Some(what), wait_checkpointed_ms: wait, ..Call::default() };
    Ok(ExecuteRequest { calls: (1..).zip(what).map(call).collect() })
}
