//! The table of warnings about what an administrative action, such as deleting a topic, can destroy
//! or break. The commands and the web console both take their warnings from it.

use purlin_base::types::text::shell_word;

/// The topic config that refuses whatever would destroy the topic's records.
pub const PROTECTION_CONFIG: &str = "purlin.deletion.protection";

/// What one action, or one kind of config change, can destroy or break.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Risk {
    /// The console's pages find the text by this name.
    pub name: &'static str,
    /// The warning, in whole sentences. `{records}` and `{topics}` stand for what the action
    /// affects.
    pub text: &'static str,
}

impl Risk {
    /// Returns the warning, with `{records}` and `{topics}` replaced by these descriptions.
    pub fn of(&self, records: &str, topics: &str) -> String {
        self.text.replace("{records}", records).replace("{topics}", topics)
    }
}

macro_rules! table {
    ($($constant:ident = $name:literal: $text:literal;)*) => {
        $(pub const $constant: Risk = Risk { name: $name, text: $text };)*
        pub static ALL: &[Risk] = &[$($constant),*];
    };
}

table! {
    ADD_DENY = "add-deny": "A Deny overrides every Allow, also for connected clients.";
    ADD_MEMBER = "add-member": "Members get the group's rights, and its Denies, at once.";
    ADD_PARTITIONS = "add-partitions":
        "Partitions cannot be removed, and new records of a key may go to another partition than \
         its earlier ones.";
    CACHE_WRITES = "cache-writes":
        "A power loss on all replicas at once can then lose acknowledged records of {topics}.";
    COMPACT = "compact":
        "Compaction then keeps only the last record of each key, among {records} in {topics}.";
    COMPACT_SOONER = "compact-sooner":
        "Compaction then removes overwritten records and tombstones sooner, among {records} in \
         {topics}.";
    DELETE_ATTACHED = "delete-attached":
        "Deletions in {topics} then also remove the objects that a restore attached, which another \
         cluster or topic may still read.";
    DELETE_GROUP = "delete-group":
        "A group that loses its offsets forgets which records it has finished. This cannot be \
         undone.";
    DELETE_MIRROR = "delete-mirror": "Its topics stay and accept writes, and their retention applies.";
    DELETE_RECORDS = "delete-records": "This deletes {records} of {topics}.";
    DELETE_SCHEMA = "delete-schema": "Records that use it may become unreadable.";
    DELETE_TOPIC = "delete-topic": "This deletes {topics} with {records}.";
    DELETE_USER = "delete-user":
        "The user can no longer log in. Its open connections are closed.";
    ELECT_UNCLEAN = "elect-unclean": "An unclean election can lose acknowledged records.";
    FAIL_BACK = "fail-back":
        "The records that only the old source has are moved from its topics into a backup.";
    FAIL_OVER = "fail-over": "What the source got in that time may be missing.";
    FEWER_VOTERS = "fewer-voters":
        "The quorum then survives the loss of fewer voters. Without a majority of them, writes stop.";
    GROUPS_OFF = "groups-off":
        "ACLs for groups then match nobody: members lose their rights, and their Denies are lifted.";
    GROUPS_ON = "groups-on": "Every stored ACL for a group then applies to its members.";
    LIMIT_AGE = "limit-age": "Retention then deletes records sooner: at present {records} of {topics}.";
    LIMIT_SIZE = "limit-size":
        "Retention then keeps fewer bytes: at present it deletes {records} of {topics}.";
    LOWER_REPLICATION = "lower-replication":
        "The other replicas are deleted, so the topic survives the loss of fewer nodes.";
    REDRIVE = "redrive":
        "Each record is appended to its source partition again, where every other consumer sees it \
         too.";
    REMOVE_ALLOW = "remove-allow": "Clients that depend on an Allow lose access at once.";
    REMOVE_DENY = "remove-deny": "Any Allow that a removed Deny overrides takes effect.";
    REMOVE_MEMBER = "remove-member": "Members lose the group's rights, and its Denies, at once.";
    RESET_OFFSETS = "reset-offsets":
        "A reset makes the group skip records, or read them again. Only another reset undoes it.";
    SET_PASSWORD = "set-password":
        "The present password stops working, so clients need the new one for their next login.";
    SHORTEN_GRACE = "shorten-grace":
        "A shorter grace period also applies to earlier deletions, which can then no longer be \
         undone.";
    STOP_TIERING = "stop-tiering":
        "This deletes what only the bucket holds: {records} of {topics}.";
    TOMBSTONE = "tombstone":
        "In a compacted topic, it deletes the earlier records with this key.";
}

/// Why a protected topic refuses a change, and what to do about it.
pub fn protection_refusal(topic: &str) -> String {
    format!(
        "topic '{topic}' has {PROTECTION_CONFIG}=true, and this could destroy its records; to lift \
         that first: purlin topic alter {} -c {PROTECTION_CONFIG}=false",
        shell_word(topic)
    )
}
