//! Logging in on a connection, and again before the session expires (KIP-368).
//!
//! The writer task does both, so that no other request comes between the messages of a login.

use super::{Error, Shared, describe_io_error, parse_response};
use bytes::Bytes;
use purlin_base::limits::LOGIN_REQUESTS_MAX;
use purlin_base::protocol::header::encode_request;
use purlin_base::protocol::messages::sasl_authenticate::SaslAuthenticateRequest;
use purlin_base::protocol::messages::sasl_handshake::SaslHandshakeRequest;
use purlin_base::protocol::{ErrorCode, Request, Str};
use purlin_security::login::Credentials;
use purlin_security::tls::WriteHalf;
use std::time::Duration;
use tokio::io::{AsyncWriteExt as _, BufWriter};
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

/// The correlation id of all login requests. The ids of other requests count up from 0.
pub(super) const CORRELATION_ID: i32 = -2;

/// A login response, and a guard that pauses the reader task until it is dropped.
pub(super) type Response = (Bytes, oneshot::Sender<()>);

/// How a connection logs in.
#[derive(Debug)]
pub(super) struct Config {
    pub(super) credentials: Credentials,
    /// The negotiated version of SaslAuthenticate.
    pub(super) version: i16,
    pub(super) client_id: Str,
}

/// The login state of the writer task.
pub(super) struct Session {
    /// The login responses, which the reader task forwards.
    responses: mpsc::Receiver<Response>,
    /// Keeps the reader task paused while a login response is handled, so that a refusal is
    /// recorded before the disconnect that follows it.
    reader_guard: Option<oneshot::Sender<()>>,
    /// When the next login is due, or `None` if the session never expires.
    next_login_at: Option<Instant>,
}

impl Session {
    pub(super) fn new(responses: mpsc::Receiver<Response>) -> Self {
        Self { responses, reader_guard: None, next_login_at: Some(Instant::now()) }
    }

    /// Logs in if that is due. The login has no timeout of its own, because the requests that wait
    /// behind it close the connection when they time out.
    pub(super) async fn renew(
        &mut self,
        shared: &Shared,
        socket: &mut BufWriter<WriteHalf>,
    ) -> Result<(), Error> {
        let Some(config) = shared.login.get() else { return Ok(()) };
        let started = Instant::now();
        if self.next_login_at.is_some_and(|next_login_at| next_login_at <= started) {
            let lifetime_ms = Box::pin(self.log_in(config, shared, socket)).await?;
            self.reader_guard = None;
            let lifetime = u64::try_from(lifetime_ms).ok().filter(|ms| *ms > 0);
            self.next_login_at =
                lifetime.and_then(|ms| started.checked_add(Duration::from_millis(ms / 3 * 2)));
        }
        Ok(())
    }

    /// Runs the SASL exchange, and returns the session's lifetime in milliseconds.
    async fn log_in(
        &mut self,
        config: &Config,
        shared: &Shared,
        socket: &mut BufWriter<WriteHalf>,
    ) -> Result<i64, Error> {
        let mechanism = config.credentials.mechanism().name();
        let what = format!("{mechanism} login at {}", shared.address);
        let refused = |code, message: &str| Error::refused(&what, code, Some(message));
        let failed = |message: &str| refused(ErrorCode::SaslAuthenticationFailed, message);
        // An identity provider may recover, so its failure is a retriable error.
        let (mut message, mut exchange) = (config.credentials.start().await)
            .map_err(|cause| Error::Disconnected { address: shared.address.clone(), cause })?;

        let handshake = SaslHandshakeRequest {
            mechanism: Str::from_static(mechanism),
            ..SaslHandshakeRequest::default()
        };
        let response = self.call(config, shared, socket, &handshake, 1).await?;
        match response.error_code {
            ErrorCode::None => {}
            code @ ErrorCode::UnsupportedSaslMechanism => {
                let offered: Vec<&str> = response.mechanisms.iter().map(|name| &**name).collect();
                let offered = offered.join(", ");
                return Err(refused(code, &format!("set sasl.mechanism to one of {offered}")));
            }
            code => {
                return Err(refused(code, "this listener has no SASL; check security.protocol"));
            }
        }
        for _ in 0..LOGIN_REQUESTS_MAX {
            let request = SaslAuthenticateRequest {
                auth_bytes: message.into(),
                ..SaslAuthenticateRequest::default()
            };
            let response = self.call(config, shared, socket, &request, config.version).await?;
            if response.error_code != ErrorCode::None {
                let message = response.error_message.as_deref().unwrap_or_default();
                return Err(refused(response.error_code, message));
            }
            match exchange.step(&response.auth_bytes).map_err(|cause| failed(&cause))? {
                Some(next) => message = next,
                None => return Ok(response.session_lifetime_ms),
            }
        }
        Err(failed("the broker does not end the exchange"))
    }

    /// Sends one request of the login, and waits for its response.
    async fn call<R: Request>(
        &mut self,
        config: &Config,
        shared: &Shared,
        socket: &mut BufWriter<WriteHalf>,
        request: &R,
        version: i16,
    ) -> Result<R::Response, Error> {
        let frame =
            encode_request(request, version, CORRELATION_ID, Some(&config.client_id)).concat();
        let broken = |error| Error::Disconnected {
            address: shared.address.clone(),
            cause: describe_io_error(&error),
        };
        self.reader_guard = None;
        socket.write_all(&frame).await.map_err(broken)?;
        socket.flush().await.map_err(broken)?;
        let (response, reader_guard) =
            self.responses.recv().await.ok_or_else(|| shared.disconnected())?;
        self.reader_guard = Some(reader_guard);
        parse_response::<R>(&shared.address, response, version)
    }
}
