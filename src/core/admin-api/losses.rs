//! Determines which changes of a topic's configs can lose records. The controller refuses such
//! changes for a topic with deletion protection. The commands and the console warn of them.

use super::risks::{self, Risk};

const CLEANUP_POLICY: &str = "cleanup.policy";
const COMPACTION_LAG: &str = "min.compaction.lag.ms";
/// Whether deletions also remove the remote objects that a restore took over from another cluster
/// or topic.
const DELETE_ATTACHED: &str = "purlin.remote.delete.attached";
const RETENTION_BYTES: &str = "retention.bytes";
const RETENTION_MS: &str = "retention.ms";
const TOMBSTONE_RETENTION: &str = "delete.retention.ms";
const UNCLEAN_ELECTION: &str = "unclean.leader.election.enable";
const WRITE_CACHING: &str = "write.caching";
pub const TIERING: &str = "remote.storage.enable";

/// The topic configs that [`between`] reads, each with the broker config that sets its default at
/// run time.
pub const CONFIGS: [(&str, Option<&str>); 9] = [
    (CLEANUP_POLICY, Some("log.cleanup.policy")),
    (COMPACTION_LAG, Some("log.cleaner.min.compaction.lag.ms")),
    (DELETE_ATTACHED, None),
    (RETENTION_BYTES, Some("log.retention.bytes")),
    (RETENTION_MS, Some("log.retention.ms")),
    (TIERING, None),
    (TOMBSTONE_RETENTION, Some("log.cleaner.delete.retention.ms")),
    (UNCLEAN_ELECTION, Some(UNCLEAN_ELECTION)),
    (WRITE_CACHING, Some(WRITE_CACHING)),
];

/// One way in which a topic keeps less than before.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Loss {
    /// Records now expire after this many milliseconds.
    Age(u64),
    /// A partition now keeps only this many bytes.
    Size(u64),
    /// Compaction is turned on.
    Compaction,
    /// A compacted topic removes overwritten records or tombstones sooner.
    EarlierCompaction,
    /// Tiered storage is turned off, which deletes the records that only the object store holds.
    RemoteTier,
    /// Unclean leader election is turned on, so a replica that lacks records can become the leader.
    UncleanElections,
    /// `write.caching` is turned on, so a power loss on all replicas can lose acknowledged records.
    CachedWrites,
    /// Deletions now also remove the remote objects that a restore took over from another cluster
    /// or topic, which may still read them.
    AttachedObjects,
}

impl Loss {
    /// Whether this change alone deletes the topic's records. The other kinds lose records only
    /// after a failure, or harm another cluster.
    pub fn destroys_records(self) -> bool {
        !matches!(self, Self::UncleanElections | Self::CachedWrites | Self::AttachedObjects)
    }

    /// The warning that users are shown for this loss.
    pub fn risk(self) -> Risk {
        match self {
            Self::Age(_) => risks::LIMIT_AGE,
            Self::Size(_) => risks::LIMIT_SIZE,
            Self::Compaction => risks::COMPACT,
            Self::EarlierCompaction => risks::COMPACT_SOONER,
            Self::RemoteTier => risks::STOP_TIERING,
            Self::UncleanElections => risks::ELECT_UNCLEAN,
            Self::CachedWrites => risks::CACHE_WRITES,
            Self::AttachedObjects => risks::DELETE_ATTACHED,
        }
    }
}

/// A function that returns the effective value of each of [`CONFIGS`], given its name.
#[derive(Clone, Copy)]
pub struct Values<'a>(pub &'a dyn Fn(&str) -> Option<String>);

impl Values<'_> {
    /// Whether the value is `entry`, or a list with it.
    fn has(self, config: &str, entry: &str) -> bool {
        let matches = |item: &str| item.trim().eq_ignore_ascii_case(entry);
        self.0(config).is_some_and(|list| list.split(',').any(matches))
    }

    /// The value as a limit. A negative or missing one means no limit.
    fn number(self, config: &str) -> u64 {
        self.0(config).and_then(|text| text.trim().parse().ok()).unwrap_or(u64::MAX)
    }

    /// The value of a retention config as a limit. There is no limit unless the cleanup policy
    /// includes `delete`.
    fn retention(self, config: &str) -> u64 {
        if self.has(CLEANUP_POLICY, "delete") { self.number(config) } else { u64::MAX }
    }

    /// Whether the topic is compacted. A tiered topic is not, whatever the default policy says.
    fn compacts(self) -> bool {
        self.has(CLEANUP_POLICY, "compact") && !self.has(TIERING, "true")
    }
}

/// What a topic can lose when its configs change from `before` to `after`.
pub fn between(before: Values<'_>, after: Values<'_>) -> Vec<Loss> {
    let tighter =
        |config| Some(after.retention(config)).filter(|limit| *limit < before.retention(config));
    let shrinks = |config| after.number(config) < before.number(config);
    let turns_on = |config| after.has(config, "true") && !before.has(config, "true");
    let compaction = match (before.compacts(), after.compacts()) {
        (false, true) => Some(Loss::Compaction),
        (true, true) if shrinks(COMPACTION_LAG) || shrinks(TOMBSTONE_RETENTION) => {
            Some(Loss::EarlierCompaction)
        }
        _ => None,
    };
    let stops_tiering = before.has(TIERING, "true") && !after.has(TIERING, "true");
    let all = [
        tighter(RETENTION_MS).map(Loss::Age),
        tighter(RETENTION_BYTES).map(Loss::Size),
        compaction,
        stops_tiering.then_some(Loss::RemoteTier),
        turns_on(UNCLEAN_ELECTION).then_some(Loss::UncleanElections),
        turns_on(WRITE_CACHING).then_some(Loss::CachedWrites),
        turns_on(DELETE_ATTACHED).then_some(Loss::AttachedObjects),
    ];
    all.into_iter().flatten().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each side has `KEY=VALUE` words, over these defaults.
    fn losses(before: &str, after: &str) -> Vec<Loss> {
        const DEFAULTS: &str = "cleanup.policy=delete retention.ms=100 retention.bytes=-1 \
                                delete.retention.ms=50 min.compaction.lag.ms=0";
        let find = |own: &str, config: &str| {
            let mut words = own.split(' ').chain(DEFAULTS.split(' '));
            words.find_map(|word| word.strip_prefix(config)?.strip_prefix('=')).map(str::to_owned)
        };
        between(Values(&|config| find(before, config)), Values(&|config| find(after, config)))
    }

    #[test]
    fn only_a_change_that_keeps_less_is_a_loss() {
        const COMPACT: &str = "cleanup.policy=compact";
        for (before, after, expected) in [
            ("", "retention.ms=99", &[Loss::Age(99)][..]),
            ("", "retention.ms=101", &[]),
            ("", "retention.ms=-1", &[]),
            ("retention.ms=-1", "", &[Loss::Age(100)]),
            ("", "retention.bytes=0", &[Loss::Size(0)]),
            ("retention.bytes=5", "", &[]),
            ("", COMPACT, &[Loss::Compaction]),
            ("", "cleanup.policy=", &[]),
            (COMPACT, "", &[Loss::Age(100)]),
            (COMPACT, "retention.ms=-1", &[]),
            (COMPACT, "cleanup.policy=compact retention.ms=1", &[]),
            (COMPACT, "cleanup.policy=compact,delete", &[Loss::Age(100)]),
            (COMPACT, "cleanup.policy=compact delete.retention.ms=1", &[Loss::EarlierCompaction]),
            ("cleanup.policy=compact min.compaction.lag.ms=9", COMPACT, &[Loss::EarlierCompaction]),
            ("", "delete.retention.ms=1", &[]),
            ("remote.storage.enable=TRUE", "", &[Loss::RemoteTier]),
            ("", "remote.storage.enable=true", &[]),
            ("", "write.caching=true", &[Loss::CachedWrites]),
            ("write.caching=true", "write.caching=true", &[]),
        ] {
            assert_eq!(losses(before, after), expected, "{before} -> {after}");
        }
    }
}
