//! Logins on the admin port: HTTP Basic against the SCRAM users.

use super::Probes;
use super::listener::Peer;
use crate::env::spawn;
use crate::limits::trust::{
    ADMIN_AUTHORIZATION_BYTES_MAX, ADMIN_LOGIN_CACHE_MS, ADMIN_LOGIN_WAIT_MS_MAX,
    ADMIN_LOGINS_CACHED_MAX, ADMIN_LOGINS_MAX,
};
use crate::metrics;
use crate::security::access::{
    Operation, Principal, Resource, Rules, ScramMechanism, Session, audit,
};
use crate::security::login::{Guesses, verify_password};
use crate::security::random;
use crate::security::tls::Secret;
use crate::security::trust::{AdminCaller, AdminLogin, mac};
use axum::extract::{ConnectInfo, Request, State};
use axum::http::{StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use std::collections::VecDeque;
use std::net::IpAddr;
use std::sync::{Arc, LazyLock, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};

const LISTENER: &str = "admin";
const MECHANISM: &str = "basic";

/// Routes that name topics and groups, and do not authorise by themselves.
const NEED_DESCRIBE: [&str; 2] = ["/metrics", "/healthz"];

/// The state of [`authenticate`].
pub(super) struct Logins {
    probes: Arc<Probes>,
    is_required: bool,
    guesses: Guesses,
    checks: Arc<Semaphore>,
    /// Lazy, because seeding the generator slows the start of a node that has no logins.
    cache_key: LazyLock<[u8; 32]>,
    /// Recent logins, oldest first.
    verified: Mutex<VecDeque<([u8; 32], Instant)>>,
}

enum Rejection {
    Unauthenticated,
    Forbidden,
    Throttled,
    Unavailable(&'static str),
}

impl IntoResponse for Rejection {
    fn into_response(self) -> Response {
        match self {
            Self::Unauthenticated => (
                StatusCode::UNAUTHORIZED,
                [(header::WWW_AUTHENTICATE, "Basic realm=\"purlin\", charset=\"UTF-8\"")],
                "log in with the name and password of a SCRAM user; see `purlin user`\n",
            )
                .into_response(),
            Self::Forbidden => {
                (StatusCode::FORBIDDEN, "this needs Describe on the cluster; see `purlin acl`\n")
                    .into_response()
            }
            Self::Throttled => (
                StatusCode::TOO_MANY_REQUESTS,
                [(header::RETRY_AFTER, "1")],
                "too many logins from this address have failed; try again later\n",
            )
                .into_response(),
            Self::Unavailable(text) => (StatusCode::SERVICE_UNAVAILABLE, text).into_response(),
        }
    }
}

/// Requires a login on a secure node, and gives the routes an [`AdminCaller`].
pub(super) async fn authenticate(
    State(logins): State<Arc<Logins>>,
    ConnectInfo(Peer(address)): ConnectInfo<Peer>,
    mut request: Request,
    next: Next,
) -> Response {
    let mut login = None;
    if logins.is_required {
        let value = request.headers_mut().remove(header::AUTHORIZATION);
        let (ip, path) = (address.ip().to_canonical(), request.uri().path().to_owned());
        match logins.check(ip, value.as_ref().map(|value| value.as_bytes()), &path).await {
            Ok(verified) => login = Some(verified),
            Err(rejection) => return rejection.into_response(),
        }
    }
    request.extensions_mut().insert(AdminCaller { address, login });
    next.run(request).await
}

impl Logins {
    pub(super) fn new(probes: Arc<Probes>, is_required: bool) -> Arc<Self> {
        Arc::new(Self {
            probes,
            is_required,
            guesses: Guesses::new(0),
            checks: Arc::new(Semaphore::new(ADMIN_LOGINS_MAX)),
            cache_key: LazyLock::new(random),
            verified: Mutex::default(),
        })
    }

    async fn check(
        &self,
        ip: IpAddr,
        value: Option<&[u8]>,
        path: &str,
    ) -> Result<AdminLogin, Rejection> {
        // Browsers always try without credentials first, so that is not a failed login.
        let value = value.ok_or(Rejection::Unauthenticated)?;
        // Until a restarted node has replayed its log, it may know a deleted user.
        let vitals = self.probes.vitals.get().filter(|it| !it.metadata.has_outdated_access());
        let vitals = vitals.ok_or(Rejection::Unavailable("the node is starting\n"))?;
        let login = Some(value).filter(|value| value.len() <= ADMIN_AUTHORIZATION_BYTES_MAX);
        let login = login.and_then(AdminLogin::parse);
        // Before the cache, which would otherwise confirm guesses at any rate.
        self.admit(ip, login.as_ref().map_or("", |login| &login.user))?;
        let Some(login) = login else {
            return Err(self.fail(ip, None, "malformed"));
        };
        let rules = vitals.metadata.image().state().access().clone();
        self.verify(ip, &rules, &login).await?;
        self.guesses.succeeded(ip, &login.user);
        if NEED_DESCRIBE.contains(&path) {
            let session = Session {
                principal: Principal::user(&login.user),
                address: ip,
                listener: LISTENER.into(),
            };
            let policy = vitals.reconciler.config.access_policy();
            if !policy.authorize(&rules, &session, Operation::Describe, Resource::CLUSTER, path) {
                return Err(Rejection::Forbidden);
            }
        }
        Ok(login)
    }

    fn admit(&self, ip: IpAddr, user: &str) -> Result<(), Rejection> {
        if self.guesses.admit(ip, user) {
            return Ok(());
        }
        metrics::authentication_failed(MECHANISM, "throttled");
        Err(Rejection::Throttled)
    }

    fn fail(&self, ip: IpAddr, user: Option<&str>, reason: &'static str) -> Rejection {
        self.guesses.failed(ip, user.unwrap_or_default());
        metrics::authentication_failed(MECHANISM, reason);
        audit::login_failed(ip, LISTENER, MECHANISM, user, reason);
        Rejection::Unauthenticated
    }

    fn verified(&self) -> MutexGuard<'_, VecDeque<([u8; 32], Instant)>> {
        let mut verified = self.verified.lock().unwrap_or_else(PoisonError::into_inner);
        verified.retain(|(_, at)| at.elapsed() < Duration::from_millis(ADMIN_LOGIN_CACHE_MS));
        verified
    }

    async fn verify(&self, ip: IpAddr, rules: &Rules, login: &AdminLogin) -> Result<(), Rejection> {
        // The stored keys are part of the entry, so a changed or deleted user misses the cache.
        let stored = ScramMechanism::ALL.map(|mechanism| rules.credential(&login.user, mechanism));
        let mut parts = vec![login.user.as_bytes(), login.password.expose().as_bytes()];
        parts.extend(stored.iter().flatten().map(|credential| &credential.stored_key[..]));
        let entry = mac(&*self.cache_key, &parts);
        if self.verified().iter().any(|(known, _)| *known == entry) {
            return Ok(());
        }
        let busy = || Rejection::Unavailable("too many logins are waiting; try again\n");
        let wait = Duration::from_millis(ADMIN_LOGIN_WAIT_MS_MAX);
        let permit = timeout(wait, Arc::clone(&self.checks).acquire_owned()).await;
        let permit = permit.ok().and_then(Result::ok).ok_or_else(busy)?;
        // Others from this address may have failed meanwhile.
        self.admit(ip, &login.user)?;
        let (rules, AdminLogin { user, password }) = (rules.clone(), login.clone());
        let checking = spawn::blocking("admin login", move || {
            let _permit = permit;
            verify_password(&rules, &user, Secret::expose(&password))
        });
        if checking.await != Some(true) {
            return Err(self.fail(ip, Some(&login.user), "bad_credentials"));
        }
        let mut verified = self.verified();
        if verified.len() >= ADMIN_LOGINS_CACHED_MAX {
            verified.pop_front();
        }
        verified.push_back((entry, Instant::now()));
        Ok(())
    }
}
