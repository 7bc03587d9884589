//! Serves the queries about this node's load, clients and slow requests, and about the cluster's
//! events. Anybody may ask, and gets only what the ACLs let them describe.

use super::activity::{Reader, Report};
use super::call::Call;
use super::commands::{self, Input, Outcome};
use purlin_admin_api::inspect::{Query, Reply};
use purlin_admin_api::load::{ROWS_MAX, View};
use purlin_base::protocol::ErrorCode;
use purlin_security::access::{Operation, Resource};

/// The memory of a usual row, both as a structure and as JSON.
const ROW_BYTES: usize = 1024;

/// Denials are not audited, because the caller has asked for none of the things that are left out.
impl Reader for Call {
    fn user(&self) -> &str {
        self.session.principal.name()
    }

    fn is_restricted(&self) -> bool {
        self.access.is_restricted()
    }

    fn may_describe_cluster(&self) -> bool {
        self.access.allows(Operation::Describe, Resource::CLUSTER)
    }

    fn may_describe_topic(&self, topic: &str) -> bool {
        self.access.may_list_topic(topic)
    }

    fn may_describe_group(&self, group: &str) -> bool {
        self.access.allows(Operation::Describe, Resource::group(group))
    }
}

pub(super) async fn serve(Input { broker, call, json, .. }: Input<'_>) -> Outcome {
    let query: Query = serde_json::from_slice(json).map_err(|error| {
        (ErrorCode::InvalidRequest, format!("this node does not understand the query: {error}"))
    })?;
    let rows = match &query {
        // This view also lists reads and members, which the limit does not cover.
        Query::Load(query) if query.view == View::Groups => ROWS_MAX,
        Query::Load(query) => query.limit,
        Query::Clients(query) => query.limit,
        Query::Slow(query) => query.limit,
        Query::Events(query) => query.limit,
    };
    let pools = &broker.hooks.pools;
    // This covers the reply while it is built. The response is charged once it is encoded.
    let reserving =
        pools.responses.reserve(call.owner(&call.client_host), rows.min(ROWS_MAX) * ROW_BYTES);
    let _reservation = call.trace.memory(reserving).await;
    let build = || {
        let context = &broker.context;
        let image = context.metadata.image();
        let report = Report {
            activity: &broker.hooks.activity,
            reader: call,
            image: &image,
            node: context.node_id,
            data_dir: &context.data_dir,
            now: context.clock.now(),
        };
        commands::reply(&match &query {
            Query::Load(query) => Reply::Load(report.load(query)),
            Query::Clients(query) => Reply::Clients(report.clients(query)),
            Query::Slow(query) => Reply::Slow(report.slow(query)),
            Query::Events(query) => Reply::Events(super::events::page(broker, call, query)),
        })
    };
    pools.builders.run("inspect", build).await
}
