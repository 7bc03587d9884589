//! Findings about mirrors.

use super::partitions::listing;
use purlin_admin_api::findings as codes;
use purlin_admin_api::health::Finding;
use purlin_mirror::status::Overview;
use std::sync::Arc;

pub(super) fn findings(mirrors: &Arc<purlin_mirror::Node>) -> impl Iterator<Item = Finding> {
    let all = Overview::of(mirrors);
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
