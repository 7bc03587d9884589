//! Health findings about the things that decide when data expires: config defaults or object store
//! URLs that differ between nodes, and a wrong or unverified clock on this node.

use crate::membership::clock::{CheckedClock, ClockStatus};
use crate::replicas::reconcile::{Fetchers, Reconciler};
use purlin_admin_api::findings::{self as codes, listing};
use purlin_admin_api::health::Finding;
use purlin_base::env::clock::Clock as _;
use purlin_base::ordered::CollectTree as _;
use purlin_base::types::NodeId;
use purlin_metadata::Image;
use purlin_metadata::state::State;
use purlin_metadata::state::configs::defaults::{self, Difference};
use purlin_metadata::state::configs::remote_url;
use purlin_settings::broker::{REMOTE_URL, RETAINED_DEFAULTS};

/// The part of a finding that says what stops while this node's clock is unverified.
const SUSPENDED: &str = "time-based retention, compaction and the expiry of offsets, producers and transactional ids \
     are suspended here";

/// Reports config defaults that differ between nodes, and a wrong or unverified clock.
pub(crate) fn findings<F: Fetchers>(
    reconciler: &Reconciler<F>,
    image: &Image,
    clock: &CheckedClock,
) -> Vec<Finding> {
    let differences = defaults::differences(image.state(), reconciler.node, &reconciler.statics());
    let advice = match differences
        .iter()
        .any(|difference| difference.nodes.values().any(Vec::is_empty))
    {
        true => format!(
            "give all nodes the value that applies, or let it go with `purlin cluster config unset {}`, which may delete records",
            RETAINED_DEFAULTS
        ),
        false => "give all nodes the same settings".to_owned(),
    };
    // Differing defaults are only a warning, because they also occur during a rolling change of a
    // setting.
    let defaults = listing(
        codes::DEFAULTS_DIFFER,
        "the nodes' settings differ, and one value applies to all",
        differences.iter().map(describe).collect(),
        &advice,
    );
    let clock = match clock.status() {
        ClockStatus::Trusted | ClockStatus::Pending => None,
        ClockStatus::Unverified => Some(codes::CLOCK_UNVERIFIED.finding(format!(
            "no other node's clock can be read, so {SUSPENDED}; check the rpc ports"
        ))),
        ClockStatus::Wrong { ahead_ms } => {
            let seconds = (ahead_ms.unsigned_abs() + 500) / 1000;
            let side = if ahead_ms > 0 { "ahead of" } else { "behind" };
            let effect = match clock.is_trusted() {
                true => "it uses their time",
                false => {
                    "it stamps with the latest clock, deletes by the earliest, and expires no offsets or transactional ids"
                }
            };
            let message = format!(
                "its clock is {seconds} s {side} most other nodes, so {effect}; synchronise \
                 the clocks, for example with NTP"
            );
            Some(codes::CLOCK_WRONG.finding(message))
        }
    };
    defaults.into_iter().chain(clock).collect()
}

/// Formats a difference, as in `log.retention.ms=-1 (-1 on nodes 1,2,3; 604800000 on node 4)`.
fn describe(Difference { name, nodes, kept }: &Difference) -> String {
    let display = |value: &str| if value.is_empty() { "none".to_owned() } else { value.to_owned() };
    let describe_value = |(value, ids): (&String, &Vec<NodeId>)| {
        if ids.is_empty() {
            return format!("{} on a removed node", display(value));
        }
        let noun = if ids.len() == 1 { "node" } else { "nodes" };
        let ids: Vec<String> = ids.iter().map(NodeId::to_string).collect();
        format!("{} on {noun} {}", display(value), ids.join(","))
    };
    format!(
        "{name}={} ({})",
        display(kept),
        nodes.iter().map(describe_value).collect::<Vec<_>>().join("; ")
    )
}

/// Reports nodes whose settings name different object stores.
pub(super) fn differing_urls(state: &State) -> Option<Finding> {
    let votes = Some(remote_url::configured(state)).filter(|votes| votes.len() > 1)?;
    let nodes = votes.into_iter().map(|(url, ids)| (url.to_owned(), ids)).collect_tree();
    let kept = remote_url::in_force(state)?.to_owned();
    let message = format!(
        "the nodes name different object stores, and the most common one applies: {}; restart the \
         wrong nodes with the right URL",
        describe(&Difference { name: REMOTE_URL.name, nodes, kept })
    );
    Some(codes::REMOTE_URL_DIFFERS.finding(message))
}
