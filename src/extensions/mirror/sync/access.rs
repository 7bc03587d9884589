//! Copies a mirror's ACLs from its source cluster. From a Purlin source, it also copies users and
//! their memberships in ACL groups. It changes only the entries that this mirror has added. Each
//! entry's result is reported as an *item*: equal in both clusters, left out (a gap that blocks a
//! promotion), or noted (only for information).
//!
//! If the source revokes an entry that an earlier mirror or the operator added here, the entry is
//! reported and not removed. The applications that use it may have moved to this cluster, and would
//! lose their access here when their owners clean up at the source.

use super::memberships;
use crate::api::items::{Item, ItemState};
use crate::error::Result;
use crate::limits::ROWS_MAX;
use crate::node::Task;
use crate::readiness;
use crate::source::{Source, Topics, is_denied, visibility};
use purlin_base::ordered::{CollectTree as _, SortDyn as _, Tree as _};
use purlin_base::types::text::shell_word;
use purlin_client_core::bulk::or_empty;
use purlin_metadata::state::mirror::{Mirror, NoteKind, Notes, Phase, Step};
use purlin_security::access::{
    Acl, AclFilter, Change, DecoyKey, Membership, Operation, PatternType, Permission, Principal,
    ResourceType, Rules, ScramCredential, ScramMechanism, WILDCARD,
};
use std::collections::{BTreeMap, BTreeSet};

/// Why an ACL of the source is not copied, if it is not.
fn exclusion_reason(acl: &Acl) -> Option<&'static str> {
    use Operation::{Describe, DescribeConfigs, IdempotentWrite, Write};
    match (acl.resource_type, acl.permission, acl.operation) {
        _ if acl.check().is_err() => Some("it is not valid here"),
        (
            ResourceType::Cluster,
            Permission::Allow,
            Describe | DescribeConfigs | IdempotentWrite,
        ) => None,
        (ResourceType::Cluster, ..) => Some("this cluster has its own administrators"),
        (ResourceType::Topic, Permission::Deny, Write)
            if acl.principal == "User:*" && acl.host == WILDCARD =>
        {
            Some("it fences the source")
        }
        _ => None,
    }
}

/// Whether the source may have ACLs for applications. Those for administering the cluster, and
/// those that deny all writes to a topic (fences), do not count.
pub(crate) async fn has_acls(source: &Source) -> Result<bool> {
    match or_empty(source.admin.acls().list(&AclFilter::default()).await) {
        Err(error) if is_denied(&error) => Ok(true),
        acls => Ok(acls?.iter().any(|acl| acl.check().is_err() || exclusion_reason(acl).is_none())),
    }
}

/// A user's credentials. A value is `None` for a Kafka source, which tells only that the credential
/// exists.
type Credentials = BTreeMap<ScramMechanism, Option<ScramCredential>>;

/// The name of an ACL's item.
fn name_of(acl: &Acl) -> String {
    let Acl { resource_type, name, principal, host, operation, permission, .. } = acl;
    let prefix = if acl.pattern_type == PatternType::Prefixed { "Prefix" } else { "" };
    let host = if host == WILDCARD { String::new() } else { format!("@{host}") };
    format!("acl:{principal}:{permission}:{operation}:{resource_type}{prefix}:{name}{host}")
}

/// Whether a topic's ACL names one of these topics, other than by the wildcard.
fn names_any_topic(acl: &Acl, all: &BTreeSet<&str>) -> bool {
    let first = all.range::<&str, _>(acl.name.as_str()..).next();
    first.is_some_and(|topic| match acl.pattern_type {
        PatternType::Literal => *topic == acl.name,
        PatternType::Prefixed => topic.starts_with(&acl.name),
    })
}

/// Decides the changes, and each item's state after them, without I/O.
struct Plan<'a> {
    mirror: &'a Mirror,
    /// This cluster's ACLs, users and memberships.
    rules: &'a Rules,
    /// The names of the entries that both clusters have had at some time. They tell an entry that
    /// the source has revoked from one that only this cluster ever had.
    shared: Notes,
    changes: Vec<Change>,
    items: Vec<Item>,
}

impl<'a> Plan<'a> {
    fn new(mirror: &'a Mirror, rules: &'a Rules, shared: &Notes) -> Self {
        let users = rules.credentials().map(|(user, ..)| format!("user:{user}"));
        let present = users.chain(rules.acls().iter().map(|acl| name_of(acl)));
        let present = present.chain(rules.memberships().iter().map(memberships::name_of));
        let shared = present
            .filter(|name| shared.contains_key(name))
            .map(|name| (name, String::new()))
            .collect_tree();
        Self { mirror, rules, shared, changes: Vec::new(), items: Vec::new() }
    }

    /// Reports an item, and remembers that both clusters have its entry.
    fn add_shared_item(&mut self, item: Item) {
        self.shared.insert(item.name.clone(), String::new());
        self.items.push(item);
    }

    /// Plans the changes to ACLs. `selected` has the topics that the mirror copies. The ACLs of
    /// `no_longer_mirrored` topics are left alone, because their owners may now remove them at the
    /// source, or deny writes there.
    fn plan_acls(
        &mut self,
        source_acls: &BTreeSet<Acl>,
        selected: &BTreeSet<&str>,
        no_longer_mirrored: &BTreeSet<&str>,
    ) {
        let mirror = self.mirror;
        let local_acls = self.rules.acls();
        let follows_source = |acl: &&Acl| {
            acl.resource_type != ResourceType::Topic || !names_any_topic(acl, no_longer_mirrored)
        };
        let is_relevant = |acl: &&Acl| match acl.pattern_type {
            _ if acl.resource_type != ResourceType::Topic
                || mirror.settings.patterns.is_empty() =>
            {
                true
            }
            PatternType::Literal => acl.name == WILDCARD || mirror.settings.selects(&acl.name),
            PatternType::Prefixed => names_any_topic(acl, selected),
        };
        // Denials are added first. A long list takes several metadata entries, and between them an
        // allow must not apply without its denial.
        let mut wanted =
            Vec::from_iter(source_acls.iter().filter(follows_source).filter(is_relevant));
        wanted.sort_dyn_by_key(|acl| acl.permission == Permission::Allow);
        for acl in wanted {
            match exclusion_reason(acl).filter(|_| !local_acls.contains(acl)) {
                Some(cause) if acl.check().is_err() => {
                    self.items.push(Item::left_out(name_of(acl), cause))
                }
                Some(cause) => self.items.push(Item::noted(name_of(acl), cause)),
                None if exclusion_reason(acl).is_some() => {
                    self.items.push(Item::equal(name_of(acl)))
                }
                None => {
                    self.changes
                        .extend((!local_acls.contains(acl)).then(|| Change::AddAcl(acl.clone())));
                    self.add_shared_item(Item::equal(name_of(acl)));
                }
            }
        }
        self.changes.extend(
            mirror
                .acls
                .difference(source_acls)
                .filter(follows_source)
                .cloned()
                .map(Change::RemoveAcl),
        );
        let kept = local_acls
            .iter()
            .map(|acl| &**acl)
            .filter(|acl| !source_acls.contains(*acl) && !mirror.acls.contains(*acl));
        for name in kept.filter(follows_source).filter(is_relevant).map(name_of) {
            let cause = "the source has removed it, but this mirror did not add it; remove it here with purlin acl remove";
            self.items.extend(self.shared.contains_key(&name).then(|| Item::left_out(name, cause)));
        }
    }

    /// Plans the changes to memberships. `added` has those that this mirror has added.
    fn plan_memberships(&mut self, source_memberships: &BTreeSet<Membership>, added: &Notes) {
        let administers = |acl: &&Acl| {
            acl.resource_type == ResourceType::Cluster
                && acl.permission == Permission::Allow
                && exclusion_reason(acl).is_some()
        };
        let acls = self.rules.acls().iter().map(|acl| &**acl);
        let target = memberships::Target {
            local: self.rules.memberships(),
            added,
            shared: &self.shared,
            administrators: acls.filter(administers).filter_map(Acl::group).collect_tree(),
        };
        let (changes, items) = target.follow(source_memberships);
        self.changes.extend(changes);
        for item in items {
            if item.state == ItemState::Equal {
                self.add_shared_item(item)
            } else {
                self.items.push(item)
            }
        }
    }

    /// Plans the changes to users. This cluster's super users are never changed.
    fn plan_users(
        &mut self,
        source_users: &BTreeMap<String, Credentials>,
        is_super: impl Fn(&str) -> bool,
    ) {
        let mut local_users = BTreeMap::<_, Credentials>::new();
        let none = Credentials::new();
        for (user, mechanism, stored) in self.rules.credentials() {
            local_users.entry(user.to_owned()).or_default().insert(mechanism, Some(stored.clone()));
        }
        for user in BTreeSet::of(local_users.keys().chain(source_users.keys())) {
            let [local_users, source_users] =
                [&local_users, source_users].map(|users| users.get(user).unwrap_or(&none));
            if !is_super(user) {
                self.plan_user(user, local_users, source_users);
            } else if local_users.is_empty() {
                let cause = "it is a super user here, so it is not copied; use purlin user create";
                self.items.push(Item::noted(format!("user:{user}"), cause));
            }
        }
    }

    /// Plans the changes to one user's credentials, and reports the user's item.
    fn plan_user(
        &mut self,
        user: &str,
        local_credentials: &Credentials,
        source_credentials: &Credentials,
    ) {
        let name = format!("user:{user}");
        let quoted_user = shell_word(user);
        let is_managed = local_credentials.is_empty() || self.mirror.users.contains(user);
        let is_readable = source_credentials.iter().all(|(scram, credential)| {
            credential.as_ref().is_some_and(|stored| stored.check(*scram).is_ok())
        });
        if is_managed && is_readable && local_credentials != source_credentials {
            // `RemoveCredential` takes the user out of `mirror.users`, and `SetCredential` puts it
            // in. Removals come first, or the mirror would stop managing a user who has lost only
            // one of two credentials.
            let gone = local_credentials
                .keys()
                .filter(|mechanism| !source_credentials.contains_key(*mechanism));
            self.changes.extend(gone.map(|scram| Change::RemoveCredential {
                user: user.to_owned(),
                mechanism: *scram,
            }));
            self.changes.extend(source_credentials.iter().filter_map(|(scram, credential)| {
                Some(Change::SetCredential {
                    user: user.to_owned(),
                    mechanism: *scram,
                    credential: credential.clone()?,
                })
            }));
        }
        // A problem with the mirror's own user is only noted and blocks nothing, because no
        // application depends on that user.
        let gap = match visibility::is_login(&self.mirror.settings, user) {
            true => Item::noted,
            false => Item::left_out,
        };
        if source_credentials.is_empty() && !is_managed && !self.shared.contains_key(&name) {
            self.items.push(Item::noted(name, "only this cluster has it"));
        } else if source_credentials.is_empty() {
            let cause = format!(
                "the source has deleted it, but this mirror did not add it; run purlin user delete {quoted_user}"
            );
            self.items.extend((!is_managed).then(|| gap(name, cause)));
        } else if !is_readable && local_credentials.is_empty() {
            self.items.push(gap(
                name,
                format!(
                    "the password of user '{user}' cannot be copied; run purlin user create {quoted_user}"
                ),
            ));
        } else if is_readable && !is_managed && local_credentials != source_credentials {
            self.add_shared_item(gap(name, format!("it has a password of its own here; to take the source's, run purlin user delete {quoted_user}")));
        } else {
            self.add_shared_item(Item::equal(name));
        }
    }

    /// Reports that all entries of one kind (`plural`) cannot be read at the source. `advice` is
    /// shown if the source has denied the request.
    fn report_unreadable(&mut self, plural: &str, advice: &str, error: &purlin_client_core::Error) {
        self.items.push(match is_denied(error) {
            true => Item::left_out(plural, advice),
            false => Item::left_out(plural, error.to_string()).unwaivable(),
        });
    }
}

/// A mirror that does not exist yet, with the entries that it would treat as added by itself.
#[derive(Default)]
pub(crate) struct Preview {
    pub(crate) mirror: Mirror,
    /// The memberships that the mirror would treat as added by itself.
    pub(crate) added_memberships: Notes,
}

/// Copies ACLs, users and memberships, and returns their items. With a `preview` of a mirror that
/// does not exist yet, it changes nothing.
pub(crate) async fn copy(
    task: &Task,
    source: &Source,
    topics: &Topics,
    preview: Option<&Preview>,
) -> Result<Vec<Item>> {
    if source.settings.without_access {
        return Ok(Vec::new());
    }
    let any = AclFilter::default();
    let (acls, users, members) = futures::join!(
        source.admin.acls().list(&any),
        source.admin.users().export(),
        Box::pin(memberships::read(source))
    );
    source.confirm_cluster_id().await?;
    let image = task.node.image();
    let policy = task.node.host.config.access_policy();
    let shared = image.state().mirrors().rights_shared_with(&source.id);
    let (mirror, added) = match preview {
        Some(preview) => (&preview.mirror, &preview.added_memberships),
        None => (
            task.mirror(&image)?,
            image.state().mirrors().notes(&task.name, NoteKind::AddedMemberships),
        ),
    };
    let mut plan = Plan::new(mirror, image.state().access(), shared);
    match members {
        Ok(Some(of_source)) => plan.plan_memberships(&of_source, added),
        Ok(None) => {}
        Err(error) => {
            plan.items.push(Item::left_out("memberships", error.to_string()).unwaivable())
        }
    }
    match acls {
        Ok(acls) => {
            let no_longer_mirrored = image
                .state()
                .mirrored(&task.name)
                .filter(|(_, link)| matches!(link.phase, Phase::Ending | Phase::Open));
            let no_longer_mirrored =
                no_longer_mirrored.map(|(topic, _)| topic.name.as_str()).collect_tree();
            plan.plan_acls(
                &acls.into_iter().collect_tree(),
                &topics.keys().map(String::as_str).collect_tree(),
                &no_longer_mirrored,
            );
        }
        Err(error) if purlin_client_core::bulk::is_feature_missing(&error) => {}
        Err(error) => plan.report_unreadable(
            "acls",
            "ACLs are not copied: the mirror's user needs Describe on the source cluster",
            &error,
        ),
    }
    match or_empty(users) {
        Ok(users) => {
            let mut of_source = BTreeMap::<_, Credentials>::new();
            for row in users {
                of_source.entry(row.user).or_default().insert(row.mechanism, row.stored);
            }
            plan.plan_users(&of_source, |user| policy.is_enabled() && !policy.restricts(&Principal::user(user)));
        }
        Err(error) => plan.report_unreadable("users", "users are not copied: the mirror's user needs Alter on a Purlin source cluster, or Describe on Kafka", &error),
    }
    if preview.is_none() {
        // The first credential needs a decoy key, from which the fake SCRAM salts of unknown users
        // are derived.
        if plan.rules.decoy_key().is_none()
            && plan.changes.iter().any(|change| matches!(change, Change::SetCredential { .. }))
        {
            plan.changes.insert(0, Change::SetDecoyKey(Some(DecoyKey::generate())));
        }
        for part in plan.changes.chunks(ROWS_MAX) {
            task.commit(Step::Access(part.to_vec())).await?;
        }
        readiness::commit_note_changes(task, NoteKind::SharedRights, shared, &plan.shared).await?;
    }
    Ok(plan.items)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn password(byte: u8) -> Credentials {
        let by = ScramMechanism::from_name("SCRAM-SHA-256").expect("known");
        [(by, Some(ScramCredential::import(by, 4096, &[byte; 96]).expect("whole")))].into()
    }

    /// The numbers of changes and of gaps.
    fn plan(
        own: &Credentials,
        theirs: &Credentials,
        is_added: bool,
        was_shared: bool,
    ) -> [usize; 2] {
        let mirror = Mirror {
            users: is_added.then(|| "u".to_owned()).into_iter().collect(),
            ..Mirror::default()
        };
        let rules = Rules::default();
        let mut plan = Plan::new(&mirror, &rules, &Notes::new());
        plan.shared.extend(was_shared.then(|| ("user:u".to_owned(), String::new())));
        plan.plan_user("u", own, theirs);
        [plan.changes.len(), plan.items.iter().filter(|finding| finding.is_gap()).count()]
    }

    #[test]
    fn a_user_follows_or_is_named() {
        let none = Credentials::new();
        let old = password(1);
        let new = password(2);
        let hidden = old.keys().map(|by| (*by, None)).collect();
        assert_eq!(plan(&none, &new, false, false), [1, 0]);
        assert_eq!(plan(&old, &new, true, true), [1, 0]);
        assert_eq!(plan(&old, &none, true, true), [1, 0]);
        assert_eq!(plan(&old, &old, false, true), [0, 0]);
        assert_eq!(plan(&old, &none, false, true), [0, 1], "an earlier mirror's");
        assert_eq!(plan(&old, &none, false, false), [0, 0], "this cluster's own");
        assert_eq!(plan(&old, &new, false, false), [0, 1]);
        assert_eq!(plan(&none, &hidden, false, false), [0, 1]);
        assert_eq!(plan(&old, &hidden, false, false), [0, 0]);
    }
}
