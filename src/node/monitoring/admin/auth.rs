//! Logins on the admin port: HTTP Basic against the SCRAM users. Where no login is required, the
//! `Host` header must name this node instead, which stops DNS rebinding.

use super::Probes;
use axum::extract::{Extension, Request, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use purlin_broker::host_names;
use purlin_http_server::Peer;
use purlin_http_server::hosts::{self, ForeignHost};
use purlin_security::access::{Operation, Principal, Resource, Session};
use purlin_security::login::{BasicLogins, BasicRefusal};
use purlin_security::trust::{AdminCaller, AdminLogin};
use std::net::IpAddr;
use std::sync::Arc;

/// The listener name that logins on this port are given.
const LISTENER: &str = "admin";

/// The monitoring routes. They skip the `Host` check, because monitoring may call a node by any
/// name. They show topics and groups, so a login needs Describe on the cluster.
const MONITORING_ROUTES: [&str; 3] = ["/metrics", "/healthz", "/can-stop"];
/// The console logs out at this route. A browser forgets a Basic login only when another replaces
/// it, so the route accepts [`LOGGED_OUT`] and nothing else.
const LOGOUT_ROUTE: &str = "/api/v1/logout";
/// The `Authorization` of a browser that has logged out, `logged-out:logged-out`. Other routes
/// treat it as no login, so that it does not count as a wrong password.
const LOGGED_OUT: &str = "Basic bG9nZ2VkLW91dDpsb2dnZWQtb3V0";

/// The state of [`authenticate`].
pub(super) struct Logins {
    /// The state of the admin port. Its `sources` give access to the rest of the node, and are
    /// unset while the node starts.
    probes: Arc<Probes>,
    /// Whether callers must log in.
    is_required: bool,
    /// The host that the port is bound to.
    host: String,
    passwords: BasicLogins,
}

enum Rejection {
    Unauthenticated,
    Forbidden,
    /// The `Host` header is not a known name of this cluster.
    UnknownHost(ForeignHost),
    /// Too many logins from the caller's address have failed.
    Throttled,
    /// The request cannot be checked now. The text says why.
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
            Self::UnknownHost(host) => purlin_http::Error::from(host).into_response(),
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
    Extension(peer): Extension<Peer>,
    mut request: Request,
    next: Next,
) -> Response {
    let mut login = None;
    if logins.is_required {
        let value = request.headers_mut().remove(header::AUTHORIZATION);
        let ip = peer.ip();
        let path = request.uri().path().to_owned();
        let is_logged_out = value.as_ref().is_some_and(|value| value == LOGGED_OUT);
        if path == LOGOUT_ROUTE {
            return match is_logged_out {
                true => StatusCode::NO_CONTENT.into_response(),
                false => Rejection::Unauthenticated.into_response(),
            };
        }
        let value = value.filter(|_| !is_logged_out);
        match logins.check(ip, value.as_ref().map(|value| value.as_bytes()), &path).await {
            Ok(verified) => login = Some(verified),
            Err(rejection) => return rejection.into_response(),
        }
    } else if !MONITORING_ROUTES.contains(&request.uri().path())
        && let Err(rejection) = logins.check_host(request.headers())
    {
        return rejection.into_response();
    }
    request.extensions_mut().insert(AdminCaller { address: peer.address, login });
    next.run(request).await
}

impl Logins {
    pub(super) fn new(probes: Arc<Probes>, is_required: bool, host: String) -> Arc<Self> {
        Arc::new(Self { probes, is_required, host, passwords: BasicLogins::new(LISTENER) })
    }

    fn check_host(&self, headers: &HeaderMap) -> Result<(), Rejection> {
        let sources = self.probes.sources.get();
        let is_known = |name: &str| {
            hosts::leads_to(name, &self.host)
                || sources.is_some_and(|sources| host_names::is_known(&sources.handles, name))
        };
        hosts::check(headers, &is_known).map_err(|foreign| match sources {
            Some(_) => Rejection::UnknownHost(foreign),
            None => Rejection::Unavailable("the node is starting\n"),
        })
    }

    /// Verifies `value`, the `Authorization` header, and for a monitoring route also the user's
    /// ACLs.
    async fn check(
        &self,
        ip: IpAddr,
        value: Option<&[u8]>,
        path: &str,
    ) -> Result<AdminLogin, Rejection> {
        // Browsers always try without credentials first, so that is not a failed login.
        let value = value.ok_or(Rejection::Unauthenticated)?;
        // Logins are refused until a restarted node has replayed its metadata log, because it could
        // otherwise accept a user who was deleted.
        let sources = self
            .probes
            .sources
            .get()
            .filter(|sources| !sources.handles.metadata.has_outdated_access());
        let sources = sources.ok_or(Rejection::Unavailable("the node is starting\n"))?;
        let image = sources.handles.metadata.image();
        let login =
            self.passwords.check(ip, image.state().access(), value).await.map_err(|refusal| {
                match refusal {
                    BasicRefusal::Wrong => Rejection::Unauthenticated,
                    BasicRefusal::Throttled => Rejection::Throttled,
                    BasicRefusal::Busy => {
                        Rejection::Unavailable("too many logins are waiting; try again\n")
                    }
                }
            })?;
        if MONITORING_ROUTES.contains(&path) {
            let session = Session::new(Principal::user(&login.user), ip, LISTENER.into());
            let policy = sources.handles.config.access_policy();
            let enforced = sources.handles.enforced(&image);
            if !policy.authorize(enforced, &session, Operation::Describe, Resource::CLUSTER, path) {
                return Err(Rejection::Forbidden);
            }
        }
        Ok(login)
    }
}
