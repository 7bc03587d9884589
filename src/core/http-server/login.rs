//! TLS and logins on the schema registry's port and the HTTP port.

use super::{Peer, Tls};
use purlin_base::env::clock::{Clock as _, SystemClock};
use purlin_base::metrics;
use purlin_security::access::{Principal, Rules, Session, TokenGroups, audit};
use purlin_security::login::{BasicLogins, BasicRefusal, Rejection, TokenValidator};
use purlin_security::tls::{Acceptor, MappingRules, Secret};
use serde::{Deserialize, Serialize};
use std::net::IpAddr;
use std::sync::Arc;

/// The limit on a bearer token. It exceeds SASL's default, because a token that lists many groups
/// is large.
const TOKEN_BYTES_MAX: usize = 48 * 1024;

/// Gives the node's access rules. It gives `None` until a restarted node has replayed its metadata
/// log, because the rules from partway through the replay could let in a user who has since been
/// deleted.
pub type CurrentRules<'a> = &'a (dyn Fn() -> Option<Arc<Rules>> + Sync);

/// Why the sender of a request was not accepted.
#[derive(Debug)]
pub enum LoginError {
    /// The credentials are missing, wrong or no longer valid. The text says which.
    Unauthenticated(String),
    /// Too many logins from this address have failed.
    Throttled,
    /// Too many logins are waiting.
    Busy,
    /// The node has not loaded its access rules yet.
    Starting,
}

impl LoginError {
    /// The value of the `WWW-Authenticate` header in a response with status 401.
    pub const CHALLENGE: &str = "Basic realm=\"purlin\", charset=\"UTF-8\"";
}

/// The sender of a request.
#[derive(Debug, Clone)]
pub struct Login {
    pub session: Session,
    validity: Validity,
}

/// How long a login stays valid.
#[derive(Debug, Clone)]
enum Validity {
    /// This node never ends the login.
    Unlimited,
    /// The login ends when its token or certificate expires, in milliseconds since 1970.
    Until(i64),
    /// The login holds until its user is deleted. The value is the access rules at the time of the
    /// login. `check` compares the current rules with them, to learn whether the user has existed
    /// ever since.
    Password(Arc<Rules>),
}

/// A verified login in a form that another node can take over. It must never reach a client or be
/// accepted from one.
#[derive(Debug, Serialize, Deserialize)]
pub struct Voucher {
    user: String,
    /// The user groups that the login's bearer token listed.
    groups: TokenGroups,
    /// When the login's token or certificate expires, in milliseconds since 1970.
    end_ms: Option<i64>,
    /// For a login by password, a digest of the user's credentials, which shows a later change.
    password_digest: Option<Vec<u8>>,
}

impl Login {
    pub fn to_voucher(&self) -> Voucher {
        let user = self.session.principal.name();
        let (end_ms, password_digest) = match &self.validity {
            Validity::Unlimited => (None, None),
            Validity::Until(end_ms) => (Some(*end_ms), None),
            Validity::Password(rules) => (None, Some(rules.password_digest(user))),
        };
        let groups = self.session.groups.clone();
        Voucher { user: user.to_owned(), groups, end_ms, password_digest }
    }

    /// Creates a login that another node has verified and keeps checking.
    pub fn delegated(session: Session) -> Self {
        Self { session, validity: Validity::Unlimited }
    }

    /// Whether the login can expire or be revoked, so that a long request must `check` it again.
    pub fn can_end(&self) -> bool {
        !matches!(self.validity, Validity::Unlimited)
    }

    /// Checks that the login has not expired or been revoked, for a long-running request.
    pub fn check(&self, rules: CurrentRules<'_>) -> Result<(), LoginError> {
        let user = self.session.principal.name();
        let is_valid = match &self.validity {
            Validity::Unlimited => true,
            Validity::Until(end_ms) => SystemClock.now().0 <= *end_ms,
            Validity::Password(rules_at_login) => {
                rules().ok_or(LoginError::Starting)?.user_exists_since(user, rules_at_login)
            }
        };
        if is_valid { Ok(()) } else { Err(login_ended()) }
    }
}

/// A port's authentication settings, which decide who sent a request.
#[derive(Debug)]
pub struct Guard {
    /// The port's name in sessions, logs and metrics.
    pub name: &'static str,
    pub tls: Option<Arc<Acceptor>>,
    /// Maps a certificate's subject to a user name. It is present if clients may log in with a
    /// certificate.
    pub mapping: Option<MappingRules>,
    /// Present if the SCRAM users may log in with their passwords.
    pub passwords: Option<BasicLogins>,
    /// Present if clients may log in with a bearer token.
    pub tokens: Option<Arc<TokenValidator>>,
    /// Whether a request without a login is refused, rather than served as the anonymous user.
    pub needs_login: bool,
    /// Whether a port with TLS also serves plain HTTP, as during a migration.
    pub allows_plaintext: bool,
}

fn unauthenticated(cause: &str) -> LoginError {
    LoginError::Unauthenticated(cause.to_owned())
}

fn login_ended() -> LoginError {
    unauthenticated("the login has expired, or was revoked")
}

impl Guard {
    /// The port's TLS options, if it has TLS. `refusal` is the whole response to a request without
    /// TLS.
    pub fn to_tls(&self, refusal: &'static [u8]) -> Option<Tls> {
        let acceptor = self.tls.clone()?;
        Some(Tls {
            name: self.name,
            config: Box::new(move || acceptor.config()),
            refusal: (!self.allows_plaintext).then_some(refusal),
            is_audited: true,
        })
    }

    /// Whether the port's certificate has this host name.
    pub fn is_certified_for(&self, name: &str) -> bool {
        self.tls.as_ref().is_some_and(|tls| tls.is_valid_for(name))
    }

    /// Finds out who sent a request. `header` is its `Authorization`, which overrides a
    /// certificate.
    pub async fn authenticate(
        &self,
        rules: CurrentRules<'_>,
        peer: &Peer,
        header: Option<&[u8]>,
    ) -> Result<Login, LoginError> {
        let header_login = match header {
            Some(header) => Box::pin(self.log_in_with_header(rules, peer.ip(), header)).await?,
            None => None,
        };
        let certificate_login = || {
            let user = self.mapping.as_ref()?.apply(peer.subject.as_ref()?)?;
            let end_ms = peer.not_after?.saturating_mul(1000);
            // A connection can outlast the certificate that it began with.
            (SystemClock.now().0 <= end_ms)
                .then(|| self.new_login(Principal::user(&user), peer.ip(), Validity::Until(end_ms)))
        };
        match header_login.or_else(certificate_login) {
            Some(login) => Ok(login),
            None if self.needs_login => Err(unauthenticated(&self.login_hint())),
            None => Ok(self.new_login(Principal::anonymous(), peer.ip(), Validity::Unlimited)),
        }
    }

    /// Continues the voucher's login for a client at `address`. It ends when the original would.
    /// Redeeming counts as a new login, so it fails if the user's password has changed since the
    /// original login.
    pub fn redeem_voucher(
        &self,
        rules: CurrentRules<'_>,
        address: IpAddr,
        Voucher { user, groups, end_ms, password_digest }: Voucher,
    ) -> Result<Login, LoginError> {
        let validity = match password_digest {
            Some(digest) => match rules().ok_or(LoginError::Starting)? {
                rules if rules.password_digest(&user) == digest => Validity::Password(rules),
                _ => return Err(login_ended()),
            },
            None => end_ms.map_or(Validity::Unlimited, Validity::Until),
        };
        let mut login = self.new_login(Principal::user(&user), address, validity);
        login.session.groups = groups;
        login.check(rules).map(|()| login)
    }

    fn new_login(&self, principal: Principal, address: IpAddr, validity: Validity) -> Login {
        Login { session: Session::new(principal, address, self.name.into()), validity }
    }

    /// The message that tells a client which kinds of login this port accepts.
    fn login_hint(&self) -> String {
        let methods = [
            self.passwords.as_ref().map(|_| "the name and password of a user"),
            self.tokens.as_ref().map(|_| "a bearer token"),
            self.mapping.as_ref().map(|_| "a client certificate"),
        ];
        format!("log in with {}", methods.into_iter().flatten().collect::<Vec<_>>().join(", or "))
    }

    /// Verifies the bearer token or the password in an `Authorization` header. Returns `None` if
    /// this port does not offer that kind of login. That is no error, because clients that were set
    /// up for another server send credentials, and must still work on a cluster without logins.
    async fn log_in_with_header(
        &self,
        rules: CurrentRules<'_>,
        address: IpAddr,
        header: &[u8],
    ) -> Result<Option<Login>, LoginError> {
        let bearer =
            header.split_at_checked(7).filter(|parts| parts.0.eq_ignore_ascii_case(b"bearer "));
        if let Some((_, token)) = bearer {
            let Some(tokens) = &self.tokens else { return Ok(None) };
            return match self.log_in_with_token(tokens, address, token).await {
                Ok(login) => Ok(Some(login)),
                Err(rejection) => {
                    metrics::authentication_failed("bearer", rejection.reason);
                    let user = rejection.user.as_deref();
                    let cause = &rejection.message;
                    audit::login_failed(address, self.name, "bearer", user, cause);
                    Err(unauthenticated(cause))
                }
            };
        }
        let Some(passwords) = &self.passwords else { return Ok(None) };
        let rules = rules().ok_or(LoginError::Starting)?;
        match passwords.check(address, &rules, header).await {
            Ok(login) => Ok(Some(self.new_login(
                Principal::user(&login.user),
                address,
                Validity::Password(rules),
            ))),
            Err(BasicRefusal::Wrong) => Err(unauthenticated("wrong user name or password")),
            Err(BasicRefusal::Throttled) => Err(LoginError::Throttled),
            Err(BasicRefusal::Busy) => Err(LoginError::Busy),
        }
    }

    async fn log_in_with_token(
        &self,
        tokens: &Arc<TokenValidator>,
        address: IpAddr,
        token: &[u8],
    ) -> Result<Login, Rejection> {
        if token.len() > TOKEN_BYTES_MAX {
            return Err(Rejection::malformed(&format!(
                "the token has {} bytes, and the limit is {TOKEN_BYTES_MAX}; have the identity \
                 provider list fewer groups",
                token.len()
            )));
        }
        let token = Secret::new(std::str::from_utf8(token).unwrap_or_default().trim());
        tokens.fetch_key_if_unknown(&token).await;
        let now_ms = SystemClock.now().0;
        let verified = tokens.validate(&token, now_ms)?;
        let end_ms = now_ms.saturating_add_unsigned(verified.valid_ms.unwrap_or(u64::MAX));
        let mut login =
            self.new_login(Principal::user(&verified.user), address, Validity::Until(end_ms));
        login.session.groups = verified.groups;
        Ok(login)
    }
}
