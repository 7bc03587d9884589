//! Tells an administrative tool from an application, by what its connection has done.
//!
//! The protocol does not say which of them sends a request. A tool that resets offsets sends the
//! same OffsetCommit as a consumer that assigns its own partitions, and one that aborts a
//! transaction sends the same InitProducerId as a producer that restarts. The evidence is this:
//!
//! - Only a tool describes or lists groups and transactions, and Java's admin client says what it
//!   is in its default client id.
//! - A consumer commits the leader epoch of the records that it has read, if its library can.
//! - A consumer's commits move forward, in a group that has never had members, and they repeat.

use purlin_base::env::sync::Mutex;
use purlin_base::protocol::ApiKey;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};

/// The start of the client id that Java's admin client has by default.
const ADMIN_CLIENT_PREFIX: &str = "adminclient-";

/// The most groups that are remembered for a connection. It counts as a consumer of further ones.
const GROUPS_MAX: usize = 32;

/// What one connection has done so far.
#[derive(Debug, Default)]
pub(in crate::kafka) struct Conduct {
    has_inspected: AtomicBool,
    /// How to treat the next commit to each group that the connection has committed to, by [`key`].
    groups: Mutex<BTreeMap<u32, Scrutiny>>,
}

/// When a commit of a client that is no member of the group counts as a reset.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::kafka) enum Scrutiny {
    /// A tool sends it, so it always does.
    Always,
    /// It is the connection's first to the group. It does if it moves an offset back, or if the
    /// group has had members.
    First,
    /// The connection's last commit was a reset. This one is if it moves an offset back.
    Rewinds,
    /// A consumer sends it, so it never does.
    Never,
}

/// What a commit did.
#[derive(Debug, Clone, Copy)]
pub(in crate::kafka) struct Evidence {
    pub(in crate::kafka) rewinds: bool,
    pub(in crate::kafka) group_had_members: bool,
}

impl Conduct {
    /// Notes a request of the connection.
    pub(in crate::kafka) fn note(&self, api: ApiKey) {
        if matches!(
            api,
            ApiKey::DescribeGroups
                | ApiKey::ConsumerGroupDescribe
                | ApiKey::StreamsGroupDescribe
                | ApiKey::ListGroups
                | ApiKey::DescribeTransactions
                | ApiKey::ListTransactions
        ) {
            self.has_inspected.store(true, Ordering::Relaxed);
        }
    }

    /// Whether the client is an administrative tool.
    pub(in crate::kafka) fn is_tool(&self, client_id: Option<&str>) -> bool {
        is_admin_client(client_id) || self.has_inspected.load(Ordering::Relaxed)
    }

    /// How to treat a commit of a client that is no member of the group.
    pub(in crate::kafka) fn scrutiny(
        &self,
        client_id: Option<&str>,
        group: &str,
        has_leader_epochs: bool,
    ) -> Scrutiny {
        // The epochs outrank an inspection, because some libraries share a connection between an
        // application's consumer and its admin client.
        if has_leader_epochs && !is_admin_client(client_id) {
            return Scrutiny::Never;
        }
        if self.is_tool(client_id) {
            return Scrutiny::Always;
        }
        let groups = self.groups.lock();
        let for_new_group =
            if groups.len() < GROUPS_MAX { Scrutiny::First } else { Scrutiny::Never };
        groups.get(&key(group)).copied().unwrap_or(for_new_group)
    }

    /// Decides whether a commit that succeeded was a reset, and remembers that for the next one.
    pub(in crate::kafka) fn judge(
        &self,
        group: &str,
        scrutiny: Scrutiny,
        commit: Evidence,
    ) -> bool {
        let is_reset = match scrutiny {
            Scrutiny::Always => return true,
            Scrutiny::Never => return false,
            Scrutiny::First => commit.rewinds || commit.group_had_members,
            Scrutiny::Rewinds => commit.rewinds,
        };
        let next = if is_reset { Scrutiny::Rewinds } else { Scrutiny::Never };
        self.groups.lock().insert(key(group), next);
        is_reset
    }
}

fn is_admin_client(client_id: Option<&str>) -> bool {
    client_id.is_some_and(|id| id.starts_with(ADMIN_CLIENT_PREFIX))
}

/// A checksum of a group's name, which may be long.
pub(super) fn key(group: &str) -> u32 {
    crc32c::crc32c(group.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    const FORWARD: Evidence = Evidence { rewinds: false, group_had_members: false };
    const BACK: Evidence = Evidence { rewinds: true, ..FORWARD };
    const FORWARD_AFTER_MEMBERS: Evidence = Evidence { group_had_members: true, ..FORWARD };

    /// Whether each of the commits, which have no leader epochs, counts as a reset.
    fn resets(conduct: &Conduct, client_id: &str, commits: &[Evidence]) -> Vec<bool> {
        let judge = |commit: &Evidence| {
            conduct.judge("g", conduct.scrutiny(Some(client_id), "g", false), *commit)
        };
        commits.iter().map(judge).collect()
    }

    #[test]
    fn every_commit_of_a_tool_is_a_reset() {
        assert_eq!(resets(&Conduct::default(), "adminclient-1", &[FORWARD; 2]), [true; 2]);
        let conduct = Conduct::default();
        conduct.note(ApiKey::DescribeGroups);
        assert_eq!(resets(&conduct, "script", &[FORWARD; 2]), [true; 2]);
    }

    #[test]
    fn a_tool_that_only_commits_is_recognised_by_its_effect() {
        assert_eq!(resets(&Conduct::default(), "rdkafka", &[BACK, BACK]), [true, true]);
        assert_eq!(resets(&Conduct::default(), "rdkafka", &[FORWARD_AFTER_MEMBERS]), [true]);
    }

    #[test]
    fn the_commits_of_a_consumer_that_assigns_its_partitions_are_none() {
        let conduct = Conduct::default();
        [ApiKey::FindCoordinator, ApiKey::OffsetFetch]
            .into_iter()
            .for_each(|api| conduct.note(api));
        assert_eq!(resets(&conduct, "flink", &[FORWARD; 3]), [false; 3]);
        assert_eq!(conduct.scrutiny(Some("flink"), "g", false), Scrutiny::Never);
        conduct.note(ApiKey::DescribeGroups);
        assert_eq!(conduct.scrutiny(Some("app"), "h", true), Scrutiny::Never);
    }

    #[test]
    fn a_consumer_that_takes_over_a_group_from_members_is_noted_once() {
        let commits = [FORWARD_AFTER_MEMBERS; 3];
        assert_eq!(resets(&Conduct::default(), "flink", &commits), [true, false, false]);
    }

    #[test]
    fn a_connection_remembers_few_groups() {
        let conduct = Conduct::default();
        for group in (0..2 * GROUPS_MAX).map(|number| number.to_string()) {
            conduct.judge(&group, conduct.scrutiny(None, &group, false), FORWARD);
        }
        assert_eq!(conduct.groups.lock().len(), GROUPS_MAX);
    }
}
