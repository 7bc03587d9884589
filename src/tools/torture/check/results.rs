//! The anomalies that the checks look for, and the results that they add their findings to.

use std::collections::BTreeMap;

macro_rules! anomalies {
    ($($(#[$doc:meta])* $variant:ident $name:literal $fails:literal,)*) => {
        /// Something that must not be in a history, or that people should know of.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Anomaly {
            $($(#[$doc])* $variant,)*
        }

        impl Anomaly {
            /// All of them.
            pub const ALL: &'static [Self] = &[$(Self::$variant,)*];

            /// Its name: Jepsen's, where it has one.
            #[must_use]
            pub fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)*
                }
            }

            /// Whether it is a fault. The others are allowed, and told.
            #[must_use]
            pub fn is_fault(self) -> bool {
                match self {
                    $(Self::$variant => $fails,)*
                }
            }
        }
    };
}

anomalies! {
    /// Acknowledged, never read, though somebody read beyond it; or read once, and gone in the end.
    LostWrite "lost-write" true,
    /// Acknowledged, and read by nobody in the end, though all was read back.
    Unseen "unseen" true,
    /// An offset that was shown with two values.
    InconsistentOffsets "inconsistent-offsets" true,
    /// A value at two offsets of its key.
    Duplicate "duplicate" true,
    /// Read, though its writer was told that it failed.
    AbortedRead "G1a" true,
    /// A transaction read what it wrote itself.
    PrecommittedRead "precommitted-read" true,
    /// Within one read, a value was left out.
    IntPollSkip "int-poll-skip" true,
    /// Within one read, a value came after one that stands behind it.
    IntNonmonotonicPoll "int-nonmonotonic-poll" true,
    /// From one read to the next, a value was left out.
    PollSkip "poll-skip" true,
    /// From one read to the next, a reader went back.
    NonmonotonicPoll "nonmonotonic-poll" true,
    /// Sends of one operation stand in another order.
    IntNonmonotonicSend "int-nonmonotonic-send" true,
    /// Sends of one process stand in another order.
    NonmonotonicSend "nonmonotonic-send" true,
    /// Writes of two transactions lie across one another: Kafka allows it.
    G0 "G0" false,
    /// The same, with reads in the circle.
    G1cWithWrites "G1c-ww" false,
    /// Each of some operations read what the next wrote.
    G1c "G1c" true,
    /// Operations stand in an order that contradicts time.
    G1cRealtime "G1c-realtime" true,
    /// A group's committed offset was lower than one that was acknowledged or seen before, as told to
    /// whoever asked or joined.
    CommitRegress "commit-regress" true,
    /// Two members had a partition in one epoch of their group, or one committed what another had.
    OwnedTwice "owned-twice" true,
    /// A group went past a value that none of its members was shown.
    Unhandled "unhandled" true,
    /// A record that nobody sent, or a register with what nobody wrote or what failed.
    PhantomRead "phantom-read" true,
    /// A register went back, asked of the same node, or of one that must not be behind.
    StaleRead "stale-read" true,
    /// A high watermark went back in one leader epoch or from one to the next.
    WatermarkBack "watermark-back" true,
    /// After everything was mended, a partition took no writes for too long, could not be read, or lacked
    /// in-sync replicas. Or it stalled during a minority fault, or health misreported its state.
    /// Or routine work caused an error, a stall or an alarm.
    Unavailable "unavailable" true,
    /// A process ended by itself.
    NodeDown "node-down" true,
}

/// What a check found.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    /// The kind of anomaly.
    pub anomaly: Anomaly,
    /// The contradiction, for people.
    pub what: String,
    /// Indexes of the entries that show it.
    pub ops: Vec<u64>,
    /// The first few of these entries, for people.
    pub shown: Vec<String>,
    /// The time of the last of these entries.
    pub time_ns: u64,
}

/// The configurable limits that a cluster must meet.
#[derive(Debug, Clone, Copy)]
pub struct Bounds {
    /// The longest time from the end of the last fault to the first write on each partition.
    pub recovery_ms_max: u64,
}

impl Default for Bounds {
    fn default() -> Self {
        Self { recovery_ms_max: 30_000 }
    }
}

/// What the checks found in a history.
#[derive(Debug, Clone, Default)]
pub struct CheckResults {
    /// How often each anomaly was found.
    pub counts: BTreeMap<Anomaly, usize>,
    /// The first few findings of each anomaly.
    pub findings: Vec<Finding>,
    /// The numbers of operations and records in the history.
    pub totals: Totals,
    /// Faults that were injected, by name, and how often.
    pub injected: BTreeMap<String, usize>,
    /// The anomalies that no operation of this history could have revealed.
    pub unchecked: Vec<Anomaly>,
    /// The reasons why the result is inconclusive, if any.
    pub caveats: Vec<String>,
}

/// The counts of operations, records and faults in a history.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Totals {
    /// Operations of clients.
    pub ops: u64,
    /// Records that were acknowledged.
    pub acknowledged: u64,
    /// Records that certainly were not written.
    pub failed: u64,
    /// Records whose write has an unknown outcome.
    pub unknown: u64,
    /// Records that were read, each as often as it was.
    pub read: u64,
    /// Faults that were injected.
    pub faults: u64,
}

/// Findings of one anomaly that are kept with their text.
pub(super) const FINDINGS_KEPT: usize = 5;

impl CheckResults {
    /// Whether nothing wrong was found.
    #[must_use]
    pub fn is_good(&self) -> bool {
        self.counts.keys().all(|anomaly| !anomaly.is_fault())
    }

    /// The number of findings that fail the run.
    #[must_use]
    pub fn faults(&self) -> usize {
        let faults = self.counts.iter().filter(|(anomaly, _)| anomaly.is_fault());
        faults.map(|(_, count)| count).sum()
    }

    pub(super) fn found(&mut self, anomaly: Anomaly, ops: &[u64], what: impl FnOnce() -> String) {
        let count = self.counts.entry(anomaly).or_default();
        *count += 1;
        if *count <= FINDINGS_KEPT {
            let what = what();
            let ops = ops.to_vec();
            let shown = Vec::new();
            self.findings.push(Finding { anomaly, what, ops, shown, time_ns: 0 });
        }
    }
}
