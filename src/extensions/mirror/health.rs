//! What mirrors add to a node's health findings and metrics.

use super::fence::FenceFindings;
use super::node::Node;
use super::status::Overview;
use purlin_admin_api::findings::{self as codes, listing};
use purlin_admin_api::health::Finding;
use purlin_base::metrics::{Page, largest};
use purlin_metadata::Image;
use std::sync::Arc;

/// The findings about mirrored partitions whose copying has stopped, fails or lags.
pub(crate) fn copy_findings(node: &Arc<Node>) -> impl Iterator<Item = Finding> {
    let all = Overview::of(node);
    [
        listing(
            codes::MIRROR_STOPPED,
            "copying is stopped",
            all.stopped,
            "the copy is kept; see docs/operating/MIRRORS.md",
        ),
        listing(
            codes::MIRROR_FAILING,
            "copying fails",
            all.failing,
            "it continues once the cause is fixed",
        ),
        listing(
            codes::MIRROR_SOURCE_WRITTEN,
            "records were not copied",
            // These partitions were written at the source after this cluster took them over.
            all.written,
            "move that producer, and send its records again",
        ),
        listing(
            codes::MIRROR_LAGGING,
            "copies are behind",
            all.lagging,
            "check the network, --max-rate, and whether the mirror is paused",
        ),
        listing(
            codes::MIRROR_INCOMPLETE,
            "not everything is copied",
            all.incomplete,
            "see purlin mirror describe",
        ),
    ]
    .into_iter()
    .flatten()
}

/// The findings about whether the source cluster still accepts writes after a mirror's failover.
pub(crate) fn failover_findings(image: &Image) -> Vec<Finding> {
    // After a failover, the source is fenced so that it refuses writes. `imposed` lists the mirrors
    // of which this cluster is the fenced source. `returned` lists those whose source has come
    // back, and `open` those whose source is not fenced.
    let FenceFindings { imposed, returned, open } = FenceFindings::of(image);
    let next = "see docs/operating/MIRRORS.md";
    let all = [
        listing(codes::MIRROR_FENCED, "topics refuse writes", imposed, next),
        listing(codes::MIRROR_SOURCE_RETURNED, "a failover is not finished", returned, next),
        listing(codes::MIRROR_SOURCE_OPEN, "two sites may accept writes", open, next),
    ];
    all.into_iter().flatten().collect()
}

/// Exports the metrics of the mirrored partitions that this node leads.
pub(crate) fn export_metrics(node: &Arc<Node>, out: &mut Page) {
    let Overview { lags, bytes, .. } = Overview::of(node);
    let labels = ["mirror", "topic"];
    let records = largest(lags.iter().map(|(row, lag)| (row.clone(), lag.lag_records)));
    out.gauges(
        "purlin_mirror_lag_records",
        "Offsets up to the source's last known end; on the leaders.",
        labels,
        records,
    );
    let ages = largest(lags.into_iter().map(|(row, lag)| (row, (lag.lag_seconds * 1000.0) as u64)));
    out.gauges(
        "purlin_mirror_lag_seconds",
        "The copy has all that the source had this long ago.",
        labels,
        ages.into_iter().map(|(row, ms)| (row, ms as f64 / 1000.0)),
    );
    out.counters(
        "purlin_mirror_fetched_bytes",
        "Bytes of records from the source.",
        ["mirror"],
        bytes,
    );
}
