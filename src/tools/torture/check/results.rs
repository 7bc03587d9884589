//! The anomalies that the checks look for in a torture run's history, and the results that they add
//! their findings to. An entry is one event of the history, and a key is a partition. A register is
//! a single value that clients write and read back. The names `G0`, `G1a` and `G1c` are Adya's, and
//! `Int` means within one operation.

use std::collections::BTreeMap;

macro_rules! anomalies {
    ($($(#[$doc:meta])* $variant:ident $name:literal $fails:literal,)*) => {
        /// A kind of violation in a history, or of allowed behaviour that is worth reporting.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Anomaly {
            $($(#[$doc])* $variant,)*
        }

        impl Anomaly {
            /// Every anomaly.
            pub const ALL: &'static [Self] = &[$(Self::$variant,)*];

            /// Its name: Jepsen's, where it has one.
            #[must_use]
            pub fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)*
                }
            }

            /// Whether the anomaly fails the run. The others are allowed, and only reported.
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
    /// An acknowledged record was never read although later ones were, or a record that was read is
    /// missing from the final read.
    LostWrite "lost-write" true,
    /// An acknowledged record was never read, although the final read was complete.
    Unseen "unseen" true,
    /// An offset that was shown with two values.
    InconsistentOffsets "inconsistent-offsets" true,
    /// A value at two offsets of its key.
    Duplicate "duplicate" true,
    /// A record was read although its write had definitely failed.
    AbortedRead "G1a" true,
    /// A transaction read what it wrote itself.
    PrecommittedRead "precommitted-read" true,
    /// Within one read, a value was left out.
    IntPollSkip "int-poll-skip" true,
    /// Within one read, a value came after one with a later offset.
    IntNonmonotonicPoll "int-nonmonotonic-poll" true,
    /// From one read to the next, a value was left out.
    PollSkip "poll-skip" true,
    /// From one read to the next, a reader went back.
    NonmonotonicPoll "nonmonotonic-poll" true,
    /// The sends of one operation are stored out of order.
    IntNonmonotonicSend "int-nonmonotonic-send" true,
    /// The sends of one process are stored out of order.
    NonmonotonicSend "nonmonotonic-send" true,
    /// The writes of two transactions are interleaved, which Kafka allows.
    G0 "G0" false,
    /// A dependency cycle has both write-write and write-read edges, which Kafka allows.
    G1cWithWrites "G1c-ww" false,
    /// Operations form a cycle in which each read what another wrote.
    G1c "G1c" true,
    /// The order of operations contradicts real time.
    G1cRealtime "G1c-realtime" true,
    /// An offset fetch or a new owner saw a committed offset below one that was acknowledged or
    /// seen before.
    CommitRegress "commit-regress" true,
    /// Two members had a partition in one epoch of their group, or one committed a partition that
    /// another owned.
    OwnedTwice "owned-twice" true,
    /// A group went past a value that none of its members was shown.
    Unhandled "unhandled" true,
    /// A read returned a record that nobody sent, or a register value whose write failed or never
    /// happened.
    PhantomRead "phantom-read" true,
    /// A register returned an older value, on the same node or in a read that must be up to date.
    StaleRead "stale-read" true,
    /// A high watermark went back in one leader epoch or from one to the next.
    WatermarkBack "watermark-back" true,
    /// After all faults were healed, a partition took no writes for too long, could not be read, or
    /// lacked in-sync replicas. Or it stalled during a minority fault, or health misreported its
    /// state. Or routine work caused an error, a stall or an alarm.
    Unavailable "unavailable" true,
    /// A process ended by itself.
    NodeDown "node-down" true,
}

/// What a check found.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    /// The kind of anomaly.
    pub anomaly: Anomaly,
    /// A readable description of the contradiction.
    pub what: String,
    /// Indexes of the entries that show it.
    pub ops: Vec<u64>,
    /// The first few of these entries, as text.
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
    /// Records that were read, including repeated reads.
    pub read: u64,
    /// Faults that were injected.
    pub faults: u64,
}

/// How many findings of each anomaly are kept with their text.
pub(super) const FINDINGS_KEPT: usize = 5;

impl CheckResults {
    /// Whether nothing wrong was found.
    #[must_use]
    pub fn is_good(&self) -> bool {
        self.counts.keys().all(|anomaly| !anomaly.is_fault())
    }

    /// The number of findings that fail the run. These are not the injected faults.
    #[must_use]
    pub fn faults(&self) -> usize {
        let faults = self.counts.iter().filter(|(anomaly, _)| anomaly.is_fault());
        faults.map(|(_, count)| count).sum()
    }

    /// Counts an anomaly that the entries `ops` show. Only the first `FINDINGS_KEPT` of each
    /// anomaly are stored, with the description that `what` builds.
    pub(super) fn add_finding(
        &mut self,
        anomaly: Anomaly,
        ops: &[u64],
        what: impl FnOnce() -> String,
    ) {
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
