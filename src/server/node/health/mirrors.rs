//! Findings about mirrors.

use super::partitions::listing;
use crate::mirror::Overview;
use crate::node::admin::Vitals;
use crate::types::health::Finding;
use crate::types::health::Impact::{Degraded, Notice};

pub(super) fn findings(vitals: &Vitals) -> impl Iterator<Item = Finding> {
    let all = Overview::of(&vitals.mirrors);
    [
        listing(
            "mirror_stopped",
            Degraded,
            "copying is stopped",
            all.stopped,
            "the copy is kept; see docs/operating/MIRRORS.md",
        ),
        listing(
            "mirror_failing",
            Degraded,
            "copying fails",
            all.failing,
            "it continues once the cause is fixed",
        ),
        listing(
            "mirror_source_written",
            Degraded,
            "records were not copied",
            all.written,
            "move that producer, and send its records again",
        ),
        listing(
            "mirror_lagging",
            Notice,
            "copies are behind",
            all.lagging,
            "check the network, --max-rate, and whether the mirror is paused",
        ),
        listing(
            "mirror_incomplete",
            Notice,
            "not everything is copied",
            all.incomplete,
            "see purlin mirror describe",
        ),
    ]
    .into_iter()
    .flatten()
}
