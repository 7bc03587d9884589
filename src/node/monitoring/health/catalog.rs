//! Findings of a node that cannot keep the catalog or the restore point in the bucket current.

use super::super::services::Services;
use purlin_admin_api::findings as codes;
use purlin_admin_api::health::Finding;
use purlin_catalog::limits::CATALOG_STALE_MS;
use std::time::Duration;

pub(super) fn findings(services: &Services) -> Option<Finding> {
    let held = super::remote::held_retention(services);
    let limit = Duration::from_millis(CATALOG_STALE_MS);
    let Some((age, cause)) = services.catalog.shared.updates.get().filter(|(age, _)| *age > limit)
    else {
        let (age, cause) = services.catalog.shared.points.get().filter(|(age, _)| *age > limit)?;
        let message = format!(
            "no restore point has saved every topic for {} s, so a restore would lack later \
             transactions, group offsets and snapshots: {cause}; check the other findings{held}",
            age.as_secs()
        );
        return Some(codes::RESTORE_POINT_STALE.finding(message));
    };
    let message = format!(
        "the catalog in the object store is {} s behind, so a restore would bring older offsets, \
         configs or users: {cause}; check the object store, and the leaders of internal topics{held}",
        age.as_secs()
    );
    Some(codes::REMOTE_CATALOG_STALE.finding(message))
}
