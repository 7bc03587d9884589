//! Says why a consumer group is behind. `purlin group describe` and the web console both show this
//! explanation.
//!
//! This file gathers the evidence, and `diagnosis` judges it without any I/O. Evidence is optional:
//! a right that the caller lacks, a node that does not respond, or a broker that is not Purlin
//! leaves out the causes that rest on it, and is no error.

mod diagnosis;
#[cfg(test)]
mod tests;
mod words;

use super::positions::GroupPositions;
use super::{Admin, GroupInfo, TopicPartition, TransactionFilter};
use crate::holds::Finder;
use diagnosis::Evidence;
use futures::future::BoxFuture;
use purlin_admin_api::load;
use purlin_base::types::ProducerId;
use serde::Serialize;
use std::collections::BTreeMap;
use std::time::Duration;

/// How far back a client's throttling is looked up.
const THROTTLING_WINDOW_MS: u64 = 60_000;
/// How long the coordinators may take to name the producers that have offsets pending.
const NAMES_WAIT_MAX: Duration = Duration::from_secs(2);

/// The kinds of causes, in the order in which they are listed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    /// An open transaction holds records back, or has the group's offsets pending.
    Transaction,
    NoMembers,
    /// A rebalance lasts long, or there are many.
    Rebalance,
    Quota,
    /// A member still owns partitions, but sends no heartbeats.
    MemberSilent,
    /// A member's offsets stand still while records wait.
    MemberStalled,
    /// A member was lost a short while ago.
    MemberLeft,
}

/// One reason why a group is behind. Its texts are printable.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Cause {
    pub kind: Kind,
    /// What is wrong, without a capital or a full stop.
    pub message: String,
    /// What to do about it, in whole sentences.
    pub advice: String,
    /// The command that deals with it, quoted for a shell.
    pub command: Option<String>,
    /// How long it has lasted.
    pub age_ms: Option<i64>,
    /// The first of the partitions that it affects, as `TOPIC-N`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub partitions: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub member: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub transactional_id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub producer_id: Option<i64>,
}

/// Why a group is behind, and what is not known about it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Explanation {
    /// It is empty for a group that keeps up, and for one that is merely slow.
    pub causes: Vec<Cause>,
    /// Why figures are unknown, or causes were left out. These are no alarms.
    pub notes: Vec<String>,
}

/// Explains a consumer group's `positions`. `holds` searches within the caller's rights. A group
/// without lag costs no request.
pub fn explain<'a>(
    admin: &'a Admin,
    holds: Finder<'a>,
    info: &'a GroupInfo,
    positions: &'a GroupPositions,
) -> BoxFuture<'a, Explanation> {
    Box::pin(async move {
        let suspects: Vec<TopicPartition> = diagnosis::partitions_to_search(positions);
        let (holds, clients, transactional_ids) = futures::join!(
            holds.in_partitions(&suspects),
            throttled_clients(admin, positions),
            pending_transactional_ids(admin, positions),
        );
        Evidence { info, positions, holds, clients, transactional_ids }.diagnose()
    })
}

/// The clients that quotas have delayed most, as far as the caller may see them.
async fn throttled_clients(admin: &Admin, positions: &GroupPositions) -> Vec<load::Client> {
    if positions.activity.is_none() || !diagnosis::may_be_throttled(positions) {
        return Vec::new();
    }
    let query = load::ClientQuery {
        sort: load::Sort::Throttling,
        window_ms: THROTTLING_WINDOW_MS,
        client_id: None,
        user: None,
        limit: 500,
    };
    admin.inspect().clients(&query).await.map(|found| found.value.clients).unwrap_or_default()
}

/// The transactional ids of the producers that have offsets of a stalled partition pending.
async fn pending_transactional_ids(
    admin: &Admin,
    positions: &GroupPositions,
) -> BTreeMap<i64, String> {
    let mut ids = BTreeMap::new();
    let pending = positions.partitions.values().filter_map(diagnosis::stalling_producer);
    let mut producer_ids: Vec<ProducerId> = pending.map(ProducerId).collect();
    producer_ids.dedup();
    if !producer_ids.is_empty() {
        let filter = TransactionFilter { producer_ids, ..TransactionFilter::default() };
        let listed = tokio::time::timeout(NAMES_WAIT_MAX, admin.list_transactions(&filter)).await;
        for listing in listed.ok().and_then(Result::ok).unwrap_or_default() {
            ids.insert(listing.producer_id.0, listing.transactional_id);
        }
    }
    ids
}
