//! From an accepted socket to an authenticated connection: the TLS handshake, then SASL.
//!
//! Until a connection has a principal, it gets little time and only small frames, and it is charged
//! to no budget that authenticated clients need.

use super::broker::Broker;
use super::connection::{self, ConnectionOptions};
use super::deletions::UserDeletions;
use super::dispatch::Requests;
use super::sasl::LoginGate;
use crate::limits::login::{LOGIN_MS_MAX, LOGIN_REFUSALS_DELAYED_MAX};
use purlin_base::env::repoll::repolled;
use purlin_base::env::shutdown::Shutdown;
use purlin_base::metrics;
use purlin_security::access::{Principal, TokenGroups, audit};
use purlin_security::login::{GuessLimiter, PendingLogins, TokenValidator};
use purlin_security::tls::{self, Acceptor, Failure, MappingRules, Stream};
use purlin_settings::config::SaslSettings;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::sync::Semaphore;

/// The most connections of one node that may be unauthenticated at once. One more closes (*evicts*)
/// the oldest such connection of the address that has the most.
const LOGINS_PENDING_MAX: usize = 4_096;
/// Password hashes and token signatures that a node checks at once.
const LOGIN_CHECKS_MAX: usize = 2;

/// A listener's name, and what it demands of clients.
#[derive(Debug)]
pub struct Listener {
    pub name: Arc<str>,
    pub tls: Option<Tls>,
    pub sasl: Option<Sasl>,
}

#[derive(Debug)]
pub struct Tls {
    pub acceptor: Arc<Acceptor>,
    /// The `ssl.principal.mapping.rules`, which turn a certificate's subject into a user name.
    pub mapping: MappingRules,
}

#[derive(Debug)]
pub struct Sasl {
    pub settings: SaslSettings,
    /// Validates OAUTHBEARER tokens, if the listener accepts them.
    pub tokens: Option<Arc<TokenValidator>>,
}

/// The login state that the connections of all listeners share.
#[derive(Debug)]
pub(super) struct SharedLoginState {
    /// Throttles failed logins, to slow down the guessing of passwords.
    pub(super) guesses: GuessLimiter,
    /// Keeps password hashing from taking every core.
    pub(super) checks: Arc<Semaphore>,
    /// Signals that a user may have been deleted.
    pub(super) deletions: UserDeletions,
    /// The connections that have not logged in yet.
    pending: Arc<PendingLogins>,
    options: ConnectionOptions,
    shutdown: Shutdown,
}

impl SharedLoginState {
    pub(super) fn new(options: ConnectionOptions, shutdown: Shutdown) -> Self {
        Self {
            guesses: GuessLimiter::new(LOGIN_REFUSALS_DELAYED_MAX),
            checks: Arc::new(Semaphore::new(LOGIN_CHECKS_MAX)),
            deletions: UserDeletions::default(),
            pending: PendingLogins::new(LOGINS_PENDING_MAX),
            options,
            shutdown,
        }
    }

    /// Serves one connection until it ends.
    pub(super) async fn serve(
        self: Arc<Self>,
        broker: Arc<Broker>,
        listener: Arc<Listener>,
        socket: TcpStream,
        peer: SocketAddr,
    ) {
        if !broker.admit_connection(peer.ip()).await {
            return;
        }
        let needs_login = listener.tls.is_some() || listener.sasl.is_some();
        let pending = needs_login.then(|| self.pending.add(peer.ip()));
        let eviction = pending.as_ref().map(|pending| Box::pin(login_deadline(pending.eviction())));
        // This second future still detects an eviction after the login deadline has passed.
        let eviction_after_deadline = pending.as_ref().map(|pending| Box::pin(pending.eviction()));
        let mut login_deadline = pin!(async {
            match eviction {
                Some(eviction) => eviction.await,
                None => std::future::pending().await,
            }
        });
        let report_unfinished_login = |(reason, message): (&'static str, &str)| {
            metrics::authentication_failed("none", reason);
            audit::login_failed(peer.ip(), &listener.name, "none", None, message);
        };
        let (stream, principal) = match &listener.tls {
            None => (Stream::Plain(socket), Principal::anonymous()),
            Some(tls) => {
                let mut shutdown = self.shutdown.clone();
                let accepted = tokio::select! {
                    accepted = Box::pin(handshake(tls, socket, listener.sasl.is_none())) => accepted,
                    why = &mut login_deadline => return report_unfinished_login(why),
                    () = shutdown.wait() => return,
                };
                match accepted {
                    Ok(accepted) => accepted,
                    // A peer that just closes the connection is not logged, because the health
                    // probes of load balancers do that.
                    Err(failure) if failure.reason == Failure::CLOSED => return,
                    Err(Failure { reason, message }) => {
                        metrics::tls_failed("kafka", reason);
                        return audit::login_failed(
                            peer.ip(),
                            &listener.name,
                            "TLS",
                            None,
                            &message,
                        );
                    }
                }
            }
        };
        // `with_fault_injector` connects the fault injector of `purlin dev --chaos`, if the node has one.
        let requests = Requests::new(Arc::clone(&broker), peer, Arc::clone(&listener.name))
            .with_fault_injector(&self.shutdown);
        if listener.sasl.is_none() {
            requests.authenticate(principal, TokenGroups::default());
        }
        let pending = pending.filter(|_| listener.sasl.is_some());
        // The gate handles SASL, and passes other requests on once the client has logged in. Its
        // `penalty` is the time for which it is delaying the refusal of a failed login.
        let gate = LoginGate::new(requests, &self, &broker.context, &listener, peer.ip(), pending);
        let expiry = async {
            let why = login_deadline.await;
            // The refusal of a failed login is delayed to slow down guessing. That delay may
            // outlast the login deadline, but the connection can still be evicted.
            match eviction_after_deadline.filter(|_| !gate.penalty().is_zero()) {
                Some(eviction) => {
                    _ = Box::pin(tokio::time::timeout(gate.penalty(), eviction)).await
                }
                None => report_unfinished_login(why),
            }
        };
        let run = pin!(connection::run(stream, peer, &self.options, &gate, self.shutdown.clone()));
        tokio::select! {
            biased;
            // `revoked` resolves when the connection's user is deleted. It is polled first, so that
            // a waiting fetch gets no records after the deletion.
            () = gate.revoked(), if listener.sasl.is_some() => {}
            // The connection's reader and writer share this future. When one wakes the other,
            // `repolled` polls it again at once, without a trip through the scheduler.
            () = repolled(run) => {}
            () = expiry => {}
        }
    }
}

/// Resolves if the connection is evicted or runs out of time before it has logged in. It returns a
/// metric label and a message for the audit log. After a login, it never resolves.
async fn login_deadline(eviction: impl Future<Output = bool>) -> (&'static str, &'static str) {
    match tokio::time::timeout(Duration::from_millis(LOGIN_MS_MAX), eviction).await {
        Ok(false) => std::future::pending().await,
        Ok(true) => ("evicted", "too many connections have not logged in"),
        Err(_) => ("timeout", "the client did not log in in time"),
    }
}

/// Does the TLS handshake. With `uses_certificate_principal`, the client's certificate gives the
/// principal.
async fn handshake(
    tls: &Tls,
    socket: TcpStream,
    uses_certificate_principal: bool,
) -> Result<(Stream, Principal), Failure> {
    let stream = Stream::accept(socket, tls.acceptor.config()).await?;
    let Some(leaf) = stream.peer_certificates().first().filter(|_| uses_certificate_principal)
    else {
        return Ok((stream, Principal::anonymous()));
    };
    let subject = tls::subject(leaf).unwrap_or_default();
    let user = tls.mapping.apply(&subject).ok_or_else(|| {
        let message = format!("ssl.principal.mapping.rules gives no user name for '{subject}'");
        Failure::new("no_principal", message)
    })?;
    Ok((stream, Principal::user(&user)))
}
