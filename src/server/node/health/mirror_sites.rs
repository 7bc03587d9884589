//! Findings about the two sites of a mirror that has failed over.

use super::partitions::listing;
use crate::metadata::Image;
use crate::mirror::Fences;
use crate::types::findings as codes;
use crate::types::health::Finding;

pub(super) fn findings(image: &Image) -> Vec<Finding> {
    let Fences { imposed, returned, withheld } = Fences::of(image);
    let all = [
        listing(
            codes::MIRROR_FENCED,
            "topics refuse writes",
            imposed,
            "run purlin mirror failback against that cluster, or purlin mirror delete here to accept writes again",
        ),
        listing(
            codes::MIRROR_SOURCE_RETURNED,
            "a failover is not finished",
            returned,
            "run purlin mirror failback, or purlin mirror delete to give that site up",
        ),
        listing(
            codes::MIRROR_SOURCE_OPEN,
            "two sites can be written",
            withheld,
            "after a rehearsal, delete the mirror; otherwise run purlin mirror failover --fence-source",
        ),
    ];
    all.into_iter().flatten().collect()
}
