//! The gRPC clients of `bench reserve`. Each has one message of operations in flight and sends the
//! next when all are answered. Clients share connections.

use prost::Message as _;
use proto::holdfast::operator::answer::Outcome;
use proto::holdfast::operator::call::What;
use proto::holdfast::operator::operator_service_client::OperatorServiceClient;
use proto::holdfast::operator::{Call, ExecuteRequest, ExecuteResponse, Operation, Transaction};
use proto::json;
use proto::mesos::v1::offer;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;
use tonic::transport::{Channel, Endpoint};

use super::calls::{CYCLE, Reservation, Verb};
use super::connection::Identity;
use super::driver::{CALL_TIMEOUT, Caller};

/// Capacity of a client's send queue.
const QUEUE_CAPACITY: usize = 1;
/// HTTP/2 window size, large enough not to limit throughput.
const WINDOW: u32 = 4 << 20;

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

/// Opens the connections and a stream for each client.
pub(super) async fn connect_all(load: Load) -> Result<Vec<Client>, String> {
    let mut channels = Vec::new();
    for _ in 0..load.connections {
        channels.push(connect(&load.address).await?);
    }
    let mut clients = Vec::new();
    for (number, reservation) in load.reservations.iter().enumerate() {
        let channel = channels[number % channels.len()].clone();
        clients.push(Client::open(channel, reservation, &load).await?);
    }
    Ok(clients)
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

pub(super) struct Client {
    requests: mpsc::Sender<ExecuteRequest>,
    answers: Streaming<ExecuteResponse>,
    cycle: Vec<ExecuteRequest>,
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
        Ok(Self { requests, answers, cycle, is_broken: false })
    }
}

impl Caller for Client {
    fn cycle_len(&self) -> usize {
        self.cycle.len()
    }

    fn is_broken(&self) -> bool {
        self.is_broken
    }

    /// Sends one message and waits for all of its answers; fails on any rejection.
    async fn call(&mut self, position: usize) -> Result<(), String> {
        let message = self.cycle[position].clone();
        let mut unanswered = message.calls.len();
        // Any return before the last answer leaves the stream unusable.
        self.is_broken = true;
        self.requests.send(message).await.map_err(|_| "the stream has ended")?;
        let mut refused = None;
        while unanswered > 0 {
            let response = tokio::time::timeout(CALL_TIMEOUT, self.answers.message()).await;
            let response = response.map_err(|_| "no answer")?.map_err(|it| it.to_string())?;
            let answers = response.ok_or("the stream has ended")?.answers;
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
        self.is_broken = false;
        refused.map_or(Ok(()), Err)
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
