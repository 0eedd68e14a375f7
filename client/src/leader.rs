//! Finds the leader and retries. Any request is sent again if it was certainly not executed
//! (connection refused, 307, 503). After a lost response, only a repeatable one is.
//!
//! A client keeps the credential and the masters that it was created with, including the addresses
//! that had been announced by then. Only its CA file is read again when that changes.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use reqwest::StatusCode;
use tls::Tls;

use crate::error::{Cause, ConfigError, Error};
use crate::peer::Peer;
use crate::request::Request;
use crate::response::{Response, redirect_target};
use crate::successor::{Contact, Successors, term_of};
use crate::transport::{Credential, SendError, Transport};

/// The masters keep a key for at least 5 minutes. A later repeat could execute the call again.
const KEY_RETRY_MAX: Duration = Duration::from_secs(270);
/// The redirects in a row that are followed. Unless a write was lost, the deadline does not
/// apply to them.
const REDIRECTS_MAX: usize = 3;
/// The time without a response after which a call asks the other masters who leads. It is below
/// the election timeout of a cluster that is set up for a fast failover.
const SILENCE: Duration = Duration::from_millis(75);
/// After a leadership transfer, the old leader gets this long to end its streams itself.
const GRACE: Duration = Duration::from_millis(50);

/// A client of one cluster. Clones share connections and the leader's address.
#[derive(Debug, Clone)]
pub struct Client {
    transport: Transport,
    /// The addresses to try. The announced ones come last.
    masters: Vec<String>,
    /// The number of addresses that are not merely announced.
    known: usize,
    leader: Arc<Mutex<Option<Contact>>>,
    /// The leader to which the last call was forwarded. It may be unreachable from here.
    forwarded_to: Arc<Mutex<Option<String>>>,
    successors: Arc<Successors>,
    pub(crate) deadline: Duration,
    pub(crate) retry_delay: Duration,
    pub(crate) allows_stale: bool,
}

/// The meaning of one attempt.
enum Attempt {
    Decided(Response),
    NotExecuted(Cause),
    Lost(Cause),
    Invalid(String),
}

/// The progress of one call in finding the leader.
#[derive(Default)]
struct Search {
    /// The highest term so far. Only a later one interrupts an attempt, because a slow leader may
    /// be known under another address than it advertises. It is reset for a master that no other
    /// has named, which may be the silent one again.
    term: Option<u64>,
    /// The master to try next.
    next: Option<Peer>,
    /// The number of masters that were tried without having been named.
    turn: usize,
}

impl Search {
    /// Returns the master that was named, or else the next in turn.
    fn advance(&mut self, masters: &[String]) -> Peer {
        self.next.take().unwrap_or_else(|| {
            let mut all = Peer::all(masters);
            let index = self.turn % all.len();
            (self.term, self.turn) = (None, self.turn + 1);
            all.swap_remove(index)
        })
    }
}

impl Client {
    /// Creates a client. Each master is `host:port`, with or without a scheme. The default scheme
    /// is HTTPS if `tls` is given.
    ///
    /// # Errors
    /// Fails if there is no address, or one is malformed.
    pub fn new(
        masters: impl IntoIterator<Item = impl AsRef<str>>,
        credential: Option<Credential>,
        tls: Option<&Tls>,
    ) -> Result<Self, ConfigError> {
        let masters: Vec<String> =
            masters.into_iter().map(|it| it.as_ref().trim().to_owned()).collect();
        let with_scheme = |scheme: &str| masters.iter().find(|master| master.starts_with(scheme));
        let tls = match (with_scheme("http://"), with_scheme("https://")) {
            (Some(_), Some(_)) => return Err(ConfigError::MixedSchemes),
            (None, Some(it)) if tls.is_none() => return Err(ConfigError::MissingCa(it.clone())),
            (Some(_), None) => None,
            (None, _) => tls,
        };
        Self::with_transport(&masters, Transport::new(credential, tls)?)
    }

    /// Creates a client that uses the connections, scheme and timeout of `transport`.
    ///
    /// # Errors
    /// Fails if there is no address, or one is malformed.
    pub fn with_transport(masters: &[String], transport: Transport) -> Result<Self, ConfigError> {
        if masters.is_empty() {
            return Err(ConfigError::NoMasters);
        }
        Ok(Self {
            transport,
            masters: masters.iter().map(|master| address(master)).collect::<Result<_, _>>()?,
            known: masters.len(),
            leader: Arc::default(),
            forwarded_to: Arc::default(),
            successors: Arc::default(),
            deadline: Duration::from_secs(30),
            retry_delay: Duration::from_millis(20),
            allows_stale: false,
        })
    }

    /// Replaces the time after which a call only follows redirects, which is 30 s. With zero, a
    /// call is not retried.
    #[must_use]
    pub fn with_deadline(self, deadline: Duration) -> Self {
        Self { deadline, ..self }
    }

    /// Replaces the pause between attempts, which is 20 ms.
    #[must_use]
    pub fn with_retry_delay(self, retry_delay: Duration) -> Self {
        Self { retry_delay, ..self }
    }

    /// Returns a client whose reads any master answers from its local state, even without a quorum.
    #[must_use]
    pub fn stale(&self) -> Self {
        let (leader, forwarded_to) = Default::default();
        Self { allows_stale: true, leader, forwarded_to, ..self.clone() }
    }

    /// Returns the transport, for requests to one specific process.
    #[must_use]
    pub fn transport(&self) -> &Transport {
        &self.transport
    }

    /// Returns a transport to the master that serves a stream, even if others share its name.
    #[must_use]
    pub fn transport_of(&self, stream: &reqwest::Response) -> Transport {
        self.transport.pinned(Peer::of(stream).ip)
    }

    /// Returns the configured masters, followed by the discovered ones.
    #[must_use]
    pub fn masters(&self) -> &[String] {
        &self.masters[..self.known]
    }

    /// Returns the master that answered last. After a write or a linearizable read, that is the
    /// leader.
    #[must_use]
    pub fn leader(&self) -> Option<String> {
        let forwarded_to = self.forwarded_to.lock().clone();
        forwarded_to.or_else(|| self.last_address())
    }

    /// Returns the address of the last answer, which may be a load balancer or a follower.
    #[must_use]
    pub fn last_address(&self) -> Option<String> {
        self.leader.lock().as_ref().map(|it| it.peer.address.clone())
    }

    /// Adds a `host:port` to the masters to try.
    pub fn add_master(&mut self, address: &str) {
        if !self.masters().iter().any(|known| known == address) {
            self.masters.retain(|announced| announced != address);
            self.masters.insert(self.known, address.to_owned());
            self.known += 1;
        }
    }

    /// Adds addresses that the masters are about to take. Calls try them last, and
    /// [`Self::masters`] omits them, because nothing has to answer there yet.
    pub fn add_announced(&mut self, addresses: &[String]) {
        for address in addresses {
            if !self.masters.contains(address) {
                self.masters.push(address.clone());
            }
        }
    }

    /// Adds all current members, so that the client outlives the masters that it was given.
    ///
    /// # Errors
    /// Fails if the members cannot be listed.
    pub async fn discover(&mut self) -> Result<(), Error> {
        for address in self.servers().await?.into_iter().filter_map(|member| member.advertise) {
            self.add_master(&address);
        }
        Ok(())
    }

    /// Sends a request to the leader, and returns its response if the status is a success.
    ///
    /// # Errors
    /// The variant says whether the request may have been executed.
    pub async fn send(&self, request: Request) -> Result<Response, Error> {
        self.send_with_progress(request, &|_| {}).await
    }

    /// Like [`Self::send`], and reports the number of bytes received so far to `progress`.
    ///
    /// # Errors
    /// The variant says whether the request may have been executed.
    pub async fn send_with_progress(
        &self,
        request: Request,
        progress: &(dyn Fn(usize) + Sync),
    ) -> Result<Response, Error> {
        // Boxed to keep the futures of all callers small.
        let result = Box::pin(self.retry(&request, progress)).await;
        match result {
            Err(Error::Refused(response))
                if response.status == StatusCode::TOO_MANY_REQUESTS && request.is_key_generated =>
            {
                Box::pin(self.retry(&Request { key: None, ..request }, progress)).await
            }
            result => result,
        }
    }

    async fn retry(
        &self,
        request: &Request,
        progress: &(dyn Fn(usize) + Sync),
    ) -> Result<Response, Error> {
        let begin = Instant::now();
        let unknown = |cause| Error::Unknown { key: request.key.clone(), cause };
        let (mut search, mut redirects) = (self.new_search().await, 0);
        // The last attempt of a write that may have been executed.
        let mut lost: Option<Cause> = None;
        // The last 503 explains an outage better than a failed connection to another master.
        let mut unavailable: Option<Cause> = None;
        let mut deadline = self.deadline;
        loop {
            let peer = search.advance(&self.masters);
            match self.attempt(&peer, request, redirects > 0, &mut search, progress).await {
                Attempt::Decided(mut response) => {
                    self.remember(peer, &response);
                    response.follows_lost_attempt = lost.is_some();
                    return match (response.status.as_u16(), lost) {
                        (200..300, _) => Ok(response),
                        // These depend on the moment, so the lost attempt may have passed.
                        (429 | 507, Some(cause)) => Err(unknown(cause)),
                        (..=499 | 501 | 507, _) => Err(Error::Refused(Box::new(response))),
                        _ if request.is_read => {
                            Err(Error::Unavailable(Cause::Status(Box::new(response))))
                        }
                        _ => Err(unknown(Cause::Status(Box::new(response)))),
                    };
                }
                // Only this master's certificate may be at fault.
                Attempt::Invalid(_) if search.turn < Peer::all(&self.masters).len() => {}
                Attempt::Invalid(reason) => {
                    return Err(lost.map_or(Error::Invalid(reason), unknown));
                }
                Attempt::Lost(cause) => {
                    let elapsed = begin.elapsed();
                    if !request.is_read {
                        // Time spent waiting for agents does not count.
                        let waited = elapsed.min(request.wait.unwrap_or_default());
                        deadline = self.deadline.saturating_add(waited).min(KEY_RETRY_MAX);
                    }
                    let is_wait_over = matches!(cause, Cause::Status(_))
                        && request.wait.is_some_and(|wait| elapsed >= wait);
                    // A read changes nothing. Only an operation that it awaits has an outcome.
                    if request.is_read && !is_wait_over && elapsed >= deadline {
                        return Err(Error::Unavailable(unavailable.unwrap_or(cause)));
                    }
                    if !request.is_repeatable() || is_wait_over || elapsed >= deadline {
                        return Err(unknown(cause));
                    }
                    lost = (!request.is_read).then_some(cause);
                }
                Attempt::NotExecuted(Cause::Status(it))
                    if redirects < REDIRECTS_MAX
                        && (lost.is_none() || begin.elapsed() < deadline)
                        && redirect_target(&it.headers).is_some() =>
                {
                    search.next = redirect_target(&it.headers).map(Peer::any);
                }
                Attempt::NotExecuted(cause) if begin.elapsed() >= deadline => {
                    let better = unavailable.filter(|_| matches!(cause, Cause::Connection(_)));
                    return Err(lost.map_or(Error::Unavailable(better.unwrap_or(cause)), unknown));
                }
                Attempt::NotExecuted(Cause::Status(it)) if it.status.is_server_error() => {
                    unavailable = Some(Cause::Status(it));
                }
                Attempt::NotExecuted(_) => {}
            }
            // During an election, masters may redirect to each other.
            if search.next.is_none() || redirects > 0 {
                tokio::time::sleep(self.retry_delay).await;
            }
            redirects = if search.next.is_some() { redirects + 1 } else { 0 };
        }
    }

    async fn attempt(
        &self,
        peer: &Peer,
        request: &Request,
        is_redirected: bool,
        search: &mut Search,
        progress: &(dyn Fn(usize) + Sync),
    ) -> Attempt {
        let (transport, address) = (self.transport.pinned(peer.ip), peer.address.as_str());
        let total = transport.timeout_of(request);
        // This master may be frozen or cut off while another one leads. A quick, repeatable request
        // finds that out by giving up early, unless the master was named as the leader.
        let has_others = self.has_several() || !is_redirected && self.masters[0] != address;
        let is_quick = request.is_read || request.wait.is_none_or(|wait| wait.is_zero());
        let can_fail_over = has_others && !is_redirected && is_quick && request.is_repeatable();
        let head = if can_fail_over { transport.probe_timeout(request) } else { total };
        let located = |reason: &str| format!("{peer}: {reason}");
        let connection = |reason: &str| Cause::Connection(located(reason));
        // Any other request would use up the deadline there, or end with an unknown outcome. It is
        // sent only once the master has answered a read. So is the first write to a master.
        let is_last = self.leader.lock().as_ref().is_some_and(|it| it.peer == *peer);
        let is_first_write = !request.is_read && !is_last;
        if has_others
            && (!can_fail_over || is_first_write)
            && let Err(SendError::NotConnected(it) | SendError::NoResponse(it)) =
                self.probe(peer, search).await
        {
            return Attempt::NotExecuted(connection(&it));
        }
        let sending = transport.start(address, request, head, Some(total));
        let sent = if request.is_read || request.is_repeatable() && search.term.is_some() {
            self.unless_replaced(peer, search, sending).await
        } else {
            sending.await
        };
        let response = match sent {
            Ok(head) => Response::read(head, self.transport.body_bytes_max, progress).await,
            Err(SendError::NotConnected(it)) => return Attempt::NotExecuted(connection(&it)),
            Err(SendError::NoResponse(it)) => return Attempt::Lost(connection(&it)),
            Err(SendError::Invalid(it)) if self.is_announced(peer) => {
                return Attempt::NotExecuted(connection(&it));
            }
            Err(SendError::Invalid(it)) => return Attempt::Invalid(located(&it)),
        };
        match (response.status.as_u16(), &response.interruption) {
            (307 | 503, _) => Attempt::NotExecuted(Cause::Status(Box::new(response))),
            (502 | 504, _) => Attempt::Lost(Cause::Status(Box::new(response))),
            (200..300, Some(it)) if request.is_repeatable() => Attempt::Lost(connection(it)),
            _ => Attempt::Decided(response),
        }
    }

    /// Another server may still have such an address, so its certificate must not end a call.
    fn is_announced(&self, peer: &Peer) -> bool {
        self.masters[self.known..].contains(&peer.address)
    }

    fn has_several(&self) -> bool {
        self.masters.len() > 1 || !tls::connect::shared(&self.masters[0]).is_empty()
    }

    fn remember(&self, peer: Peer, response: &Response) {
        peer.prefer();
        *self.leader.lock() = Some(Contact { peer, term: term_of(&response.headers) });
        *self.forwarded_to.lock() = response.header("holdfast-leader").map(Into::into);
    }

    /// Starts a search at the master that answered last, and the lookups that it may need.
    async fn new_search(&self) -> Search {
        for master in &self.masters {
            match self.masters.len() {
                _ if master == Transport::IN_PROCESS => {}
                // Only the lookup shows whether there are others. The attempt reports its failure.
                1 => drop(tls::connect::resolve(master).await),
                _ => tls::connect::prefetch(master),
            }
        }
        let last = self.leader.lock().clone();
        last.map(|it| Search { term: it.term, next: Some(it.peer), turn: 0 }).unwrap_or_default()
    }

    /// Checks that a master answers, with whatever status, and learns its term.
    async fn probe(&self, peer: &Peer, search: &mut Search) -> Result<(), SendError> {
        let (transport, request) = (self.transport.pinned(peer.ip), Request::get("/health"));
        let probing = transport.probe(&peer.address, &request);
        let response = self.unless_replaced(peer, search, probing).await?;
        search.term = search.term.max(term_of(&response.headers));
        Ok(())
    }

    /// Waits for a response, unless it is late and another master names a newer leader.
    async fn unless_replaced<T>(
        &self,
        peer: &Peer,
        search: &mut Search,
        sending: impl Future<Output = Result<T, SendError>>,
    ) -> Result<T, SendError> {
        let current = Contact { peer: peer.clone(), term: search.term };
        let replaced = async {
            tokio::time::sleep(SILENCE).await;
            self.successors.wait(&self.transport, &self.masters, &current).await
        };
        tokio::select! {
            biased;
            result = sending => result,
            found = replaced, if !self.deadline.is_zero() => {
                (search.term, search.next) = (found.term, Some(found.peer));
                Err(SendError::NoResponse("no answer, and another master leads".to_owned()))
            }
        }
    }

    /// Completes when the leader that serves a stream from [`Self::open`] has been replaced. A
    /// silent leader does not end its streams, so wait for this while reading, and then open the
    /// stream again. It keeps a request open at each other master that the client knows.
    pub fn replaced(&self, stream: &reqwest::Response) -> impl Future<Output = ()> + Send + use<> {
        let client = self.clone();
        let current = Contact { peer: Peer::of(stream), term: term_of(stream.headers()) };
        async move {
            if current.term.is_none() {
                return std::future::pending().await;
            }
            let found = client.successors.wait(&client.transport, &client.masters, &current).await;
            tokio::time::sleep(GRACE).await;
            *client.leader.lock() = Some(found);
            *client.forwarded_to.lock() = None;
        }
    }

    /// Tries to open a stream at one master.
    async fn open_at(
        &self,
        peer: &Peer,
        request: &Request,
        search: &mut Search,
    ) -> Result<reqwest::Response, SendError> {
        // An abandoned SUBSCRIBE may have added a framework, so a probe finds silent masters.
        if self.has_several() || self.masters[0] != peer.address {
            self.probe(peer, search).await?;
        }
        let transport = self.transport.pinned(peer.ip);
        let opening =
            transport.start(&peer.address, request, transport.probe_timeout(request), None);
        if search.term.is_none() {
            return opening.await;
        }
        self.unless_replaced(peer, search, opening).await
    }

    /// Opens a stream, such as SUBSCRIBE, on the leader. Tries each master once and follows its
    /// redirects. The body has no timeout; see [`Self::replaced`].
    ///
    /// # Errors
    /// Fails if no leader answers, or if it refuses the request.
    pub async fn open(&self, request: &Request) -> Result<reqwest::Response, Error> {
        let (mut cause, last) = (Cause::Connection(String::new()), self.new_search().await.next);
        let mut masters = Peer::all(&self.masters);
        masters.sort_by_key(|master| Some(master) != last.as_ref());
        for master in &masters {
            let mut search = Search { next: Some(master.clone()), ..Search::default() };
            // The redirect's target may have lost leadership and redirect again.
            for _ in 0..=masters.len() {
                let Some(peer) = search.next.take() else { break };
                let has_answer = matches!(&cause, Cause::Status(it) if it.status.is_server_error());
                cause = match Box::pin(self.open_at(&peer, request, &mut search)).await {
                    Ok(stream) if stream.status() == StatusCode::OK => {
                        peer.prefer();
                        return Ok(stream);
                    }
                    Ok(head) => {
                        let response = Box::new(self.transport.read(head).await);
                        if !matches!(response.status.as_u16(), 307 | 503) {
                            return Err(Error::Refused(response));
                        }
                        search.next = redirect_target(&response.headers).map(Peer::any);
                        Cause::Status(response)
                    }
                    Err(SendError::Invalid(it)) if !self.is_announced(&peer) => {
                        return Err(Error::Invalid(format!("{peer}: {it}")));
                    }
                    Err(_) if has_answer => cause,
                    Err(error) => Cause::Connection(format!("{peer}: {error}")),
                };
            }
        }
        Err(Error::Unavailable(cause))
    }
}

/// Returns the `host:port` of a master's address or URL.
fn address(master: &str) -> Result<String, ConfigError> {
    let bare = master.strip_prefix("http://").or_else(|| master.strip_prefix("https://"));
    let bare = bare.unwrap_or(master).trim_end_matches('/');
    let port = bare.rsplit_once(':').and_then(|(_, port)| port.parse::<u16>().ok());
    let is_valid = port.is_some_and(|port| port > 0)
        && !bare.contains(['/', '?', '#'])
        && reqwest::Url::parse(&format!("http://{bare}")).is_ok();
    if is_valid { Ok(bare.to_owned()) } else { Err(ConfigError::Address(bare.to_owned())) }
}
