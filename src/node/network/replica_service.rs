//! Serves the fetches, reads and flush reports of followers.

use bytes::Bytes;
use purlin_replication::partition::serve::ReplicaServer;
use purlin_rpc::replica::{
    FetchRequest, FetchResponse, RangeRequest, ReplicaError, Report, ReportResponse,
};
use purlin_rpc::{Caller, ReplicaHandler};
use std::sync::Arc;

/// Answers followers.
#[derive(Debug)]
pub(crate) struct ReplicaService {
    pub(crate) server: Arc<ReplicaServer>,
}

impl ReplicaHandler for ReplicaService {
    async fn fetch(&self, caller: Caller, request: FetchRequest) -> FetchResponse {
        match caller.node {
            Some(node) => self.server.fetch_boxed(node, request).await,
            None => FetchResponse::refused(ReplicaError::NotReplica),
        }
    }

    async fn read_range(&self, caller: Caller, range: RangeRequest) -> Result<Bytes, ReplicaError> {
        caller.node.ok_or(ReplicaError::NotReplica)?;
        self.server.read_range(range).await
    }

    async fn report(&self, caller: Caller, report: Report) -> ReportResponse {
        match caller.node {
            Some(node) => self.server.report(node, &report),
            None => ReportResponse { error: Some(ReplicaError::NotReplica), failed: Vec::new() },
        }
    }
}
