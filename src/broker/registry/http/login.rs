//! TLS and logins on the registry's port.

use crate::coordinator::schemas::{Error, code};
use crate::env::clock::{Clock as _, SystemClock};
use crate::http::{Peer, Tls};
use crate::limits::registry::TOKEN_BYTES_MAX;
use crate::security::access::{Principal, Session, audit};
use crate::security::login::{BasicLogins, BasicRefusal, TokenValidator};
use crate::security::tls::{Acceptor, MappingRules, Secret};
use crate::{metadata, metrics};
use std::net::IpAddr;
use std::sync::Arc;

/// The port's name in sessions, logs and metrics.
const LISTENER: &str = "registry";

const USE_HTTPS: &[u8] = b"HTTP/1.1 400 Bad Request\r\ncontent-type: application/json\r\n\
    connection: close\r\n\r\n{\"error_code\":400,\"message\":\"This port requires TLS; use https.\"}";

/// What the port demands of clients.
#[derive(Debug, Default)]
pub struct Guard {
    pub tls: Option<Arc<Acceptor>>,
    /// Present if a client's certificate is a login.
    pub mapping: Option<MappingRules>,
    /// Present if the SCRAM users may log in with their passwords.
    pub passwords: Option<BasicLogins>,
    pub tokens: Option<Arc<TokenValidator>>,
    pub needs_login: bool,
    /// Whether a port with TLS also serves plain HTTP, as during a migration.
    pub allows_plaintext: bool,
}

fn unauthenticated(cause: &str) -> Error {
    Error::new(code::UNAUTHENTICATED, format!("Unauthorized: {cause}."))
}

impl Guard {
    pub const NAME: &str = LISTENER;

    pub(super) fn to_tls(&self) -> Option<Tls> {
        let acceptor = self.tls.clone()?;
        Some(Tls {
            name: LISTENER,
            config: Box::new(move || acceptor.config()),
            refusal: (!self.allows_plaintext).then_some(USE_HTTPS),
            is_audited: true,
        })
    }

    /// The sender of a request. `header` is its `Authorization`, which overrides a certificate.
    pub(super) async fn authenticate(
        &self,
        metadata: &metadata::Handle,
        peer: &Peer,
        header: Option<&[u8]>,
    ) -> Result<Session, Error> {
        let offered = match header {
            Some(header) => self.log_in(metadata, peer.ip(), header).await?,
            None => None,
        };
        let certified = || self.mapping.as_ref()?.apply(peer.subject.as_ref()?);
        let principal = match offered.or_else(|| Some(Principal::user(&certified()?))) {
            Some(principal) => principal,
            None if self.needs_login => return Err(unauthenticated(&self.advice())),
            None => Principal::anonymous(),
        };
        Ok(Session { principal, address: peer.ip(), listener: LISTENER.into() })
    }

    fn advice(&self) -> String {
        let ways = [
            self.passwords.as_ref().map(|_| "the name and password of a user"),
            self.tokens.as_ref().map(|_| "a bearer token"),
            self.mapping.as_ref().map(|_| "a client certificate"),
        ];
        format!("log in with {}", ways.into_iter().flatten().collect::<Vec<_>>().join(", or "))
    }

    /// `None` for a kind of login that this port does not have. Clients that were set up for
    /// another registry send one, and still work on an open cluster.
    async fn log_in(
        &self,
        metadata: &metadata::Handle,
        address: IpAddr,
        header: &[u8],
    ) -> Result<Option<Principal>, Error> {
        let bearer = header.split_at_checked(7).filter(|it| it.0.eq_ignore_ascii_case(b"bearer "));
        if let Some((_, token)) = bearer {
            let Some(tokens) = &self.tokens else { return Ok(None) };
            let token = std::str::from_utf8(token).ok().filter(|it| it.len() <= TOKEN_BYTES_MAX);
            let token = Secret::new(token.unwrap_or_default().trim());
            tokens.learn_key_of(&token).await;
            return match tokens.validate(&token, SystemClock.now().0) {
                Ok(login) => Ok(Some(Principal::user(&login.user))),
                Err(rejection) => {
                    metrics::authentication_failed("bearer", rejection.reason);
                    let (user, cause) = (rejection.user.as_deref(), &rejection.message);
                    audit::login_failed(address, LISTENER, "bearer", user, cause);
                    Err(unauthenticated(cause))
                }
            };
        }
        let Some(passwords) = &self.passwords else { return Ok(None) };
        // Until a restarted node has replayed its log, it may know a deleted user.
        if metadata.has_outdated_access() {
            return Err(Error::new(code::UNAVAILABLE, "This node is starting; retry."));
        }
        let rules = Arc::clone(metadata.image().state().access());
        match passwords.check(address, &rules, header).await {
            Ok(login) => Ok(Some(Principal::user(&login.user))),
            Err(BasicRefusal::Wrong) => Err(unauthenticated("wrong user name or password")),
            Err(BasicRefusal::Throttled) => {
                Err(Error::new(code::THROTTLED, "Too many logins from this address have failed."))
            }
            Err(BasicRefusal::Busy) => {
                Err(Error::new(code::UNAVAILABLE, "Too many logins are waiting; retry."))
            }
        }
    }
}
