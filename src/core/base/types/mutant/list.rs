//! The list of planted bugs. Each comment describes the wrong behaviour that its bug causes.
//!
//! The ELR is KIP-966's set of eligible leader replicas.

macro_rules! mutants {
    ($($(#[$doc:meta])* $name:ident,)*) => {
        /// A bug that a test can switch on, to check that it is detected.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Mutant {
            $($(#[$doc])* $name,)*
        }

        impl Mutant {
            /// Every planted bug.
            pub const ALL: &'static [Self] = &[$(Self::$name,)*];

            /// The name that `PURLIN_MUTANT` takes.
            #[must_use]
            pub fn name(self) -> &'static str {
                match self {
                    $(Self::$name => stringify!($name),)*
                }
            }
        }
    };
}

mutants! {
    // What the leader counts.
    /// The leader counts its own records before they are on disk.
    AckBeforeFlush,
    /// The leader counts what a follower appended, not what it flushed.
    FollowerCountedBeforeFlush,
    /// While an ISR change is pending, the proposed ISR alone counts: a shrink lets the high
    /// watermark move over the smaller set.
    HighWatermarkOverProposedIsr,
    /// While an ISR change is pending, the committed ISR alone counts.
    HighWatermarkOverDecidedIsr,
    /// The high watermark moves while the ISR is smaller than `min.insync.replicas`.
    MinIsrNotChecked,
    /// A member that has not reported in this epoch does not hold back the high watermark.
    UnreportedMemberCounted,
    /// A fetch of an older leader epoch counts.
    OldEpochFetchCounted,
    /// A fetch with another broker epoch than the registered one counts.
    BrokerEpochNotCheckedOnFetch,
    /// A report counts before a fetch has shown that the logs agree.
    ReportBeforeFetchCounted,
    /// A follower's progress is kept after it registers again (KIP-903).
    ProgressKeptOverRegistration,
    /// The followers' progress is kept in a new leader epoch.
    ProgressKeptOverEpochs,
    // Who joins the ISR.
    /// A follower joins below the high watermark (KIP-966 CHECK).
    JoinBelowHighWatermark,
    /// A follower joins below the start of the leader's epoch (KIP-966 CHECK).
    JoinBelowEpochStart,
    /// A follower joins without a fetch in this epoch (KIP-966 CHECK).
    JoinWithoutFetch,
    /// A pending ISR change is dropped on a metadata update that does not decide it.
    ProposalForgottenUnanswered,
    /// Any refusal of an ISR change counts as certain, also one for an old epoch (KIP-497).
    AnyRefusalSettles,
    // What a follower does to its log.
    /// A follower truncates to its high watermark (KIP-101).
    TruncateToHighWatermark,
    /// A follower truncates to where the leader says, though its own epoch ends earlier (KIP-279).
    TruncateToLeaderEndAlone,
    /// A leader does not check whether the follower's log has diverged.
    DivergenceNotTold,
    /// An epoch without a write leaves no trace in the log (KAFKA-7415).
    EpochNotRecordedAtElection,
    /// A fetch response of an older leader epoch is accepted (KIP-966 CHECK).
    AnswerOfOldEpochTaken,
    /// Metadata of an older leader epoch is applied (KIP-966 CHECK).
    OlderLeadershipTaken,
    /// A response to a fetch from another offset than the log end is accepted (KIP-966 CHECK).
    AnswerFromElsewhereTaken,
    /// A follower reports records as replicated before the leader has found that the logs agree.
    ReportBeforeMatch,
    // What the controller accepts.
    /// A change against an older partition epoch is accepted (KIP-966 CHECK).
    StaleAlterPartitionAccepted,
    /// A change by a leader of an older epoch is accepted.
    OldLeaderAltersIsr,
    /// A change by a process that registered anew since is accepted.
    AskersBrokerEpochNotChecked,
    /// A member that registered anew since the leader saw it is accepted (KIP-966 CHECK).
    MembersBrokerEpochNotChecked,
    /// A fenced broker leads, stays in the ISR and joins it.
    FencedBrokerCounts,
    /// A broker that registers anew is unfenced at once, and stays where it was.
    RegistrationKeepsIsr,
    /// A lossy stop leaves a replica eligible where nothing waited for its disk.
    LossyStopKeepsEligible,
    // Elections.
    /// The ELR is kept though the ISR is large enough (KIP-966).
    ElrNotCleared,
    /// A replica that leaves the ISR does not join the ELR (KIP-966).
    ElrNotKept,
    /// An unclean replica is elected when no eligible one is available, though the topic forbids
    /// it.
    UncleanReplicaElected,
    /// A new leader gets the old one's epoch.
    LeaderEpochNotRaised,
    /// A replica is removed within the leader epoch, so that the leader may take it for the same
    /// when it comes back (KIP-966 CHECK).
    RemovalKeepsLeaderEpoch,
    /// A change does not increment the partition epoch.
    PartitionEpochNotRaised,
    /// A reassignment ends before the new replicas are in sync.
    ReassignmentCompletesEarly,
    /// A reassignment ends with too few in-sync replicas.
    ReassignmentDropsBelowMin,
    // The log and the code around it.
    /// A failed sync counts as done.
    SyncErrorIgnored,
    /// Truncation does not roll back the producer state.
    ProducersNotRolledBack,
    /// Truncation does not roll back the leader epochs.
    EpochsNotRolledBack,
    /// A repeated batch is appended again.
    DuplicateAppended,
    // Bugs outside the state machines, which only a whole cluster shows.
    /// A produce with `acks=all` gets its response at once.
    AcksNotAwaited,
    /// Consumers are served what is not committed.
    ReadBeyondHighWatermark,
    /// The metadata group responds before its log is on disk.
    MetadataAnsweredUnsynced,
    /// The cleaner drops the newest record of a key instead of the others.
    NewestRecordCompacted,
    /// Coordinators respond before their records are committed.
    GroupAnswersNotAwaited,
    /// A new coordinator serves without having read what the last one wrote.
    GroupsServedUnread,
    /// A partition is given to a member while another may still have it.
    HeldPartitionGiven,
    /// Members that were removed from their group may go on committing offsets.
    StaleEpochCommits,
    // Recovery, metadata, transactions, queues and the other features.
    /// After an outage any former ISR member is elected, whatever its log holds.
    RestartedIsrTrusted,
    /// Plain-text checkpoints decide deletions and offsets unchecked.
    CheckpointsTrusted,
    /// Recovery truncates everything after the first corrupt batch.
    RecoveryDropsTail,
    /// A restart trusts the page cache after a failed sync.
    FailedSyncForgotten,
    /// Running out of file descriptors takes a partition offline.
    ShortageFailsLog,
    /// A voter that lost durable state votes before it has caught up.
    RolledBackVoterVotes,
    /// A request reserves memory for bytes that have not arrived.
    BudgetByAnnouncedLength,
    /// ISR lag ignores whether a follower flushes.
    LagByLogEnd,
    /// A follower that stays behind remains in the ISR.
    LaggardKept,
    /// A member of the ISR or ELR remains one although it has lost committed records.
    LostMemberKept,
    /// A follower whose log was found to match still truncates on a response of that epoch.
    MatchedLogTruncated,
    /// A new leader shows its high watermark before that has reached the start of its epoch.
    EarlyOffsetsShown,
    /// Commits never wait for a distant follower that could join the ISR.
    DistantFollowerIgnored,
    /// A leader whose storage has failed does not tell the controller.
    FailedLeaderStays,
    /// A report counts although it may be from before the follower lost records.
    ReportAfterLossCounted,
    /// A node with a hung or full disk keeps its leaderships.
    BadDiskKeepsLeading,
    /// A node that stops applying metadata stays unfenced.
    StalledApplyIgnored,
    /// Batches in flight behind a rejected one are checked as if it had never been sent.
    RejectionForgotten,
    /// Commands of later metadata versions cannot be decoded, as in an older binary.
    ExtensionsUndecodable,
    /// New topics are applied without their configs, so the metadata diverges.
    TopicConfigsDropped,
    /// Aborted transactions get commit markers.
    AbortMarkedAsCommit,
    /// The last stable offset ignores open transactions.
    OpenTransactionsStable,
    /// One partition of a committed multi-partition transaction gets an abort marker.
    CommitTorn,
    /// A new coordinator aborts the transactions that it finds open, and still acknowledges
    /// commits.
    FailoverAbortsSilently,
    /// A new coordinator forgets the partitions of the transactions that it finds open.
    FailoverForgetsPartitions,
    /// Offsets of an aborted transaction take effect.
    AbortedOffsetsApplied,
    /// A leader appends transactional batches without asking the coordinator.
    VerificationSkipped,
    /// Entries of the write-ahead log are acknowledged without a sync.
    WalNotSynced,
    /// The write-ahead log is reused before the segments are synced.
    WalReleasedEarly,
    /// The write-ahead log is removed after a replay, before the segments are synced.
    WalReplayNotSynced,
    /// Truncation and compaction leave a log's entries in the write-ahead log.
    WalOutlivesTruncation,
    /// A deleted replica's entries are replayed into the next one of its name.
    WalOutlivesDeletion,
    /// Recovery skips the records before a checkpoint that was ahead of the last sync.
    UnsyncedCheckpointTrusted,
    /// Replay overwrites intact batches that differ from a write-ahead log entry's later ones.
    ReplayOverwritesBatches,
    /// A log with a corrupt, uncommitted tail wins the election after an outage.
    DamagedTailOutranks,
    /// A running log reads its transaction index unchecked.
    TxnIndexTrusted,
    /// The scrub only logs a read error.
    ScrubReadErrorIgnored,
    /// A compacted segment is repaired from a peer that has compacted less.
    RepairMixesCompaction,
    // The horizon is the offset below which compaction may drop tombstones and transaction markers.
    /// A replica that missed dropped tombstones or markers keeps its log.
    HorizonIgnored,
    /// An election after an outage ignores the log start of the other replicas.
    LogStartForgotten,
    /// A node deletes by its own defaults, although another node keeps more.
    LocalDefaultsDelete,
    /// A node whose clock is wrong still expires data by time.
    WrongClockExpires,
    /// A backup ends at its first snapshot of offsets, although compaction has overtaken it.
    BackupOvertaken,
    /// A log that has lost its tail wins the election after an outage, although another is intact.
    LostTailOutranks,
    /// A share group's accept is confirmed without being stored.
    ShareAcceptNotStored,
    /// Records that a member holds are handed to others too.
    ShareLockIgnored,
    /// A released record is never delivered again.
    ShareReleaseArchives,
    /// A record is delivered while an earlier one of its key is unfinished.
    ShareKeyOrderIgnored,
    /// A new leader takes the offsets that the stored state lacks for finished.
    ShareRecoverySkipsHoles,
    /// A record is archived without its dead letter.
    DeadLetterSkipped,
    /// A dead letter is written although an earlier attempt has written it.
    DeadLetterRepeated,
    /// The local start advances over records that are not uploaded.
    EvictedBeforeUpload,
    /// Blocks are uploaded without their aborted transactions.
    RemoteAbortsDropped,
    /// The orphan sweep deletes data objects that the manifest lists.
    LiveObjectsSwept,
    /// A stream's flush hands its bytes to the device, and is acknowledged without a sync.
    StreamNotSynced,
    // A staged batch is one that is queued in memory for its segment.
    /// A segment is synced without the batches that are queued for it.
    StagedNotSynced,
    /// Reads do not see the batches that are queued for a segment.
    StagedUnreadable,
    /// A streamed response checks no checksum after its first batch.
    StreamUnchecked,
    /// A streamed response goes on after its log was truncated or rewritten.
    StreamIgnoresMoves,
    /// Batches are queued without reserved disk space.
    StagedWithoutSpace,
    /// A produce with `acks=1` gets its response while its batch is only in memory.
    StagedAcknowledged,
    /// A replica that stops by plan is not eligible, although its leader has no majority in sync.
    StoppedReplicaDropped,
    // A replica is retained if it stays in the ELR after a planned stop, although the ISR still has
    // its minimum size.
    /// A leader commits records that a retained replica lacks.
    RetainedNotAwaited,
    /// A leader waits for a retained replica for ever.
    RetainedNeverReleased,
    /// A leader in the minority releases a retained replica that is still stopping.
    RetainedReleasedEarly,
    /// A last leader that has crashed waits for a retained replica as for an ELR member.
    RetainedWitnessAwaited,
    /// A leader that planned stops have left in the minority acknowledges uncommitted records.
    MinorityAcknowledges,
    /// A leader takes a stop that no controller has confirmed for a crash.
    AnnouncedStopIgnored,
    /// A clean stop lets a replica lead although its leader may have gone on without it.
    StopVouchesAlone,
    /// A recovery election does not wait for a replica that its running node is reopening.
    ReopeningNotAwaited,
    /// A log report of an earlier leader epoch counts.
    OutdatedReportCounts,
    /// A recovery election applies although the partition or its winner has changed since.
    OutdatedElectionApplied,
    /// A replica reports records that are not on its disk.
    UnflushedLogReported,
    /// Logs that were created late outvote a corrupt one only while they are empty.
    LateCopiesIgnored,
    /// A recovery election trusts the logs outside the ELR too.
    IneligibleLogTrusted,
    /// A recovery election ignores a longer log that extends the eligible one.
    LongerLogIgnored,
    /// One ELR member and any other replica confirm a log, although the ELR has two members.
    OneWitnessConfirms,
    /// A recovery election trusts a replica that knows it has lost records.
    KnownLossIgnored,
    /// A recovery election trusts a log that ends below another replica's high watermark.
    OtherWatermarksIgnored,
    /// A node does not compare its checkpoint's registration with the metadata.
    RollbackUnnoticed,
    /// The only ELR member leads after 20 s, even if its log is corrupt.
    SoleWitnessLeads,
    /// A leader accepts a follower's log although a corrupt range may hide where they diverge.
    HiddenEpochIgnored,
    /// The leader epochs that one start has guessed for a corrupt range count as proven at the
    /// next.
    GuessedEpochsTrusted,
    /// A leader commits records of an older epoch without recording that in the metadata.
    OldEpochCommitted,
    /// After a cold start, voters elect a controller without hearing the other nodes.
    ColdStartUnchecked,
    /// A node at a new address starts like one at its stored address.
    CopyUnchecked,
    /// A copy that has seen its original exits, and its next start knows nothing of that.
    CopyNotRecorded,
    /// A new address is stored at the start, before the node has registered there.
    AddressStoredEarly,
    /// A node at its stored address looks for copies too.
    StoredAddressBarred,
    /// A node at a new address looks only for a second process with its own id.
    OnlyOwnIdCompared,
    /// Two responses for one id count as two live processes, although one may have replaced the
    /// other.
    RestartTakenForCopy,
    /// A node at a new address does not wait for seeds that may be starting copies.
    SeedsNotAwaited,
    /// A registration replaces one with a live session, without a probe.
    HolderNotProbed,
    /// A registration replaces one with a live session, if the probe gets no response.
    SilentHolderReplaced,
    /// A registration is admitted although its node has restarted at the registered address.
    RestartedHolderReplaced,
    /// The probe of an earlier registration counts for the current one.
    StaleProbeTrusted,
    /// A registration is admitted while another one for the same id is being committed.
    RegistrationsOverlap,
    /// A session is renewed while the registration that ends it is being committed.
    ReplacedSessionRenewed,
    /// A voter with corrupt files is treated like any that has restarted.
    DamagedVoterVotes,
    /// A voter that has just started votes without hearing the others.
    RestartedVoterVotes,
    /// A voter that has just started waits for the others without limit.
    RestartWaitUnbounded,
    /// A recovering voter counts itself towards the quorum that it must hear.
    TargetCountsItself,
    /// A voter that lost state counts the abstention of another one as a report.
    TargetCountsAbstention,
    /// A recovering voter does not hear the leader that holds its lost acknowledgement.
    TargetWithoutLeader,
    /// A recovering voter keeps its catch-up target when the voters change.
    TargetOutlivesVoters,
    /// A recovering voter votes again before it has reached the others' vote.
    TargetVoteIgnored,
    /// A recovering voter votes again before it has reached the others' log end.
    TargetLogIgnored,
    /// A recovering voter follows a leader that the others have deposed.
    DeposedLeaderFollowed,
    /// A voter that lost state acknowledges new entries before it has heard the others.
    DamagedVoterAcknowledges,
    /// A voter that has just started acknowledges new entries before it has heard the others.
    RestartedVoterAcknowledges,
    /// A voter takes itself for the leader after a restart.
    LeadershipResumed,
    /// A sole voter leads although a learner has a longer log.
    SoleVoterUnchecked,
    /// A vote counts although the voter's log lacks one of its own starts.
    UndoneStartsIgnored,
    /// The starts in a received snapshot are no evidence of a rollback.
    SnapshotStartsIgnored,
    /// A leader keeps its term although a member has lost an acknowledged entry.
    LostAckIgnored,
    /// A candidate adopts a vote for itself from a term that it has forgotten.
    ForgottenVoteAdopted,
    /// A leader adopts a vote for itself from a term that it has forgotten.
    ForgottenLeadershipAdopted,
    /// A voter stands for election although it cannot win.
    PreVoteIgnored,
    /// Nobody stands for election after a majority was rolled back.
    MajorityLossBlocks,
    /// A candidate goes on from its own term, although another voter has a higher one.
    SurveyedTermIgnored,
    /// A candidate skips no terms.
    TermsNotSkipped,
    /// A voter skips no terms once it has met a leader.
    TermsSkippedOnlyWhenCold,
    /// A candidate that has heard all of its voters skips no terms, although the voters may have
    /// changed.
    TermsSkippedOnlyForAbsentees,
    /// A candidate skips no terms if its term is beyond the one that its clean stop gives.
    OvertakenStopSkipsNothing,
    /// A voter that has withheld its term counts as heard.
    AbstainerHidesTerm,
    /// After a cold start, a voter stands although another has a longer log.
    LongerLogNotAwaited,
    /// A member that its own log makes a learner refuses every candidate with a shorter log.
    LearnerBlocksElection,
    /// Such a learner accepts a candidate that lacks the last committed change of members.
    LearnerWaivesChange,
    /// After a cold start, voters do not wait for a learner that may have replaced one of them.
    SilentLearnerNotAwaited,
    /// After a cold start, voters ignore a learner's newer membership.
    NewerMembershipIgnored,
    /// Voters ignore a learner's newer membership if it is older than their own last entry.
    OlderChangeIgnored,
    /// After a cold start, voters do not wait for one that outlived them.
    LastVoterNotAwaited,
    /// A run that has met no leader records a clean stop of its own.
    StopRecordRenewed,
    // A history is a sequence of committed metadata changes.
    /// Voters with different histories support each other.
    HistoriesNotCompared,
    /// A member of a working quorum yields to a leader of another history.
    StrangerFollowed,
    /// A member follows a leader that contradicts its applied entries.
    AppliedEntriesUnchecked,
    /// A member with a lost history and a later term deposes the working leader.
    EarlierLeaderDeposed,
    /// A member installs a snapshot with a registration that its own history lacks.
    SnapshotRegistrationsUnchecked,
    /// A member installs a snapshot that lacks one of its own runs.
    SnapshotServiceUnchecked,
    /// Elections count a node that is recorded as diverged.
    DivergedVoterCounted,
    /// A connection is still served for a transactional producer that has moved to a newer one.
    OldConnectionsServed,
    /// A transactional request counts as new unless a newer connection has been used.
    LateRequestsTrusted,
    /// `write.caching` also applies to transaction markers.
    MarkersCached,
    /// `write.caching` also applies to internal topics.
    InternalTopicsCached,
    // A restore point is a state of the cluster that is saved in the bucket.
    /// Transactions commit while a restore point reads its offsets.
    PointDuringCommits,
    /// The cleaner goes on between a restore point's snapshot of offsets and its copy.
    PointOvertaken,
    /// A node uses a bucket that is ahead of its metadata.
    BucketAheadIgnored,
    /// Local retention does not look for the objects that replace its segments.
    EvictedUnchecked,
    /// A node that has read only one other clock stamps with its own, which is behind.
    SlowClockStamps,
    /// Readings from before a jump of the wall clock outvote it.
    JumpOutvoted,
    /// A node keeps the replicas of topics that were deleted while it was down.
    DeletionsIgnored,
    /// A planned change goes on as a failover when its successor does not catch up in time.
    TimeoutMovesLeader,
    /// A metadata entry replaces running leaders that its approved transfers do not name.
    ClearanceIgnored,
    // A sealed leader has stopped accepting writes for a planned change of leader.
    /// A leader is sealed although its successor is far behind.
    SealedWhileBehind,
    /// A sealed leader acknowledges uncommitted records again after its pause.
    SealEndsWithPause,
    /// A successor counts as drained as soon as its leader is sealed.
    SealNotAwaited,
    /// A leader that stops, or that stops have left in the minority, acknowledges uncommitted
    /// records.
    StoppingLeaderAcknowledges,
    /// A node whose stop ends the quorum does not catch up with the remaining leaders.
    LastRecordsNotCollected,
    /// A stopping leader gives its followers only a moment.
    StopCutShort,
    /// A stopping leader is followed by the first in-sync replica, however far behind that is.
    StopIgnoresFurthest,
    /// Acknowledged records that a handover left behind are truncated without a copy.
    StrandedRecordsDropped,
    /// A stopping node uploads to the bucket before it hands over.
    UploadBeforeHandover,
    /// Elections after a clean stop wait for absent nodes, as if any disk could be an old copy.
    CleanStopIgnored,
    /// A clean stop is trusted for a replica that has not been in sync since a crash.
    AnyStopTrusted,
    /// A leader's record of follower progress accepts a fetch of any leader epoch.
    TallyTakesOldEpoch,
    /// A leader's record of follower progress counts what a follower has appended as flushed.
    TallyCountsAppended,
    /// A leader's record of follower progress also holds back a report that completes a commit.
    TallyHoldsCommit,
    /// A follower reports a flush in full, although its log was truncated meanwhile.
    TruncatedFlushReported,
    /// A node founds a cluster although most of its seeds are silent.
    MinorityFounds,
    /// Two nodes that would found a cluster both do.
    RivalFounderIgnored,
    /// The time in a backup, or without a source, counts towards retention.
    PausesIgnored,
    /// A protected copy deletes whatever its source has deleted.
    ProtectedCopyFollows,
    /// A replication factor grows although the topic's creator chose it.
    ChosenFactorGrows,
    /// A replication factor that nobody chose stays lower after a node's removal.
    ReachedTargetForgotten,
    /// A controller targets its own number of voters, although the cluster has stored one.
    StoredVotersIgnored,
    /// Until a number of voters is stored, a controller's lower setting takes votes away.
    OwnSettingShrinksQuorum,
    /// A voter that has crashed keeps its vote until the node timeout.
    SilentVoterKept,
    /// A voter that stopped cleanly loses its vote as soon as one that crashed.
    StoppedVoterReplaced,
    /// A silent voter loses its vote although it is in maintenance, or has no node timeout.
    ExemptVoterReplaced,
    /// A voter that boots late after an outage loses its vote as soon as one that crashed.
    LateVoterReplaced,
    /// A vote goes to a learner that is down or behind.
    UnfitLearnerPromoted,
    /// A dead voter loses its vote although no learner can take it.
    VoteDroppedWithoutSuccessor,
    /// Votes do not spread over the racks again.
    VotesStayInOneRack,
    /// An operator's move of a vote is accepted although the controller will undo it.
    MoveCrowdsRack,
    /// A leader whose successor does not take over never steps down.
    TransferNeverEnds,
    /// The controller hands its role to a voter that is down or behind.
    UnfitSuccessorChosen,
    /// A drained controller keeps its role although a fit voter could take it.
    DrainedControllerStays,
    /// A drained controller hands its role to another drained voter.
    DrainedControllersAlternate,
}
