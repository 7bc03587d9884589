//! The rare states that runs reach. One that a soak never counts is a blind spot.

macro_rules! rare {
    ($($name:ident $text:literal,)*) => {
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Rare { $($name,)* }

        impl Rare {
            pub const ALL: &[(Self, &str)] = &[$((Self::$name, $text),)*];
        }
    };
}

rare! {
    Acknowledged "write acknowledged",
    Rejected "write rejected",
    Deduplicated "retried batch recognised as a duplicate",
    Committed "transaction committed",
    Aborted "transaction aborted",
    Abandoned "transaction timed out or fenced",
    CommitUnknown "commit with an unknown outcome",
    LateMarker "call between coordinator and leader delayed",
    LateRequest "request of a transaction delivered after its client gave up",
    NeverRetried "transaction aborted with a write still in flight",
    OffsetCommitted "group offset committed",
    OffsetInTransaction "group offset committed in a transaction",
    OffsetRead "group offset judged",
    RecordsDeleted "DeleteRecords acknowledged",
    DeletedWhileDown "DeleteRecords acknowledged while a replica was down",
    TopicRecreated "topic recreated",
    ReplicaReturned "replica moved back to a node that had it",
    LeaderView "leader judged",
    FollowerView "follower judged",
    Scan "consumer's series of fetches judged",
    AbortedSkipped "fetch skipped an aborted batch",
    Compacted "compaction removed records",
    TombstoneExpired "view lacks an expired tombstone",
    CompactedUnevenly "replicas compacted to different offsets",
    WorkOverlapped "event handled during a compaction or scrub",
    Expired "retention advanced a log start",
    Truncated "replica truncated its log",
    FollowerBehindStart "follower's log ends below the leader's log start",
    RecoveryElection "election after an outage",
    DamagedLeader "replica leads with a corrupt range",
    FileDamaged "file corrupted, deleted or made unreadable",
    OldCopy "old copy restored",
    ScrubFound "scrub found damage",
    Repaired "range repaired from a peer",
    RepairedCompacted "range of a compacted log repaired",
    HealthReported "health reported a fault",
    OperatorRestart "node restarted on health's advice",
    WrongClock "retention and cleaner ran on a wrong clock",
    StopInRecovery "power lost during recovery",
    StopInRepair "power lost during a repair",
    StopInCompaction "power lost during compaction",
    StopInRetention "power lost during retention",
    RemoteRead "view includes records that only the bucket has",
    DataLost "data object lost",
    IndexLost "manifest or head lost",
    CopyFenced "older copy of the cluster fenced",
    CopyLeft "clone left the bucket to its original",
    CopyAdopted "rolled-back cluster adopted the bucket",
    Drained "leader drained for a planned change",
    SuccessorBehind "planned change waited for the successor",
    LeaderStayed "planned change given up for a successor that was behind",
    StopInHandover "leader gone during a handover",
    HandedOver "node stopped after a handover",
    StoppedAlone "node stopped without a controller",
    AcknowledgedByLeader "routine: write acknowledged with acks=1",
    FarBehind "routine: planned work began with a follower in sync but far behind",
    StopOverdue "routine: stop ran out of time",
    CutAndSaved "routine: record cut by such a stop, saved and reported",
    ServedWithoutOne "routine: partition served without one of its replicas",
    RightlyUnavailable "routine: partition owed nothing while a replica was away",
    NodeReplaced "routine: node added, and another removed",
    Slept "routine: machine slept",
    Paused "routine: all processes paused",
    Aged "routine: days passed",
}

/// How often each state was reached.
pub type Counts = std::collections::BTreeMap<Rare, u64>;
