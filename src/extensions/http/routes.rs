//! The HTTP port's route table. Paths are matched segment by segment, which costs less than a
//! router's layers.

use crate::call::RequestTransport;
use crate::confluent::{consumers, produce};
use crate::read::{EVENT_STREAM, wants_events};
use crate::{Call, Caller, Error, Response, json, respond, tickets};
use axum::extract::Request;
use axum::http::{Method, StatusCode, header};
use futures::future::BoxFuture;
use percent_encoding::percent_decode_str;

type Handler = fn(Call) -> BoxFuture<'static, Result<Response, Error>>;

/// How the memory of a route's response is bounded.
#[derive(Clone, Copy)]
enum ResponseKind {
    /// The handler reserves the memory with [`crate::Memory`], before it reads or writes the
    /// records.
    Records,
    /// The response grows with the cluster. If there is no memory for it, it is dropped, and the
    /// handler runs again once memory is reserved. The handler must therefore take no body and
    /// change nothing.
    Listing,
    /// The request, or the consumer instance that it names, limits the response's size. Its memory
    /// is charged once it is built.
    Bounded,
}

pub(crate) struct Route {
    method: &'static str,
    /// `*` stands for one segment that is not empty.
    pattern: &'static str,
    /// Its label in metrics, which routes may share.
    label: &'static str,
    response_kind: ResponseKind,
    handler: Handler,
}

macro_rules! routes {
    ($($method:ident $pattern:literal $label:literal $response_kind:ident => $handler:path,)*) => {
        &[$(Route {
            method: stringify!($method),
            pattern: $pattern,
            label: $label,
            response_kind: ResponseKind::$response_kind,
            handler: |call| Box::pin($handler(call)),
        }),*]
    };
}

static ROUTES: &[Route] = routes! {
    // Writes.
    POST "/v1/topics/*/records" "produce" Records => crate::produce::post,

    // Reads.
    GET "/v1/topics/*/records" "read" Records => crate::read::get,
    POST "/v1/topics/*/tickets" "ticket" Bounded => tickets::issue,

    // Queues.
    POST "/v1/queues/*/receive" "receive" Records => crate::queues::receive,
    POST "/v1/queues/*/ack" "ack" Bounded => crate::queues::ack,

    // Consumer groups.
    GET "/v1/groups/*" "group" Listing => crate::groups::get,

    // The description of the routes above.
    GET "/v1/openapi.json" "openapi" Bounded => openapi,

    // Confluent's writes.
    POST "/topics/*" "v2_produce" Records => produce::v2::post,
    POST "/topics/*/partitions/*" "v2_produce" Records => produce::v2::post,
    GET "/v3/clusters" "v3_clusters" Bounded => produce::clusters::list,
    GET "/v3/clusters/*" "v3_clusters" Bounded => produce::clusters::get,
    POST "/v3/clusters/*/topics/*/records" "v3_produce" Records => produce::v3::post,
    GET "/kafka/v3/clusters" "v3_clusters" Bounded => produce::clusters::list,
    GET "/kafka/v3/clusters/*" "v3_clusters" Bounded => produce::clusters::get,
    POST "/kafka/v3/clusters/*/topics/*/records" "v3_produce" Records => produce::v3::post,

    // Confluent's metadata and consumers.
    GET "/brokers" "v2_metadata" Bounded => crate::confluent::topics::brokers,
    GET "/topics" "v2_metadata" Listing => crate::confluent::topics::list,
    GET "/topics/*" "v2_metadata" Listing => crate::confluent::topics::topic,
    GET "/topics/*/partitions" "v2_metadata" Listing => crate::confluent::topics::partitions,
    GET "/topics/*/partitions/*" "v2_metadata" Bounded => crate::confluent::topics::partition,
    GET "/topics/*/partitions/*/offsets" "v2_metadata" Bounded => crate::confluent::topics::offsets,
    POST "/consumers/*" "v2_consumer" Bounded => consumers::serve,
    DELETE "/consumers/*/instances/*" "v2_consumer" Bounded => consumers::serve,
    GET "/consumers/*/instances/*/subscription" "v2_consumer" Bounded => consumers::serve,
    POST "/consumers/*/instances/*/subscription" "v2_consumer" Bounded => consumers::serve,
    DELETE "/consumers/*/instances/*/subscription" "v2_consumer" Bounded => consumers::serve,
    GET "/consumers/*/instances/*/assignments" "v2_consumer" Bounded => consumers::serve,
    POST "/consumers/*/instances/*/assignments" "v2_consumer" Bounded => consumers::serve,
    GET "/consumers/*/instances/*/records" "v2_records" Records => consumers::serve,
    GET "/consumers/*/instances/*/offsets" "v2_consumer" Bounded => consumers::serve,
    POST "/consumers/*/instances/*/offsets" "v2_consumer" Bounded => consumers::serve,
    POST "/consumers/*/instances/*/positions" "v2_consumer" Bounded => consumers::serve,
    POST "/consumers/*/instances/*/positions/beginning" "v2_consumer" Bounded => consumers::serve,
    POST "/consumers/*/instances/*/positions/end" "v2_consumer" Bounded => consumers::serve,
};

/// The route at which another node redeems a ticket that this node issued. A ticket is a login for
/// one read, which fits in a URL.
static REDEEM_TICKET_ROUTE: Route = Route {
    method: "POST",
    pattern: tickets::REDEEM_PATH,
    label: "ticket",
    response_kind: ResponseKind::Bounded,
    handler: |call| Box::pin(tickets::redeem_for_node(call)),
};

fn openapi(call: Call) -> impl Future<Output = Result<Response, Error>> {
    std::future::ready(call.params(&[]).map(|_| json(include_str!("openapi.json"))))
}

/// The name under which a caller is counted when the permits for listings and the memory for
/// responses are shared among callers.
fn memory_owner(caller: &Caller) -> String {
    purlin_http_server::owner(caller.principal().name(), caller.address())
}

fn segments(path: &str) -> impl Iterator<Item = &str> {
    path.strip_suffix('/').unwrap_or(path).split('/')
}

impl Route {
    pub(crate) fn label(&self) -> &'static str {
        self.label
    }

    pub(crate) async fn call(
        &self,
        request: Request,
        caller: Caller,
        transport: RequestTransport,
    ) -> Result<Response, Error> {
        let (head, body) = request.into_parts();
        let path_params = self.path_params(head.uri.path())?;
        let call = Call::new(head, body, path_params, caller, transport);
        match self.response_kind {
            ResponseKind::Records => (self.handler)(call).await,
            ResponseKind::Listing => Box::pin(self.run_listing(call)).await,
            ResponseKind::Bounded => Box::pin(self.run_and_charge(call)).await,
        }
    }

    /// Runs a `Listing` handler within the caller's share of listings and response memory.
    async fn run_listing(&self, call: Call) -> Result<Response, Error> {
        let port = call.port();
        let build = || (self.handler)(call.without_body());
        port.responses().build(&memory_owner(call.caller()), Some(port.listings()), build).await
    }

    /// Runs a `Bounded` handler, and then charges its response to the caller's share of memory.
    async fn run_and_charge(&self, call: Call) -> Result<Response, Error> {
        let caller = call.caller().clone();
        let response = (self.handler)(call).await?;
        let owner = memory_owner(&caller);
        caller.port().responses().charge(&owner, response).await.map_err(Error::response_lost)
    }

    fn matches(&self, path: &str) -> bool {
        let mut actual = segments(path);
        let fits = |expected| {
            actual.next().is_some_and(|segment| {
                segment == expected || (expected == "*" && !segment.is_empty())
            })
        };
        segments(self.pattern).all(fits) && actual.next().is_none()
    }

    /// The decoded segments of `path` that match the pattern's wildcards.
    fn path_params(&self, path: &str) -> Result<Vec<String>, Error> {
        let wildcards =
            segments(self.pattern).zip(segments(path)).filter(|(wanted, _)| *wanted == "*");
        let path_params =
            wildcards.map(|(_, name)| percent_decode_str(name).decode_utf8().map(String::from));
        path_params
            .collect::<Result<_, _>>()
            .map_err(|_| Error::bad_request("the path is not UTF-8"))
    }
}

pub(crate) fn find(method: &Method, path: &str) -> Option<&'static Route> {
    ROUTES.iter().find(|route| route.method == routing_method(method) && route.matches(path))
}

/// As [`find`], with the route that only other nodes may use.
pub(crate) fn find_forwarded(method: &Method, path: &str) -> Option<&'static Route> {
    find(method, path).or_else(|| REDEEM_TICKET_ROUTE.matches(path).then_some(&REDEEM_TICKET_ROUTE))
}

/// `HEAD` is served as `GET`, and the server leaves out the body.
fn routing_method(method: &Method) -> &str {
    if method == Method::HEAD { "GET" } else { method.as_str() }
}

/// The response to a request that has no route.
pub(crate) fn unknown(request: &Request) -> Response {
    let error_format = ErrorFormat::of(request);
    let advice = "/v1/openapi.json lists the routes.";
    let others = ROUTES.iter().filter(|route| route.matches(request.uri().path()));
    let methods =
        others.map(|route| route.method).collect::<Vec<_>>().join(", ").replace("GET", "GET, HEAD");
    if methods.is_empty() {
        return error_format.render(Error::not_found("there is no such route").with_advice(advice));
    }
    let status = StatusCode::METHOD_NOT_ALLOWED;
    let message = format!("this route takes {methods}");
    let mut response =
        error_format.render(Error::new(status, "method_not_allowed", message, advice));
    response
        .headers_mut()
        .insert(header::ALLOW, methods.parse().expect("invariant: methods are ASCII"));
    response
}

/// How the sender of a request expects errors to be formatted.
#[derive(Debug, Clone, Copy)]
pub(crate) enum ErrorFormat {
    /// The JSON format of Purlin's own routes.
    Native,
    /// For server-sent events. A retriable error is sent as a 200 stream that ends at once, because
    /// a browser's `EventSource` reconnects after that, but never after an error status.
    Events,
    /// The format of Confluent's REST Proxy, with this content type.
    Confluent { media_type: &'static str },
}

impl ErrorFormat {
    pub(crate) fn of(request: &Request) -> Self {
        match segments(request.uri().path()).nth(1) {
            Some("topics" | "brokers" | "consumers") => {
                Self::Confluent { media_type: "application/vnd.kafka.v2+json" }
            }
            Some("v3" | "kafka") => Self::Confluent { media_type: "application/json" },
            _ if routing_method(request.method()) == "GET" && wants_events(request.headers()) => {
                Self::Events
            }
            _ => Self::Native,
        }
    }

    pub(crate) fn render(self, error: Error) -> Response {
        match self {
            Self::Confluent { media_type } => error.into_confluent_response(media_type),
            Self::Events if error.is_retriable() => {
                respond(StatusCode::OK, EVENT_STREAM, format!(": {}\n\n", error.to_json()))
            }
            Self::Events | Self::Native => error.into_response(),
        }
    }
}
