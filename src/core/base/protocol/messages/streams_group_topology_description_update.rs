//! StreamsGroupTopologyDescriptionUpdate: uploads an application's processor graph (KIP-1331).

use crate::protocol::schema::{request, schema};
use crate::protocol::{ErrorCode, Str};

request!(
    StreamsGroupTopologyDescriptionUpdateRequest => StreamsGroupTopologyDescriptionUpdateResponse,
    StreamsGroupTopologyDescriptionUpdate, 0..=0, flexible 0
);

request!(@message Graph, 0);

schema! {
    /// An upload, which a heartbeat has asked for.
    struct StreamsGroupTopologyDescriptionUpdateRequest {
        /// The group.
        group_id: Str, 0..;
        /// The sender.
        member_id: Str, 0..;
        /// The version that is described.
        topology_epoch: i32, 0..;
        /// The description.
        topology_description: Graph, 0..;
    }

    /// The processors of an application.
    struct Graph {
        /// By subtopology.
        subtopologies: Vec<Subgraph>, 0..;
        /// Those that every instance runs.
        global_stores: Vec<GlobalStore>, 0..;
    }

    /// The processors of a subtopology.
    struct Subgraph {
        /// The subtopology.
        subtopology_id: Str, 0..;
        /// Its processors.
        nodes: Vec<GraphNode>, 0..;
    }

    /// A store that every instance has whole.
    struct GlobalStore {
        /// Reads its topic.
        source: GraphNode, 0..;
        /// Fills it.
        processor: GraphNode, 0..;
    }

    /// One processor.
    struct GraphNode {
        /// Its name.
        name: Str, 0..;
        /// 1 source, 2 processor, 3 sink.
        node_type: i8, 0..;
        /// What a source reads.
        source_topics: Vec<Str>, 0..;
        /// What a sink writes, if that is fixed.
        sink_topic: Option<Str>, 0.., nullable 0..;
        /// The stores that it uses.
        stores: Vec<Str>, 0..;
        /// The nodes that it feeds.
        successors: Vec<Str>, 0..;
    }

    /// The outcome.
    struct StreamsGroupTopologyDescriptionUpdateResponse {
        /// The delay that a quota imposes, in milliseconds.
        throttle_time_ms: i32, 0..;
        /// The error, if any.
        error_code: ErrorCode, 0..;
        /// Its explanation.
        error_message: Option<Str>, 0.., nullable 0..;
    }
}
