//! Findings of a node that cannot keep the catalog or the restore point in the bucket current.

use super::super::admin::Vitals;
use super::finding;
use crate::limits::backup::CATALOG_STALE_MS;
use crate::types::health::{Finding, Impact};
use std::time::Duration;

pub(super) fn findings(vitals: &Vitals) -> Option<Finding> {
    let limit = Duration::from_millis(CATALOG_STALE_MS);
    let Some((age, cause)) = vitals.catalog.updates.get().filter(|(age, _)| *age > limit) else {
        let (age, cause) = vitals.catalog.points.get().filter(|(age, _)| *age > limit)?;
        let message = format!(
            "no restore point has been completed for {} s, so a restore would lack later \
             transactions, group offsets and snapshots: {cause}; check the other findings",
            age.as_secs()
        );
        return Some(finding("restore_point_stale", Impact::Degraded, message));
    };
    let message = format!(
        "the catalog in the object store is {} s behind, so a restore would bring older offsets, \
         configs or users: {cause}; check the object store, and the leaders of internal topics",
        age.as_secs()
    );
    Some(finding("remote_catalog_stale", Impact::Degraded, message))
}
