//! One connection to one broker: TLS, version negotiation, pipelining, order, time limits.
//!
//! A broker answers the requests of a connection in their order, so the requests in flight form a
//! queue. A request that times out would block all later ones, so it closes the connection.
//!
//! A *pipe* is an in-process connection, which a node uses in place of a socket. Its responses may
//! arrive in any order.

mod login;

use super::{Address, Error, Security, requests};
use crate::limits;
use bytes::{Buf as _, Bytes, BytesMut};
use futures::future::BoxFuture;
use purlin_base::env::shutdown::{self, Shutdown, Trigger};
use purlin_base::env::spawn;
use purlin_base::ordered::CollectTree as _;
use purlin_base::protocol::header::{decode_response, encode_request};
use purlin_base::protocol::messages::api_versions::{ApiVersionsRequest, ApiVersionsResponse};
use purlin_base::protocol::messages::sasl_authenticate::SaslAuthenticateRequest;
use purlin_base::protocol::messages::sasl_handshake::SaslHandshakeRequest;
use purlin_base::protocol::{ApiKey, ErrorCode, Request, Str};
use purlin_security::login::Credentials;
use purlin_security::tls::{self, ReadHalf, Stream, WriteHalf};
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _, BufReader, BufWriter, ReadBuf};
use tokio::net::TcpStream;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio::time::Instant;

/// Read buffer of one connection of the client.
const CLIENT_READ_BUFFER_BYTES: usize = 64 * 1024;
/// The most bytes that are allocated for a response before its body arrives.
const FRAME_PREALLOCATION_BYTES_MAX: usize = 1024 * 1024;
/// Write buffer of one connection of the client.
const CLIENT_WRITE_BUFFER_BYTES: usize = 64 * 1024;

/// How error messages name the login step, when it times out or the connection ends during it.
pub const LOGIN: &str = "the login";

/// The buffer size for in-process pipes. It is small because a node may have thousands, and
/// buffering them saves no system call.
const PIPE_BUFFER_BYTES: usize = 512;

/// The version of a connection's first request. Version 5 of ApiVersions only adds the identity of
/// the broker that the client expects, and would cost a second round trip with a broker that lacks
/// it.
pub(crate) const FIRST_API_VERSIONS: i16 = 4;

/// Settings of a connection.
#[derive(Debug, Clone)]
pub struct ConnectionOptions {
    /// What the broker shows in its logs and quotas.
    pub client_id: String,
    /// The timeout for the TCP and TLS handshakes, the version exchange and the login together.
    pub connect_timeout_ms: u64,
    /// The timeout for any other request.
    pub request_timeout_ms: u64,
}

/// An open connection; cheap to clone. Ends when the last clone is gone.
#[derive(Debug, Clone)]
pub struct Connection(Arc<Inner>);

/// The state behind all clones of a `Connection`.
#[derive(Debug)]
struct Inner {
    shared: Arc<Shared>,
    /// The queue of frames for the writer task.
    outgoing: mpsc::Sender<OutgoingFrame>,
    /// Dropping this ends the connection's reader task and its writer task.
    stop: Trigger,
    /// The lowest and highest version that the broker serves, by API key.
    versions: OnceLock<BTreeMap<i16, (i16, i16)>>,
    client_id: Str,
    request_timeout: Duration,
}

/// What the tasks and the handles share.
#[derive(Debug)]
struct Shared {
    address: Address,
    in_flight: Mutex<InFlightRequests>,
    /// Limits the requests in flight. Each holds one permit.
    permits: Arc<Semaphore>,
    /// Why the connection ended, once it has.
    close_reason: OnceLock<Error>,
    /// How to log in. It is set once the API versions are known.
    login: OnceLock<login::Config>,
    /// The total time spent reading from the socket, without the time waiting for data.
    taking_in_ns: AtomicU64,
}

#[derive(Debug, Default)]
struct InFlightRequests {
    next_correlation_id: i32,
    /// The requests that await a response, oldest first.
    waiting: VecDeque<InFlightRequest>,
}

#[derive(Debug)]
struct InFlightRequest {
    correlation_id: i32,
    response: oneshot::Sender<Bytes>,
    _permit: OwnedSemaphorePermit,
}

struct OutgoingFrame {
    chunks: Vec<Bytes>,
    /// Notified when the bytes have been written to the socket, for requests that get no response.
    written: Option<WriteNotifier>,
}

/// A sender that is notified once a request is written, with the request's in-flight permit.
type WriteNotifier = (oneshot::Sender<()>, OwnedSemaphorePermit);

/// A request that was queued; wait for it to get the response.
#[derive(Debug)]
#[must_use = "the answer is lost otherwise"]
pub struct Pending<R> {
    queued: UntypedPending,
    request: PhantomData<fn() -> R>,
}

/// A [`Pending`] without its type, so that queueing and waiting are compiled once for all APIs.
#[derive(Debug)]
struct UntypedPending {
    connection: Connection,
    response: oneshot::Receiver<Bytes>,
    api: ApiKey,
    version: i16,
    started: Instant,
    timeout: Duration,
}

impl Connection {
    /// Opens a connection, with TLS and a login as `security` says, and learns which versions the
    /// broker serves.
    ///
    /// # Errors
    /// [`Error::Disconnected`] when nothing listens there, [`Error::Timeout`], [`Error::Protocol`]
    /// when the peer is no Kafka broker, [`Error::Settings`] when TLS fails, and [`Error::Refused`]
    /// when the login does.
    pub fn open<'a>(
        address: &'a Address,
        options: &'a ConnectionOptions,
        security: &'a Security,
    ) -> BoxFuture<'a, Result<Self, Error>> {
        Box::pin(async move {
            let limit = Duration::from_millis(options.connect_timeout_ms);
            let mut what = "the connection";
            let opening = async {
                let stream = connect(address, security).await?;
                let connection = Self::start(stream, address, options);
                connection.negotiate().await?;
                if let Some(credentials) = security.credentials() {
                    what = LOGIN;
                    connection.log_in(credentials).await.map_err(|error| match error {
                        Error::Disconnected { address, cause } => Error::Disconnected {
                            address,
                            cause: format!("{LOGIN} ended: {cause}"),
                        },
                        other => other,
                    })?;
                }
                Ok(connection)
            };
            let opened = tokio::time::timeout(limit, opening).await;
            opened.unwrap_or_else(|_| {
                Err(Error::Timeout {
                    address: address.clone(),
                    what,
                    waited_ms: options.connect_timeout_ms,
                })
            })
        })
    }

    fn start(stream: Stream, address: &Address, options: &ConnectionOptions) -> Self {
        let (read, write) = stream.into_split();
        let (stop, stopped) = shutdown::channel();
        let (outgoing, queue) = mpsc::channel(limits::CLIENT_IN_FLIGHT_MAX);
        let shared = Arc::new(Shared {
            address: address.clone(),
            in_flight: Mutex::default(),
            permits: Arc::new(Semaphore::new(limits::CLIENT_IN_FLIGHT_MAX)),
            close_reason: OnceLock::new(),
            login: OnceLock::new(),
            taking_in_ns: AtomicU64::new(0),
        });
        let (to_login, responses) = mpsc::channel(1);
        let session = login::Session::new(responses);
        let reading = read_responses(shared.clone(), read, to_login, stopped.clone());
        let writing = write_requests(shared.clone(), write, session, queue, stopped);
        // The tasks end by themselves; nobody has to join them.
        drop(spawn::spawn("client-read", reading));
        drop(spawn::spawn("client-write", writing));
        Self(Arc::new(Inner {
            shared,
            outgoing,
            stop,
            versions: OnceLock::new(),
            client_id: Str::from(options.client_id.as_str()),
            request_timeout: Duration::from_millis(options.request_timeout_ms),
        }))
    }

    /// Asks for the served versions: first with version `FIRST_API_VERSIONS` of the request, then
    /// with the one that the broker names, and finally with the oldest (KIP-511).
    async fn negotiate(&self) -> Result<(), Error> {
        let mut version = FIRST_API_VERSIONS;
        loop {
            let request = requests::api_versions();
            let frame = self.begin_in_version(&request, version, None)?.queued.frame().await?;
            let error_code = frame.get(4..6).map(|mut code| code.get_i16());
            let unsupported = error_code == Some(ErrorCode::UnsupportedVersion.to_i16());
            // A broker that does not know the version responds in version 0.
            let response_version = if unsupported { 0 } else { version };
            let response: ApiVersionsResponse =
                parse_response::<ApiVersionsRequest>(self.address(), frame, response_version)?;
            if response.error_code == ErrorCode::None {
                let ranges = response
                    .api_keys
                    .iter()
                    .map(|api| (api.api_key, (api.min_version, api.max_version)))
                    .collect_tree();
                // Setting the versions cannot fail, because a connection negotiates only once.
                let _ = self.0.versions.set(ranges);
                return Ok(());
            }
            if !unsupported || version == 0 {
                return Err(Error::refused("version exchange", response.error_code, None));
            }
            let api_key = ApiKey::ApiVersions.to_i16();
            let named = response.api_keys.iter().find(|api| api.api_key == api_key);
            let offered = named.map_or(0, |api| api.max_version);
            version = if (0..version).contains(&offered) { offered } else { 0 };
        }
    }

    /// Logs in. The writer task does that before its next write, so this queues an empty write.
    async fn log_in(&self, credentials: &Credentials) -> Result<(), Error> {
        let config = login::Config {
            credentials: credentials.clone(),
            version: self.require_version::<SaslAuthenticateRequest>(i16::MAX)?,
            client_id: self.0.client_id.clone(),
        };
        let _ = self.0.shared.login.set(config);
        self.write(Vec::new()).await
    }

    /// The SASL mechanisms that the broker demands on a connection without a login, if any. The
    /// broker may close the connection afterwards.
    pub(crate) async fn required_mechanisms(&self) -> Vec<Str> {
        let response = self.call(&SaslHandshakeRequest::default()).await.ok();
        let response =
            response.filter(|response| response.error_code == ErrorCode::UnsupportedSaslMechanism);
        response.map(|response| response.mechanisms).unwrap_or_default()
    }

    /// The broker's address.
    #[must_use]
    pub fn address(&self) -> &Address {
        &self.0.shared.address
    }

    /// Whether the connection has ended, so that a new one is needed.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.0.shared.close_reason.get().is_some()
    }

    /// The total time that this connection has spent reading from its socket, without waiting.
    pub(crate) fn taking_in_ns(&self) -> u64 {
        self.0.shared.taking_in_ns.load(Ordering::Relaxed)
    }

    /// The newest version of a request, up to `version_max`, that both sides speak, if there is one.
    #[must_use]
    pub fn version_of<R: Request>(&self, version_max: i16) -> Option<i16> {
        let (min, max) = *self.0.versions.get()?.get(&R::KEY.to_i16())?;
        let newest = max.min(*R::VERSIONS.end()).min(version_max);
        (newest >= min.max(*R::VERSIONS.start())).then_some(newest)
    }

    /// Sends a request and waits for its response, after waiting for capacity on the connection.
    ///
    /// # Errors
    /// [`Error::Disconnected`], [`Error::Timeout`], [`Error::Protocol`], [`Error::Unsupported`].
    pub async fn call<R: Request>(&self, request: &R) -> Result<R::Response, Error> {
        self.call_within(request, self.0.request_timeout, i16::MAX).await
    }

    /// As [`Self::call`], with a time limit of its own, for requests that wait on purpose, and in
    /// no newer version than `version_max`.
    ///
    /// # Errors
    /// Those of [`Self::call`].
    pub async fn call_within<R: Request>(
        &self,
        request: &R,
        timeout: Duration,
        version_max: i16,
    ) -> Result<R::Response, Error> {
        let version = self.require_version::<R>(version_max)?;
        let permit = self.0.shared.permits.clone().acquire_owned().await;
        let permit = permit.map_err(|_| self.disconnected())?;
        let mut pending = self.begin_in_version(request, version, Some(permit))?;
        pending.queued.timeout = timeout;
        pending.wait().await
    }

    /// Queues a request without waiting: requests that are begun in an order are sent in it.
    ///
    /// # Errors
    /// [`Error::Disconnected`], also when too many requests are open; [`Error::Unsupported`].
    pub fn begin<R: Request>(
        &self,
        request: &R,
        timeout: Duration,
        version_max: i16,
    ) -> Result<Pending<R>, Error> {
        let version = self.require_version::<R>(version_max)?;
        let mut pending = self.begin_in_version(request, version, None)?;
        pending.queued.timeout = timeout;
        Ok(pending)
    }

    /// Sends a request that gets no response (a produce with `acks=0`): waits until it has been
    /// written to the socket.
    ///
    /// # Errors
    /// [`Error::Disconnected`], [`Error::Unsupported`].
    pub async fn send_only<R: Request>(&self, request: &R, version_max: i16) -> Result<(), Error> {
        let version = self.require_version::<R>(version_max)?;
        let correlation_id = self.lock_in_flight().next_id();
        let chunks = self.encode(request, version, correlation_id);
        self.write(chunks).await
    }

    /// Queues these bytes, and waits until they have been written to the socket.
    async fn write(&self, chunks: Vec<Bytes>) -> Result<(), Error> {
        let permit = self.0.shared.permits.clone().acquire_owned().await;
        let permit = permit.map_err(|_| self.disconnected())?;
        let (sender, written) = oneshot::channel();
        let outgoing = OutgoingFrame { chunks, written: Some((sender, permit)) };
        self.0.outgoing.send(outgoing).await.map_err(|_| self.disconnected())?;
        written.await.map_err(|_| self.disconnected())
    }

    /// Like `version_of`, but fails if the two sides share no version.
    fn require_version<R: Request>(&self, version_max: i16) -> Result<i16, Error> {
        self.version_of::<R>(version_max).ok_or_else(|| Error::Unsupported {
            address: self.address().clone(),
            what: R::KEY.name(),
        })
    }

    /// Queues a request in exactly this version. Without a `permit`, it fails if none is free.
    fn begin_in_version<R: Request>(
        &self,
        request: &R,
        version: i16,
        permit: Option<OwnedSemaphorePermit>,
    ) -> Result<Pending<R>, Error> {
        let encode = |correlation_id| self.encode(request, version, correlation_id);
        Ok(Pending { queued: self.queue(R::KEY, version, permit, &encode)?, request: PhantomData })
    }

    fn queue(
        &self,
        api: ApiKey,
        version: i16,
        permit: Option<OwnedSemaphorePermit>,
        encode: &dyn Fn(i32) -> Vec<Bytes>,
    ) -> Result<UntypedPending, Error> {
        let permit = match permit {
            Some(permit) => permit,
            None => self.0.shared.permits.clone().try_acquire_owned().map_err(|_| {
                let mut error = self.disconnected();
                if let Error::Disconnected { cause, .. } = &mut error
                    && !self.is_closed()
                {
                    "too many requests are open".clone_into(cause);
                }
                error
            })?,
        };
        let (sender, response) = oneshot::channel();
        {
            let mut in_flight = self.lock_in_flight();
            if self.is_closed() {
                return Err(self.disconnected());
            }
            let correlation_id = in_flight.next_id();
            let chunks = encode(correlation_id);
            // The queue cannot be full: it has as many slots as there are permits.
            self.0
                .outgoing
                .try_send(OutgoingFrame { chunks, written: None })
                .map_err(|_| self.disconnected())?;
            in_flight.waiting.push_back(InFlightRequest {
                correlation_id,
                response: sender,
                _permit: permit,
            });
        }
        Ok(UntypedPending {
            connection: self.clone(),
            response,
            api,
            version,
            started: Instant::now(),
            timeout: self.0.request_timeout,
        })
    }

    fn encode<R: Request>(&self, request: &R, version: i16, correlation_id: i32) -> Vec<Bytes> {
        encode_request(request, version, correlation_id, Some(&self.0.client_id))
    }

    fn lock_in_flight(&self) -> std::sync::MutexGuard<'_, InFlightRequests> {
        self.0.shared.in_flight.lock().expect("invariant: nothing panics under this lock")
    }

    fn disconnected(&self) -> Error {
        self.0.shared.disconnected()
    }

    /// Closes the connection and fails all its pending requests. Returns the error that they get.
    pub(crate) fn give_up(&self, cause: &str) -> Error {
        self.close(cause);
        self.disconnected()
    }

    fn close(&self, cause: &str) {
        self.0.shared.end(cause);
        self.0.stop.begin();
    }
}

impl<R: Request> Pending<R> {
    /// Waits for the response.
    ///
    /// # Errors
    /// [`Error::Disconnected`], [`Error::Timeout`] (which also closes the connection: all later
    /// responses stand behind this one), [`Error::Protocol`].
    pub async fn wait(self) -> Result<R::Response, Error> {
        let version = self.queued.version;
        let address = self.queued.connection.address().clone();
        let frame = self.queued.frame().await?;
        parse_response::<R>(&address, frame, version)
    }
}

impl UntypedPending {
    async fn frame(self) -> Result<Bytes, Error> {
        match tokio::time::timeout_at(self.started + self.timeout, self.response).await {
            Ok(Ok(frame)) => Ok(frame),
            Ok(Err(_)) => Err(self.connection.disconnected()),
            Err(_) => {
                let what = self.api.name();
                self.connection.close(&format!("{what} timed out"));
                Err(Error::Timeout {
                    address: self.connection.address().clone(),
                    what,
                    waited_ms: self.timeout.as_millis() as u64,
                })
            }
        }
    }
}

fn parse_response<R: Request>(
    address: &Address,
    frame: Bytes,
    version: i16,
) -> Result<R::Response, Error> {
    decode_response::<R>(frame, version)
        .map(|(_, response)| response)
        .map_err(|error| Error::Protocol { address: address.clone(), cause: error.to_string() })
}

impl InFlightRequests {
    fn next_id(&mut self) -> i32 {
        let id = self.next_correlation_id;
        self.next_correlation_id = if id == i32::MAX { 0 } else { id + 1 };
        id
    }
}

impl Shared {
    fn disconnected(&self) -> Error {
        self.close_reason.get().cloned().unwrap_or_else(|| self.disconnect_error("closed"))
    }

    fn disconnect_error(&self, cause: &str) -> Error {
        Error::Disconnected { address: self.address.clone(), cause: cause.to_owned() }
    }

    /// Ends the connection with a disconnect error that has this cause.
    fn end(&self, cause: &str) {
        self.fail(self.disconnect_error(cause));
    }

    /// Marks the connection as ended, and fails all open requests. Only the first error is kept.
    fn fail(&self, error: Error) {
        let _ = self.close_reason.set(error);
        self.permits.close();
        let waiting = {
            let mut in_flight =
                self.in_flight.lock().expect("invariant: nothing panics under this lock");
            std::mem::take(&mut in_flight.waiting)
        };
        drop(waiting);
    }
}

async fn connect(address: &Address, security: &Security) -> Result<Stream, Error> {
    let disconnected =
        |error| Error::Disconnected { address: address.clone(), cause: describe_io_error(&error) };
    if let Some(dialer) = security.dialer() {
        return dialer.dial(address).await.map(Stream::Pipe).map_err(disconnected);
    }
    let socket =
        TcpStream::connect((address.host.as_str(), address.port)).await.map_err(disconnected)?;
    socket.set_nodelay(true).map_err(disconnected)?;
    let Some(config) = security.tls() else { return Ok(Stream::Plain(socket)) };
    let stream = Box::pin(Stream::connect(socket, config.clone(), &address.host)).await;
    stream.map_err(|failure| tls_error(address, &failure))
}

fn tls_error(address: &Address, failure: &tls::Failure) -> Error {
    if failure.reason == tls::Failure::CLOSED {
        let cause = format!("{failure}; is this a TLS port?");
        return Error::Disconnected { address: address.clone(), cause };
    }
    Error::Settings(format!("TLS with {address} failed: {failure}"))
}

/// Describes an I/O error, in plain words for the common ones.
fn describe_io_error(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::ConnectionRefused => "connection refused".to_owned(),
        io::ErrorKind::ConnectionReset => "connection reset by the peer".to_owned(),
        io::ErrorKind::UnexpectedEof => "the broker closed the connection".to_owned(),
        _ => error.to_string(),
    }
}

async fn read_responses(
    shared: Arc<Shared>,
    read: ReadHalf,
    to_login: mpsc::Sender<login::Response>,
    mut stopped: Shutdown,
) {
    let is_pipe = matches!(read, ReadHalf::Pipe(_));
    let capacity = if is_pipe { PIPE_BUFFER_BYTES } else { CLIENT_READ_BUFFER_BYTES };
    let read = TimedReader { socket: read, shared: shared.clone() };
    let mut read = BufReader::with_capacity(capacity, read);
    let mut is_first = true;
    let cause = loop {
        let frame = tokio::select! {
            frame = read_frame(&mut read) => frame,
            () = stopped.wait() => break "closed".to_owned(),
        };
        match frame {
            Ok(frame) if frame.starts_with(&login::CORRELATION_ID.to_be_bytes()) => {
                // Reading pauses until the writer task has handled this login response. A broker
                // closes the connection after it refuses a login, and callers should get the
                // refusal as their error, not the disconnect.
                let (handled, done) = oneshot::channel();
                if to_login.try_send((frame, handled)).is_err() {
                    break "a login response that nobody asked for".to_owned();
                }
                tokio::select! {
                    _ = done => {}
                    () = stopped.wait() => break "closed".to_owned(),
                }
            }
            Ok(frame) => {
                if let Err(cause) = deliver_response(&shared, frame, is_pipe) {
                    break cause;
                }
            }
            Err(error) if error.kind() == io::ErrorKind::Unsupported => {
                let address = &shared.address;
                return shared.fail(Error::Settings(format!(
                    "{address} is a TLS port; set security.protocol to SSL or SASL_SSL"
                )));
            }
            // A TLS error before the first response is reported as a failed handshake. A later one
            // counts as a broken connection, so that callers reconnect.
            Err(error) => match tls::Failure::of(&error).filter(|_| is_first) {
                Some(failure) => return shared.fail(tls_error(&shared.address, &failure)),
                None => break describe_io_error(&error),
            },
        }
        is_first = false;
    };
    shared.end(&cause);
}

/// A socket that measures the time spent in reads that complete.
struct TimedReader {
    socket: ReadHalf,
    shared: Arc<Shared>,
}

impl AsyncRead for TimedReader {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let started = Instant::now();
        let polled = Pin::new(&mut self.socket).poll_read(context, buffer);
        if polled.is_ready() {
            let took_ns = u64::try_from(started.elapsed().as_nanos()).unwrap_or(u64::MAX);
            self.shared.taking_in_ns.fetch_add(took_ns, Ordering::Relaxed);
        }
        polled
    }
}

async fn read_frame(read: &mut BufReader<TimedReader>) -> io::Result<Bytes> {
    let length = read.read_i32().await?;
    // The bytes start a TLS alert, so the peer is a TLS port.
    if length >> 16 == 0x1503 {
        return Err(io::ErrorKind::Unsupported.into());
    }
    let length = usize::try_from(length)
        .ok()
        .filter(|length| (4..=limits::CLIENT_RESPONSE_BYTES_MAX).contains(length))
        .ok_or_else(|| {
            let what = format!("a frame of {length} bytes; is this a Kafka port?");
            io::Error::new(io::ErrorKind::InvalidData, what)
        })?;
    // The buffer grows as bytes arrive, so that a false length allocates little.
    let mut frame = BytesMut::with_capacity(length.min(FRAME_PREALLOCATION_BYTES_MAX));
    while frame.len() < length {
        if frame.capacity() == frame.len() {
            frame.reserve(frame.len().max(4096).min(length - frame.len()));
        }
        let mut rest = (&mut *read).take((length - frame.len()) as u64);
        if rest.read_buf(&mut frame).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    Ok(frame.freeze())
}

/// Gives a frame to its request, which must be the oldest unless the connection is a pipe.
fn deliver_response(shared: &Shared, frame: Bytes, is_pipe: bool) -> Result<(), String> {
    let correlation_id = (&frame[..4]).get_i32();
    let waiting = {
        let mut in_flight =
            shared.in_flight.lock().expect("invariant: nothing panics under this lock");
        let index =
            in_flight.waiting.iter().position(|request| request.correlation_id == correlation_id);
        index
            .filter(|index| *index == 0 || is_pipe)
            .and_then(|index| in_flight.waiting.remove(index))
    };
    let unexpected = || format!("a response with unexpected correlation id {correlation_id}");
    // The send fails only if the caller has stopped waiting.
    let _ = waiting.ok_or_else(unexpected)?.response.send(frame);
    Ok(())
}

async fn write_requests(
    shared: Arc<Shared>,
    write: WriteHalf,
    mut session: login::Session,
    mut queue: mpsc::Receiver<OutgoingFrame>,
    mut stopped: Shutdown,
) {
    let is_pipe = matches!(write, WriteHalf::Pipe(_));
    let capacity = if is_pipe { PIPE_BUFFER_BYTES } else { CLIENT_WRITE_BUFFER_BYTES };
    let mut write = BufWriter::with_capacity(capacity, write);
    // The list cannot outgrow `CLIENT_IN_FLIGHT_MAX`, because each entry holds an in-flight permit.
    let mut unflushed: Vec<WriteNotifier> = Vec::new();
    loop {
        let outgoing = tokio::select! {
            outgoing = queue.recv() => outgoing,
            () = stopped.wait() => return,
        };
        let Some(outgoing) = outgoing else { return };
        let is_last = queue.is_empty();
        let writing = async {
            let broken = |error| shared.disconnect_error(&describe_io_error(&error));
            session.renew(&shared, &mut write).await?;
            for chunk in &outgoing.chunks {
                write.write_all(chunk).await.map_err(broken)?;
            }
            if is_last { write.flush().await.map_err(broken) } else { Ok(()) }
        };
        let written = tokio::select! {
            written = writing => written,
            () = stopped.wait() => return,
        };
        unflushed.extend(outgoing.written);
        if let Err(error) = written {
            return shared.fail(error);
        }
        if is_last {
            for (written, _permit) in unflushed.drain(..) {
                // The send fails only if the caller has stopped waiting.
                let _ = written.send(());
            }
        }
    }
}
