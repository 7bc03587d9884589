//! Compares the client quotas of a mirror's source cluster with this cluster's. A mirror copies no
//! quota, because a default quota would also throttle this cluster's own clients. The *readiness
//! report* lists what still differs before the *cut-over*, at which clients move to this cluster.

use crate::api::items::{Item, ItemState};
use crate::error::Result;
use crate::node::Task;
use crate::source::{Source, is_denied, visibility};
use purlin_base::types::text::shell_word;
use purlin_client_core::bulk::or_empty;
use purlin_metadata::state::mirror::Settings;
use purlin_security::access::{Quota, QuotaKind};

/// Returns an item of the mirror's readiness report for each quota of the source.
pub(crate) async fn compare(task: &Task, source: &Source) -> Result<Vec<Item>> {
    if source.settings.without_access {
        return Ok(Vec::new());
    }
    let quotas = match or_empty(source.admin.quotas().list().await) {
        Err(error) if is_denied(&error) => {
            let cause = "quotas are not compared: the mirror's user needs DescribeConfigs on the source cluster";
            return Ok(vec![Item::left_out("quotas", cause)]);
        }
        quotas => quotas?,
    };
    let image = task.node.image();
    let client_id = &source.cluster.options().client_id;
    let local_rate = |quota: &Quota| {
        image.state().access().quota(&quota.entity, quota.kind).map(|value| value.get())
    };
    Ok(quotas
        .iter()
        .map(|quota| compare_quota(quota, local_rate(quota), &source.settings, client_id))
        .collect())
}

/// Compares one quota of the source with its rate here. A difference blocks the cut-over
/// (`LeftOut`), unless the quota may exist only to throttle the mirror (`Noted`). `client_id` is
/// the id with which the mirror connects to the source.
fn compare_quota(
    quota: &Quota,
    local_rate: Option<f64>,
    settings: &Settings,
    client_id: &str,
) -> Item {
    let key = quota.kind.key();
    let rate = quota.rate.get();
    let parts = Vec::from_iter(quota.entity.parts());
    let entity = parts.iter().map(|(kind, name)| format!("{kind}={}:", name.unwrap_or_default()));
    let name = format!("quota:{}{key}", String::from_iter(entity));
    let flags = parts.iter().map(|(kind, name)| match name {
        Some(name) => format!(" --{kind}={}", shell_word(name)),
        None => format!(" --default-{kind}"),
    });
    let command = format!("purlin quota set{} {key}={rate}", String::from_iter(flags));
    let matches_mirror = parts.iter().all(|(kind, name)| match *kind {
        "user" => name.is_none_or(|user| visibility::is_login(settings, user)),
        _ => name.is_none_or(|name| name == client_id),
    });
    let is_for_mirror = matches_mirror
        && (matches!(quota.kind, QuotaKind::Fetch | QuotaKind::Request)
            || parts.iter().any(|(_, name)| name.is_some()));
    match local_rate {
        Some(local_rate) if local_rate.total_cmp(&rate).is_eq() => Item::equal(name),
        Some(local_rate) => Item::new(
            if is_for_mirror { ItemState::Noted } else { ItemState::LeftOut },
            name,
            format!("it is set to {local_rate} here; for the source's value, run {command}"),
        ),
        None if is_for_mirror => Item::noted(
            name,
            format!("it throttles the mirror; if it is also meant for others, run {command}"),
        ),
        None => Item::left_out(name, format!("quotas are not copied; run {command}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use purlin_security::access::Entity;

    #[test]
    fn a_missing_or_different_quota_is_a_gap_unless_it_throttles_the_mirror() {
        let is_gap = |part, kind: QuotaKind, own| {
            let entity = Entity::from_parts([part]).expect("valid");
            let rate = kind.rate(5.0).expect("valid");
            compare_quota(&Quota { entity, kind, rate }, own, &Settings::default(), "mirror")
                .is_gap()
        };
        assert!(is_gap(("user", Some("bob")), QuotaKind::Fetch, None));
        assert!(is_gap(("user", None), QuotaKind::Produce, None));
        assert!(is_gap(("user", Some("bob")), QuotaKind::Fetch, Some(9.0)));
        assert!(!is_gap(("user", Some("bob")), QuotaKind::Fetch, Some(5.0)));
        assert!(!is_gap(("user", None), QuotaKind::Fetch, Some(9.0)));
        assert!(!is_gap(("user", None), QuotaKind::Fetch, None));
        assert!(!is_gap(("client-id", Some("mirror")), QuotaKind::Produce, None));
    }
}
