//! `/can-stop`: whether this node, other nodes or a rack can stop now without causing an outage.

use super::Probes;
use axum::extract::{RawQuery, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use purlin_base::types::NodeId;
use purlin_http::{Error, Params};
use purlin_metadata::state::stop_cost::{StopCheckRequest, StopCheckResponse, Target};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The largest value of the `wait` parameter, for which a request waits until stopping is safe. The
/// wait and its last check must end before the admin port of a secure node closes the connection as
/// idle.
const WAIT_MAX: Duration = Duration::from_secs(25);
const CHECK_EVERY: Duration = Duration::from_millis(500);

/// The query of a request.
#[derive(Debug, PartialEq, Eq)]
struct Query {
    /// `None` stands for the node that is asked.
    target: Option<Target>,
    wait: Duration,
    /// Whether the nodes may stop although that causes an outage which no waiting can avoid.
    allows_unavoidable: bool,
}

impl Query {
    fn parse(text: &str) -> Result<Self, String> {
        let cause = |error: Error| error.message().to_owned();
        let params =
            Params::parse(text, &["nodes", "rack", "wait", "allow-unavoidable"]).map_err(cause)?;
        let target =
            match (params.text("nodes").map_err(cause)?, params.text("rack").map_err(cause)?) {
                (Some(_), Some(_)) => return Err("give nodes or rack, not both".to_owned()),
                (Some(list), None) => {
                    let ids: Option<Vec<NodeId>> =
                        list.split(',').map(|id| id.trim().parse().ok().map(NodeId)).collect();
                    Some(Target::Nodes(ids.ok_or("nodes must be ids with commas between them")?))
                }
                (None, rack) => rack.map(|rack| Target::Rack(rack.to_owned())),
            };
        let wait = params.duration("wait").map_err(cause)?.unwrap_or_default();
        if wait > WAIT_MAX {
            return Err(format!(
                "wait may be at most {WAIT_MAX:?}; repeat the request to wait longer"
            ));
        }
        let allows_unavoidable = params.flag("allow-unavoidable").map_err(cause)?;
        Ok(Self { target, wait, allows_unavoidable })
    }
}

pub(super) async fn respond(
    State(probes): State<Arc<Probes>>,
    RawQuery(query): RawQuery,
) -> Response {
    let query = match Query::parse(query.as_deref().unwrap_or_default()) {
        Ok(query) => query,
        Err(cause) => return Error::bad_request(cause).into_response(),
    };
    let deadline = Instant::now() + query.wait;
    let decision = loop {
        // `sources` is unset until the node has started. `stage` then says how far it has got.
        let response = match probes.sources.get() {
            Some(sources) => {
                let this_node = || Target::Nodes(vec![sources.broker.node_id()]);
                let request = StopCheckRequest::new(query.target.clone().unwrap_or_else(this_node));
                sources.handles.metadata.stop_check(request).await
            }
            None => StopCheckResponse::Unknown(probes.stage.to_owned()),
        };
        match response.decision(query.allows_unavoidable) {
            Err(cause) => return Error::not_found(cause).into_response(),
            Ok(decision) if !decision.waiting_helps || Instant::now() + CHECK_EVERY > deadline => {
                break decision;
            }
            Ok(_) => {}
        }
        sleep(CHECK_EVERY).await;
    };
    let code = if decision.can_stop { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    let body = serde_json::to_string_pretty(&decision).expect("invariant: plain data");
    (code, [(header::CONTENT_TYPE, "application/json")], body + "\n").into_response()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_query_names_nodes_or_a_rack_and_a_bounded_wait() {
        let plain = Query { target: None, wait: Duration::ZERO, allows_unavoidable: false };
        assert_eq!(Query::parse(""), Ok(plain));
        let target = Some(Target::Nodes(vec![NodeId(1), NodeId(2)]));
        let full = Query { target, wait: Duration::from_secs(20), allows_unavoidable: true };
        assert_eq!(Query::parse("nodes=1,2&wait=20s&allow-unavoidable"), Ok(full));
        assert_eq!(Query::parse("rack=a%20b").unwrap().target, Some(Target::Rack("a b".into())));
        for wrong in ["nodes=1&rack=a", "nodes=", "nodes=one", "node=1", "wait=26s"] {
            assert!(Query::parse(wrong).is_err(), "{wrong}");
        }
    }
}
