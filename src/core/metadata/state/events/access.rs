//! The events of ACLs, users and quotas. They name a credential's mechanism, and nothing of it.

use super::drafts::Drafts;
use purlin_admin_api::events::{SubjectKind, kind};
use purlin_security::access::{Change, Membership, Quota, Rules, ScramMechanism};

/// Adds the event of one requested change, if its item differs between the two sets of rules.
pub(super) fn derive(drafts: &mut Drafts, old: &Rules, new: &Rules, change: &Change) {
    match change {
        Change::AddAcl(acl) | Change::RemoveAcl(acl) => {
            let kind = match (old.acls().contains(acl), new.acls().contains(acl)) {
                (false, true) => kind::ACL_ADDED,
                (true, false) => kind::ACL_REMOVED,
                _ => return,
            };
            drafts.add(kind, (SubjectKind::Acl, &acl.principal), |draft| draft.detail(acl));
        }
        Change::SetCredential { user, mechanism, .. }
        | Change::RemoveCredential { user, mechanism } => {
            compare_credentials(drafts, old, new, user, *mechanism);
        }
        Change::SetQuota(Quota { entity, kind: quota, .. })
        | Change::RemoveQuota { entity, kind: quota } => {
            let [from, to] =
                [old, new].map(|rules| rules.quota(entity, *quota).map(|rate| rate.get()));
            if from != to {
                let name = entity.to_string();
                drafts.add(kind::QUOTA_CHANGED, (SubjectKind::Quota, &name), |draft| {
                    draft.detail(quota.key()).was(from).became(to)
                });
            }
        }
        Change::AddMembership(membership) | Change::RemoveMembership(membership) => {
            let verb = match [old, new].map(|rules| rules.memberships().contains(membership)) {
                [false, true] => "joined",
                [true, false] => "left",
                _ => return,
            };
            let Membership { user, group } = membership;
            drafts.add(kind::USER_CHANGED, (SubjectKind::User, user), |draft| {
                draft.detail(format_args!("{verb} the group {group}"))
            });
        }
        Change::SetDecoyKey(_) => {}
    }
}

fn compare_credentials(
    drafts: &mut Drafts,
    old: &Rules,
    new: &Rules,
    user: &str,
    mechanism: ScramMechanism,
) {
    let subject = (SubjectKind::User, user);
    let remains = ScramMechanism::ALL.iter().any(|other| new.credential(user, *other).is_some());
    let verb = match (old.credential(user, mechanism), new.credential(user, mechanism)) {
        (earlier, later) if earlier == later => return,
        (_, None) if !remains => return drafts.add(kind::USER_DELETED, subject, |draft| draft),
        (_, None) => "removed",
        (None, Some(_)) => "set",
        (Some(_), Some(_)) => "replaced",
    };
    drafts.add(kind::USER_CHANGED, subject, |draft| {
        draft.detail(format_args!("{} password {verb}", mechanism.name()))
    });
}
