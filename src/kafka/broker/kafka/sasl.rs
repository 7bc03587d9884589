//! SaslHandshake and SaslAuthenticate, in front of all other requests of a connection.
//!
//! Invariants: on a SASL listener, only ApiVersions is served without a valid session. A connection
//! never changes its principal or mechanism (KIP-368). A failed login closes it, and so does the
//! deletion of the user whose password it has used.

use super::connection::{NextFrame, Service};
use super::context::Context;
use super::dispatch::Requests;
use super::login::{Listener, Sasl, SharedLoginState};
use super::metrics::Metrics;
use super::outcome::{Outcome, ResponseFrame};
use crate::limits::DRAIN_MS_MAX;
use crate::limits::login::LOGIN_THROTTLE_MS_MAX;
use bytes::Bytes;
use purlin_base::env::clock::{Clock as _, SystemClock};
use purlin_base::env::spawn;
use purlin_base::env::sync::Mutex;
use purlin_base::limits::LOGIN_REQUESTS_MAX;
use purlin_base::metrics;
use purlin_base::protocol::header::{decode_request, encode_response};
use purlin_base::protocol::messages::sasl_authenticate::{
    SaslAuthenticateRequest, SaslAuthenticateResponse,
};
use purlin_base::protocol::messages::sasl_handshake::{
    SaslHandshakeRequest, SaslHandshakeResponse,
};
use purlin_base::protocol::{ApiKey, DecodeError, ErrorCode, Reader, Request, RequestHeader, Str};
use purlin_security::access::{Principal, Rules, audit};
use purlin_security::limits::login::LOGIN_FAILURE_INTERVAL_MS;
use purlin_security::login::{
    Exchange, Login, Mechanism, PendingLogin, Rejection, Step, verify_password,
};
use purlin_settings::broker::SASL_SERVER_MAX_RECEIVE_SIZE;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::tcp::OwnedWriteHalf;
use tokio::time::{Instant, sleep, sleep_until, timeout};

/// Kafka's minimum time between two re-authentications.
const REAUTHENTICATION_INTERVAL_MIN: Duration = Duration::from_secs(1);

/// Handles the SASL login of one connection, and passes its other requests on once they are
/// allowed.
#[derive(Debug)]
pub(super) struct LoginGate<'a> {
    /// The service that handles the requests which pass the gate.
    requests: Requests,
    /// The state that connections share, such as the throttle on password guesses.
    shared: &'a Arc<SharedLoginState>,
    context: &'a Context,
    listener: &'a Listener,
    peer: IpAddr,
    state: Mutex<State>,
}

/// The progress of one connection's login.
#[derive(Debug, Default)]
struct State {
    /// The connection's entry among the pending logins, which is held until the first login.
    pending: Option<PendingLogin>,
    /// How many requests the connection has sent before its first login.
    requests_before_login: u32,
    attempt: Option<Box<Attempt>>,
    session: Option<Session>,
    /// The reason to close the connection, set after a response that must be the last.
    close_reason: Option<String>,
    /// The users and passwords as they were when the login in progress looked up its user. They
    /// show later whether that user has been deleted since.
    rules_at_login_start: Option<Arc<Rules>>,
    /// Whether the latest request may have deleted the session's own user.
    last_request_alters_users: bool,
    /// How long the refusal of a wrong password is delayed, to slow down guessing.
    penalty: Duration,
}

/// A login in progress.
#[derive(Debug)]
struct Attempt {
    mechanism: Mechanism,
    /// The state of the mechanism's exchange of messages.
    exchange: Exchange,
    /// Whether SASL messages have a length but no Kafka header, as after SaslHandshake version 0.
    is_raw: bool,
}

/// A completed login.
#[derive(Debug)]
struct Session {
    mechanism: Mechanism,
    user: String,
    /// When the session ends unless the client re-authenticates, or `None` if it never does.
    expires: Option<Instant>,
    /// The earliest time at which a re-authentication is served.
    renewable_at: Instant,
    /// The users and passwords as they were at the login, which show whether the user has been
    /// deleted since. A session from an OAuth token has none.
    rules: Option<Arc<Rules>>,
}

/// What to tell the client after one of its messages.
enum Reply {
    /// The mechanism's next message. `lifetime_ms` is the lifetime of the session that it begins,
    /// and 0 if the login is not complete or the session does not end.
    Message { bytes: Vec<u8>, lifetime_ms: u64 },
    /// The login has failed, with this error code and message.
    Refusal(ErrorCode, String),
    /// The connection is closed without a response, because clients retry after that, but give up
    /// after a refusal.
    Close(&'static str),
}

impl Service for LoginGate<'_> {
    fn opened(&self, socket: &Arc<OwnedWriteHalf>) {
        self.requests.opened(socket);
    }

    fn outlives_peer(&self, frame: &[u8]) -> bool {
        self.requests.outlives_peer(frame)
    }

    fn holds_locks(&self) -> bool {
        self.requests.holds_locks()
    }

    fn muted_for(&self) -> Option<Duration> {
        self.requests.muted_for()
    }

    fn waited_for_memory(&self, time: Duration) {
        self.requests.waited_for_memory(time);
    }

    fn next(&self) -> NextFrame {
        let Some(sasl) = &self.listener.sasl else { return NextFrame::Request };
        let mut state = self.state.lock();
        match state.close_reason.take() {
            Some(why) => NextFrame::Close(why),
            None if state.session.is_some() => NextFrame::Request,
            None => NextFrame::Login { bytes_max: sasl.settings.frame_bytes_max },
        }
    }

    fn refused_login_frame(&self, bytes: usize, bytes_max: usize) {
        // Nothing is reported before a handshake, because an oversized frame is then more likely
        // another protocol than a long token.
        let Some(mechanism) = self.state.lock().attempt.as_ref().map(|attempt| attempt.mechanism)
        else {
            return;
        };
        let message = format!(
            "the login has {bytes} bytes, and the limit is {bytes_max}; raise \
             {SASL_SERVER_MAX_RECEIVE_SIZE}, or have the identity provider list fewer groups"
        );
        self.report_failure(Some(mechanism), &Rejection::malformed(&message));
    }

    async fn call(&self, frame: Bytes) -> Outcome {
        if self.may_pass_through(&frame) {
            return self.requests.call(frame).await;
        }
        Box::pin(self.intercept(frame)).await
    }
}

fn is_api(frame: &[u8], api: ApiKey) -> bool {
    frame.starts_with(&api.to_i16().to_be_bytes())
}

fn is_sasl(frame: &[u8]) -> bool {
    is_api(frame, ApiKey::SaslHandshake) || is_api(frame, ApiKey::SaslAuthenticate)
}

fn respond<R: Request>(header: &RequestHeader, response: &R::Response) -> Outcome {
    let chunks = encode_response::<R>(response, header.api_version, header.correlation_id);
    Outcome::ResponseFrame(ResponseFrame { chunks, ..ResponseFrame::default() })
}

impl<'a> LoginGate<'a> {
    pub(super) fn new(
        requests: Requests,
        shared: &'a Arc<SharedLoginState>,
        context: &'a Context,
        listener: &'a Listener,
        peer: IpAddr,
        pending: Option<PendingLogin>,
    ) -> Self {
        let state = Mutex::new(State { pending, ..State::default() });
        Self { requests, shared, context, listener, peer, state }
    }

    /// The time for which a refusal is being delayed, if one is.
    pub(super) fn penalty(&self) -> Duration {
        self.state.lock().penalty
    }

    /// Resolves when the connection must close, because its user was deleted.
    pub(super) async fn revoked(&self) {
        let mut deletions = self.shared.deletions.subscribe();
        while deletions.changed().await.is_ok() && !self.is_user_deleted() {}
        let message = "the user was deleted";
        self.report_and_close("user_deleted", message);
        let has_pending_response = {
            let mut state = self.state.lock();
            state.session = None;
            state.close_reason = Some(message.to_owned());
            state.last_request_alters_users
        };
        // If the latest request may be the one that deleted the user, the close is delayed so that
        // the client still gets the response. No further request is served.
        if has_pending_response {
            sleep(Duration::from_millis(DRAIN_MS_MAX)).await;
        }
    }

    fn is_user_deleted(&self) -> bool {
        let image = self.context.metadata.image();
        let state = self.state.lock();
        let Some(Session { user, rules: Some(then), .. }) = &state.session else { return false };
        !image.state().access().user_exists_since(user, then)
    }

    /// Whether this is an ordinary request of a connection that may send one.
    fn may_pass_through(&self, frame: &[u8]) -> bool {
        let is_valid = |session: &Session| session.expires.is_none_or(|at| Instant::now() < at);
        if is_sasl(frame) || self.listener.sasl.is_none() {
            return !is_sasl(frame);
        }
        let mut state = self.state.lock();
        state.last_request_alters_users = is_api(frame, ApiKey::AlterUserScramCredentials);
        state.session.as_ref().is_some_and(is_valid)
    }

    /// Handles a frame that `may_pass_through` held back: a SASL message, or a request without a
    /// valid session.
    async fn intercept(&self, frame: Bytes) -> Outcome {
        let (has_session, is_raw, requests_before_login) = {
            let mut state = self.state.lock();
            let is_early = state.pending.is_some();
            state.requests_before_login += u32::from(is_early);
            let is_raw = state.attempt.as_ref().is_some_and(|attempt| attempt.is_raw);
            (state.session.is_some(), is_raw, state.requests_before_login)
        };
        if requests_before_login > LOGIN_REQUESTS_MAX {
            return self.report_and_close("malformed", "too many requests before the login");
        }
        if is_raw {
            return match self.handle_sasl_message(&frame).await {
                Reply::Message { bytes, .. } => {
                    let length = (bytes.len() as u32).to_be_bytes();
                    let chunks = vec![[&length[..], &bytes].concat().into()];
                    Outcome::ResponseFrame(ResponseFrame { chunks, ..ResponseFrame::default() })
                }
                Reply::Refusal(..) | Reply::Close(_) => Outcome::Close("login failed".to_owned()),
            };
        }
        if !is_sasl(&frame) {
            return match (has_session, is_api(&frame, ApiKey::ApiVersions)) {
                (true, _) => {
                    self.report_and_close("session_expired", "the client did not re-authenticate")
                }
                (false, true) => self.requests.call(frame).await,
                (false, false) => self.report_and_close("no_login", "the client did not use SASL"),
            };
        }
        Metrics::add(&self.context.metrics.requests, 1);
        let outcome = self.handle_sasl_request(frame).await;
        outcome.unwrap_or_else(|_| {
            self.report_and_close("malformed", "a SASL request does not decode")
        })
    }

    async fn handle_sasl_request(&self, frame: Bytes) -> Result<Outcome, DecodeError> {
        let started_at = Instant::now();
        let mut reader = Reader::new(frame);
        let header = RequestHeader::decode(&mut reader)?;
        let (outcome, code) = if header.api_key == ApiKey::SaslHandshake {
            let request: SaslHandshakeRequest = decode_request(&mut reader, header.api_version)?;
            let error_code = self.handshake(&request.mechanism, header.api_version).await;
            // The mechanisms are listed even on success, because KafkaJS looks for its own among
            // them.
            let enabled = self.listener.sasl.iter().flat_map(|sasl| &sasl.settings.mechanisms);
            let mechanisms = enabled.map(|mechanism| Str::from_static(mechanism.name())).collect();
            let response = SaslHandshakeResponse { error_code, mechanisms, ..Default::default() };
            (respond::<SaslHandshakeRequest>(&header, &response), error_code)
        } else {
            let request: SaslAuthenticateRequest = decode_request(&mut reader, header.api_version)?;
            let mut response = SaslAuthenticateResponse::default();
            match self.handle_sasl_message(&request.auth_bytes).await {
                Reply::Message { bytes, lifetime_ms } => {
                    response.auth_bytes = bytes.into();
                    response.session_lifetime_ms = lifetime_ms.cast_signed();
                }
                Reply::Refusal(code, message) => {
                    (response.error_code, response.error_message) = (code, Some(message.into()));
                }
                Reply::Close(why) => return Ok(Outcome::Close(why.to_owned())),
            }
            (respond::<SaslAuthenticateRequest>(&header, &response), response.error_code)
        };
        metrics::request(header.api_key, started_at.elapsed());
        metrics::request_error(header.api_key, code);
        Ok(outcome)
    }

    async fn handshake(&self, name: &str, version: i16) -> ErrorCode {
        let Some(sasl) = &self.listener.sasl else { return ErrorCode::IllegalSaslState };
        let enabled = sasl.settings.mechanisms.iter().find(|enabled| enabled.name() == name);
        let Some(&mechanism) = enabled else {
            let message = format!("the mechanism '{name}' is not enabled");
            self.refuse(None, &Rejection::new("unsupported_mechanism", message)).await;
            return ErrorCode::UnsupportedSaslMechanism;
        };
        let (is_repeated, earlier) = {
            let state = self.state.lock();
            let earlier =
                state.session.as_ref().map(|session| (session.mechanism, session.renewable_at));
            (state.attempt.is_some(), earlier)
        };
        if is_repeated || earlier.is_some_and(|(used, _)| used != mechanism || version == 0) {
            let rejection = Rejection::malformed("the handshake is repeated, or changes mechanism");
            self.refuse(Some(mechanism), &rejection).await;
            return ErrorCode::IllegalSaslState;
        }
        if let Some((_, renewable_at)) = earlier {
            sleep_until(renewable_at).await;
        }
        let attempt = Attempt {
            mechanism,
            exchange: Exchange::AwaitingFirstMessage(mechanism),
            is_raw: version == 0,
        };
        self.state.lock().attempt = Some(Box::new(attempt));
        ErrorCode::None
    }

    /// Handles one message of the mechanism.
    async fn handle_sasl_message(&self, message: &[u8]) -> Reply {
        let Some(sasl) = &self.listener.sasl else {
            return Reply::Refusal(ErrorCode::IllegalSaslState, "this listener has no SASL".into());
        };
        let attempt = self.state.lock().attempt.take();
        let Some(attempt) = attempt.filter(|_| message.len() <= sasl.settings.frame_bytes_max)
        else {
            let rejection =
                Rejection::malformed("the SASL message is too large, or has no handshake");
            self.refuse(None, &rejection).await;
            return Reply::Refusal(ErrorCode::IllegalSaslState, rejection.message);
        };
        let Attempt { mechanism, exchange, is_raw } = *attempt;
        if mechanism != Mechanism::OAuthBearer && self.context.metadata.has_outdated_access() {
            return Reply::Close(
                "this node's passwords may be outdated until it reaches the quorum",
            );
        }
        let limit = Duration::from_millis(LOGIN_THROTTLE_MS_MAX);
        let Ok(Some(step)) =
            timeout(limit, self.check_exchange_step(sasl, exchange, message)).await
        else {
            let why = "too many logins from this address failed, or the node is overloaded";
            self.report_failure(Some(mechanism), &Rejection::new("throttled", why));
            return Reply::Close(why);
        };
        let rejection = match step {
            Step::Challenge(bytes, exchange) => {
                // The failure is reported now, because some clients disconnect instead of
                // acknowledging the error.
                if let Exchange::AwaitingErrorAck(rejection) = &exchange {
                    self.report_failure(Some(mechanism), rejection);
                }
                self.state.lock().attempt = Some(Box::new(Attempt { mechanism, exchange, is_raw }));
                return Reply::Message { bytes, lifetime_ms: 0 };
            }
            Step::Accept(bytes, login) => match self.begin_session(sasl, mechanism, login) {
                Ok(lifetime_ms) => return Reply::Message { bytes, lifetime_ms },
                Err(rejection) => rejection,
            },
            Step::Reject(rejection) => rejection,
            Step::Acknowledged(rejection) => {
                self.close_after_response().await;
                return Reply::Refusal(ErrorCode::SaslAuthenticationFailed, rejection.message);
            }
            Step::CheckPassword { .. } | Step::CheckToken { .. } => {
                return Reply::Close("the credential was not checked");
            }
        };
        self.refuse(Some(mechanism), &rejection).await;
        Reply::Refusal(ErrorCode::SaslAuthenticationFailed, rejection.message)
    }

    /// Takes one step of the SASL exchange. A password check first waits until the throttle on
    /// failed logins admits this address and user. Slow checks run on a blocking thread.
    async fn check_exchange_step(
        &self,
        sasl: &Sasl,
        exchange: Exchange,
        message: &[u8],
    ) -> Option<Step> {
        let shared = Arc::clone(self.shared);
        let peer = self.peer;
        let image = self.context.metadata.image();
        if matches!(exchange, Exchange::AwaitingFirstMessage(_)) {
            self.state.lock().rules_at_login_start = Some(Arc::clone(image.state().access()));
        }
        // The decoy key gives unknown users fake SCRAM salts, which hides whether a user exists.
        // The key is absent only while there are no users to hide.
        let decoy_key = image.state().access().decoy_key().unwrap_or_default();
        let credential =
            |user: &str, scram| image.state().access().credential(user, scram).cloned();
        // A proof is the client's final SCRAM message, which shows that it knows the password.
        let proving_user_name = exchange.proving_user().map(str::to_owned);
        let is_proof = proving_user_name.is_some();
        let step = exchange.step(message, credential, &decoy_key.0);
        if let (Step::CheckToken { token, .. }, Some(tokens)) = (&step, &sasl.tokens) {
            tokens.fetch_key_if_unknown(token).await;
        }
        let throttled_user = match &step {
            Step::CheckPassword { user, .. } => Some(user.clone()),
            // A signature cannot be guessed, so tokens are not throttled.
            Step::CheckToken { .. } => None,
            _ if is_proof => proving_user_name,
            _ => return Some(step),
        };
        // The throttle applies before the check, so a correct password waits as long as a wrong
        // one. The permit is held until the outcome is counted. Without it, any number of parallel
        // guesses could pass the throttle before the first had failed.
        let permit = loop {
            let permit = Arc::clone(&shared.checks).acquire_owned().await.ok()?;
            if throttled_user.as_ref().is_none_or(|user| shared.guesses.admit(peer, user)) {
                break permit;
            }
            drop(permit);
            sleep(Duration::from_millis(LOGIN_FAILURE_INTERVAL_MS / 2)).await;
        };
        // Tokens are checked against the system clock unless the node's clock is trusted. While it
        // is not trusted, the node's clock may follow a single peer whose clock is ahead, and every
        // token would then seem to have expired.
        let clock = &*self.context.clock;
        let now = if clock.is_trusted() { clock.now() } else { SystemClock.now() };
        let tokens = sasl.tokens.clone();
        let check = move || {
            let step = match (step, tokens) {
                (Step::CheckPassword { user, password }, _) => {
                    let matches = verify_password(image.state().access(), &user, password.expose());
                    Step::after_password(user, matches)
                }
                (Step::CheckToken { token, acting_as }, Some(tokens)) => {
                    let checked = tokens.validate(&token, now.0);
                    Step::after_token(checked, acting_as.as_deref())
                }
                (step, _) => step,
            };
            let mut penalty = Duration::ZERO;
            match (&throttled_user, &step) {
                (Some(user), Step::Accept(..)) => shared.guesses.succeeded(peer, user),
                (Some(user), _) => penalty = shared.guesses.failed(peer, user),
                (None, _) => {}
            }
            drop(permit);
            (step, penalty)
        };
        let (step, penalty) =
            if is_proof { check() } else { spawn::blocking("login", check).await? };
        self.state.lock().penalty = penalty;
        Some(step)
    }

    /// Begins a session, and returns its lifetime; 0 if it does not end.
    fn begin_session(
        &self,
        sasl: &Sasl,
        mechanism: Mechanism,
        login: Login,
    ) -> Result<u64, Rejection> {
        let image = self.context.metadata.image();
        let mut state = self.state.lock();
        let rules =
            state.rules_at_login_start.take().filter(|_| mechanism != Mechanism::OAuthBearer);
        let is_kept =
            |then: &Arc<Rules>| image.state().access().user_exists_since(&login.user, then);
        if !rules.as_ref().is_none_or(is_kept) {
            return Err(Rejection::bad_credentials(&login.user));
        }
        let now = Instant::now();
        let renewable_at = match &state.session {
            Some(session) if session.user != login.user => {
                let message = "re-authentication must not change the user";
                return Err(Rejection::new("impersonation", message).with_user(&login.user));
            }
            Some(_) => now + REAUTHENTICATION_INTERVAL_MIN,
            None => now,
        };
        let lifetime_ms =
            [login.valid_ms, sasl.settings.session_ms_max].into_iter().flatten().min();
        let expires = lifetime_ms.and_then(|ms| now.checked_add(Duration::from_millis(ms)));
        self.requests.authenticate(Principal::user(&login.user), login.groups);
        state.session = Some(Session { mechanism, user: login.user, expires, renewable_at, rules });
        (state.pending, state.requests_before_login) = (None, 0);
        Ok(lifetime_ms.unwrap_or(0))
    }

    /// Records a failed login in the metrics and in the audit log.
    fn report_failure(&self, mechanism: Option<Mechanism>, rejection: &Rejection) {
        let mechanism = mechanism.map_or("none", Mechanism::name);
        let Rejection { reason, message, user } = rejection;
        metrics::authentication_failed(mechanism, reason);
        audit::login_failed(self.peer, &self.listener.name, mechanism, user.as_deref(), message);
    }

    /// Reports a failure, and makes the next response the last.
    async fn refuse(&self, mechanism: Option<Mechanism>, rejection: &Rejection) {
        self.report_failure(mechanism, rejection);
        self.close_after_response().await;
    }

    /// Makes the next response the connection's last, and delays it as a failed login requires.
    async fn close_after_response(&self) {
        self.state.lock().close_reason = Some("login failed".to_owned());
        let delay_ms = self.listener.sasl.as_ref().map_or(0, |sasl| sasl.settings.failure_delay_ms);
        let penalty = self.state.lock().penalty;
        sleep(Duration::from_millis(delay_ms).max(penalty)).await;
    }

    /// Reports a failure, and returns the outcome that closes the connection without a response.
    fn report_and_close(&self, reason: &'static str, message: &str) -> Outcome {
        let mechanism = self.state.lock().session.as_ref().map(|session| session.mechanism);
        self.report_failure(mechanism, &Rejection::new(reason, message));
        Outcome::Close(message.to_owned())
    }
}
