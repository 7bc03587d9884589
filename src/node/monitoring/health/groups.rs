//! Finds the consumer groups, among those that this node coordinates, whose unread records
//! retention has deleted or may soon delete. Each *finding* is a problem in the node's health
//! report, and a *reading* is one group's measured lag on one topic.

use crate::background::lag::{GroupLag, Lags};
use purlin_admin_api::findings::listing;
use purlin_admin_api::health::Finding;
use purlin_admin_api::{findings as codes, span};

pub(super) fn findings(lags: &Lags) -> Vec<Finding> {
    let readings = lags.readings();
    let of_groups = |code, what, reason_of: fn(&GroupLag) -> Option<String>, advice| {
        let item = |reading: &GroupLag| {
            let reason = reason_of(reading)?;
            Some(format!("group {} on {} ({reason})", reading.group.escape_debug(), reading.topic))
        };
        listing(code, what, readings.iter().filter_map(item).collect(), advice)
    };
    let near = of_groups(
        codes::GROUP_RETENTION_NEAR,
        "retention may delete records that are not read yet",
        |reading| {
            let retention_risk = reading.retention_risk?;
            let when = match retention_risk.left_ms {
                Some(..1_000) => "from now on".to_owned(),
                Some(ms) => format!("in {} at the earliest", span::rounded(ms)),
                None => "soon".to_owned(),
            };
            Some(format!("{when}, by {}", retention_risk.limit))
        },
        "raise the topic's retention, add consumers, or delete a group that is not used",
    );
    let deleted = of_groups(
        codes::GROUP_RECORDS_DELETED,
        "records were deleted before they were read",
        |reading| {
            let count = reading.position.deleted_unread.filter(|_| reading.has_lost_recently)?;
            Some(format!("{count} offset{} in all", if count == 1 { "" } else { "s" }))
        },
        "raise the topic's retention, and produce them again if the group needs them",
    );
    near.into_iter().chain(deleted).collect()
}
