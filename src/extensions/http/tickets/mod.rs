//! Tickets: a login for one HTTP read of a topic. It fits in a URL, because a browser's
//! `EventSource` cannot send an `Authorization` header.
//!
//! ```text
//! ticket = the issuing node | its number there | a secret
//! ```
//!
//! Invariants:
//! - Only the issuing node knows a ticket, in its memory. Other nodes ask that node to redeem (use
//!   up) the ticket, so the ticket works only once in the whole cluster.
//! - No error or log line quotes a ticket.

mod store;

use crate::call::RequestTransport;
use crate::error::BAD_TICKET;
use crate::{Call, Caller, Error, Params, Port, Response, json};
use axum::body::{Body, to_bytes};
use axum::extract::Request;
use axum::http::{Method, StatusCode, Uri};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use purlin_base::env::sync::Mutex;
use purlin_base::metrics;
use purlin_base::types::NodeId;
use purlin_http_server::{Guard, Login, LoginError, Peer, Voucher};
use purlin_security::access::{self, Operation, Principal, Resource, audit};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::{Duration, Instant};
use store::{LIFETIME, Secret, TicketStore};
use tokio::time::timeout;

/// The route at which the issuing node redeems a ticket for another node. Clients cannot reach it.
pub(crate) const REDEEM_PATH: &str = "/tickets/redeem";

const REDEEM_TIMEOUT: Duration = Duration::from_secs(5);

/// The topic and the parameters of a read. A ticket fixes them, and they are then stored in the
/// `extensions` of the request that has used the ticket.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Scope {
    pub(crate) topic: String,
    /// The read's parameter `key`: the record key that it asks for.
    pub(crate) key: Option<Vec<u8>>,
    /// Whether records are decoded with their schemas.
    pub(crate) decodes: bool,
}

impl Scope {
    /// The scope of a request: that of its ticket if it used one, and otherwise that of its path
    /// and parameters.
    pub(crate) fn of(call: &Call, params: &Params) -> Result<Self, Error> {
        let topic = call.name(0).to_owned();
        match call.head().extensions.get::<Self>() {
            None => {
                let key = params.bytes("key")?.map(<[u8]>::to_vec);
                Ok(Self { topic, key, decodes: params.flag("decode")? })
            }
            Some(ticket_scope) if ticket_scope.topic != topic => {
                Err(Error::forbidden("this ticket is for another topic")
                    .with_advice("Get a ticket for this topic."))
            }
            Some(_) if params.has("key") || params.has("decode") => {
                Err(Error::bad_request("the ticket decides key and decode")
                    .with_advice("Give these parameters when you get the ticket."))
            }
            Some(ticket_scope) => Ok(ticket_scope.clone()),
        }
    }
}

/// The login and the read that a ticket grants. A `Voucher` is a verified login in a form that
/// another node can take over.
type Grant = (Voucher, Scope);

/// A parsed ticket. It has no `Debug`, so that it cannot reach a log.
struct Ticket {
    node: NodeId,
    /// The number under which the issuing node, `node`, keeps the ticket.
    number: u64,
    secret: Secret,
}

impl Ticket {
    fn text(&self) -> String {
        let parts = [&self.node.0.to_be_bytes()[..], &self.number.to_be_bytes(), &self.secret];
        URL_SAFE_NO_PAD.encode(parts.concat())
    }

    fn parse(text: &[u8]) -> Option<Self> {
        let bytes = URL_SAFE_NO_PAD.decode(text).ok()?;
        let (node, rest) = bytes.split_first_chunk()?;
        let (number, secret) = rest.split_first_chunk()?;
        Some(Self {
            node: NodeId(i32::from_be_bytes(*node)),
            number: u64::from_be_bytes(*number),
            secret: secret.try_into().ok()?,
        })
    }

    /// Uses up a ticket that this node issued, and returns its `Grant` as JSON.
    fn redeem_here(&self, port: &Port) -> Option<Bytes> {
        port.state::<IssuedTickets>().0.lock().redeem(Instant::now(), self.number, &self.secret)
    }

    /// Uses up the ticket at the node that issued it, and returns its `Grant` as JSON. `None` means
    /// that the ticket is used, expired or unknown. `bearer` is the client that presents it, which
    /// is still anonymous.
    async fn redeem(&self, bearer: Caller) -> Result<Option<Bytes>, Error> {
        if self.node == bearer.port().host().node_id() {
            return Ok(self.redeem_here(bearer.port()));
        }
        let (mut head, ()) = Request::new(()).into_parts();
        (head.method, head.uri) = (Method::POST, Uri::from_static(REDEEM_PATH));
        let transport = RequestTransport { is_tls: false, is_forwarded: false };
        let call = Call::new(head, Body::empty(), Vec::new(), bearer, transport);
        let result = timeout(REDEEM_TIMEOUT, call.forward(self.node, self.text().into())).await;
        match result.ok().and_then(Result::ok) {
            Some(response) if response.status() == StatusCode::OK => {
                Ok(to_bytes(response.into_body(), usize::MAX).await.ok())
            }
            Some(response) if response.status() == StatusCode::NOT_FOUND => Ok(None),
            _ => Err(Error::unavailable("the node that has issued this ticket does not respond")
                .with_advice("Get a new ticket.")),
        }
    }
}

/// The tickets that this node has issued, and that are not used yet.
#[derive(Default)]
struct IssuedTickets(Mutex<TicketStore>);

/// `POST /v1/topics/T/tickets`
pub(crate) fn issue(call: Call) -> impl Future<Output = Result<Response, Error>> {
    std::future::ready(new_ticket(&call).map(|ticket| {
        json(format!(r#"{{"ticket":"{}","expires_in":{}}}"#, ticket.text(), LIFETIME.as_secs()))
    }))
}

fn new_ticket(call: &Call) -> Result<Ticket, Error> {
    let scope = Scope::of(call, &call.params(&["key", "decode"])?)?;
    let caller = call.caller();
    caller.require(Operation::Read, Resource::topic(&scope.topic))?;
    let grant: Grant = (caller.login().to_voucher(), scope);
    let grant = serde_json::to_vec(&grant).expect("invariant: a grant has no maps");
    let mut secret = Secret::default();
    aws_lc_rs::rand::fill(&mut secret)
        .map_err(|_| Error::unavailable("this node has no random numbers"))?;
    let issued = call.port().state::<IssuedTickets>();
    let grant = grant.into_boxed_slice().into();
    let number = issued.0.lock().issue(Instant::now(), caller.principal(), secret, grant);
    let number = number.map_err(|wait| {
        Error::busy("this user has too many unused tickets")
            .with_advice("Get a ticket only just before its read.")
            .retry_after(wait)
    })?;
    Ok(Ticket { node: call.host().node_id(), number, secret })
}

/// Serves [`REDEEM_PATH`], whose body is the ticket.
pub(crate) async fn redeem_for_node(call: Call) -> Result<Response, Error> {
    let grant =
        Ticket::parse(&call.body().await?).and_then(|ticket| ticket.redeem_here(call.port()));
    grant.map(json).ok_or_else(|| Error::not_found("there is no such ticket"))
}

/// The parameter `ticket` of a request.
pub(crate) fn from_query(uri: &Uri) -> Option<&str> {
    uri.query()?.split('&').find_map(|pair| pair.strip_prefix("ticket="))
}

/// Uses up a ticket. The client that presents it then reads as the user to whom it was issued, but
/// from its own address.
pub(crate) async fn authenticate_with_ticket(
    port: &Arc<Port>,
    guard: &Guard,
    peer: &Peer,
    text: &str,
) -> Result<(Caller, Scope), Error> {
    let refuse = |cause: &str| {
        metrics::authentication_failed("ticket", "bad_credentials");
        audit::login_failed(peer.ip(), guard.name, "ticket", None, cause);
        Error::new(StatusCode::UNAUTHORIZED, BAD_TICKET, cause, "Get a new ticket for each read.")
    };
    let ticket = Ticket::parse(text.as_bytes()).ok_or_else(|| refuse("this is not a ticket"))?;
    let bearer = access::Session::new(Principal::anonymous(), peer.ip(), guard.name.into());
    let grant = ticket.redeem(Caller::new(Arc::clone(port), Login::delegated(bearer))).await?;
    let (voucher, scope): Grant = grant
        .and_then(|grant| serde_json::from_slice(&grant).ok())
        .ok_or_else(|| refuse("the ticket is used, has expired, or is unknown"))?;
    match guard.redeem_voucher(&|| port.host().rules(), peer.ip(), voucher) {
        Ok(login) => Ok((Caller::new(Arc::clone(port), login), scope)),
        Err(LoginError::Unauthenticated(cause)) => Err(refuse(&cause)),
        Err(error) => Err(error.into()),
    }
}
