//! Findings about the two sites of a mirror that has failed over.

use super::partitions::listing;
use purlin_admin_api::findings as codes;
use purlin_admin_api::health::Finding;
use purlin_metadata::Image;
use purlin_mirror::fence::Fences;

pub(super) fn findings(image: &Image) -> Vec<Finding> {
    let Fences { imposed, returned, open } = Fences::of(image);
    let next = "see docs/operating/MIRRORS.md";
    let all = [
        listing(codes::MIRROR_FENCED, "topics refuse writes", imposed, next),
        listing(codes::MIRROR_SOURCE_RETURNED, "a failover is not finished", returned, next),
        listing(codes::MIRROR_SOURCE_OPEN, "two sites may accept writes", open, next),
    ];
    all.into_iter().flatten().collect()
}
