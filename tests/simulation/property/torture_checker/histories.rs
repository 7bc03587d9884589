//! For every anomaly a history that has it, and nothing else that is wrong, and one much like it that is
//! fine. Both the judge and the witness have to say so.

use super::{notation, reference};
use purlin_torture::check::check;
use purlin_torture::{Anomaly, Bounds};
use std::collections::BTreeSet;

/// An anomaly, a history that has it, and one that does not.
type Case = (Anomaly, &'static str, &'static str);

const CASES: &[Case] = &[
    (
        Anomaly::InconsistentOffsets,
        "0 invoke send 1:5
         0 info send 1:5
         0 invoke send 1:6
         0 info send 1:6
         1 ok poll 1:5@0
         2 ok poll 1:6@0",
        "0 invoke send 1:5
         0 info send 1:5
         0 invoke send 1:6
         0 info send 1:6
         1 ok poll 1:5@0
         2 ok poll 1:6@1",
    ),
    (
        Anomaly::Duplicate,
        "0 invoke send 1:5
         0 ok send 1:5@0
         1 ok poll 1:5@0 1:5@1",
        "0 invoke send 1:5
         0 ok send 1:5@0
         1 ok poll 1:5@0",
    ),
    (
        Anomaly::LostWrite,
        "0 invoke send 1:5
         0 ok send 1:5@0
         0 invoke send 1:6
         0 ok send 1:6@1
         1 ok poll 1:6@1",
        "0 invoke send 1:5
         0 info send 1:5
         0 invoke send 1:6
         0 ok send 1:6@1
         1 ok poll 1:6@1",
    ),
    // What was read once has to be there when everything is read back.
    (
        Anomaly::LostWrite,
        "n begin run
         0 invoke send 1:5 1:6
         0 ok send 1:5@0 1:6@1
         1 ok poll 1:5@0 1:6@1
         2 ok assign first 1
         2 ok poll 1:5@0
         n end run",
        "n begin run
         0 invoke send 1:5 1:6
         0 ok send 1:5@0 1:6@1
         1 ok poll 1:5@0 1:6@1
         2 ok assign first 1
         2 ok poll 1:5@0
         n begin unread
         n end run",
    ),
    // Half of a transaction is there; of records that were merely sent together, some may be.
    (
        Anomaly::LostWrite,
        "0 invoke txn send 1:5 2:6
         0 info txn send 1:5 2:6
         1 ok poll 1:5@0",
        "0 invoke send 1:5 2:6
         0 info send 1:5 2:6
         1 ok poll 1:5@0",
    ),
    // A commit was acknowledged, and one partition aborted it.
    (
        Anomaly::Unseen,
        "0 invoke txn send 1:5 2:6
         0 ok txn send 1:5@0 2:6@0
         1 ok poll 1:5@0",
        "0 invoke txn send 1:5 2:6
         0 ok txn send 1:5@0 2:6@0
         1 ok poll 1:5@0 2:6@0",
    ),
    // The offsets of an aborted transaction and of its marker are gaps that a reader skips.
    (
        Anomaly::AbortedRead,
        "0 invoke txn send 1:5
         0 fail txn send 1:5@0
         0 invoke txn send 1:6
         0 ok txn send 1:6@2
         1 ok poll 1:5@0 1:6@2",
        "0 invoke txn send 1:5
         0 fail txn send 1:5@0
         0 invoke txn send 1:6
         0 ok txn send 1:6@2
         1 ok poll 1:6@2",
    ),
    // A transaction that failed reads the same records again.
    (
        Anomaly::PollSkip,
        "0 invoke send 1:4 1:5 1:6
         0 ok send 1:4@0 1:5@1 1:6@2
         1 ok txn poll 1:4@0
         1 fail txn poll 1:5@1
         1 ok txn poll 1:6@2",
        "0 invoke send 1:4 1:5 1:6
         0 ok send 1:4@0 1:5@1 1:6@2
         1 ok txn poll 1:4@0
         1 fail txn poll 1:5@1
         1 ok txn poll 1:5@1 1:6@2",
    ),
    // The offset of an aborted transaction was committed.
    (
        Anomaly::PhantomRead,
        "0 invoke write offset 1
         1 invoke read offset - 0
         1 ok read offset 1 0
         0 fail write offset 1",
        "0 invoke write offset 1
         1 invoke read offset - 0
         1 ok read offset - 0
         0 fail write offset 1",
    ),
    (Anomaly::LostWrite, "n begin unfenced", "n begin kill"),
    (Anomaly::NonmonotonicPoll, "n begin reset", "n begin isolated-minority"),
    (Anomaly::Unavailable, "n begin stranded", "n begin isolated-minority"),
    // Nothing follows from what is not there when not everything was read.
    (
        Anomaly::LostWrite,
        "0 invoke txn send 1:5 2:6
         0 info txn send 1:5 2:6
         1 ok poll 1:5@0",
        "0 invoke txn send 1:5 2:6
         0 info txn send 1:5 2:6
         1 ok poll 1:5@0
         n begin unread",
    ),
    (
        Anomaly::Unseen,
        "0 invoke send 1:5
         0 ok send 1:5@0
         0 invoke send 1:6
         0 ok send 1:6@1
         1 ok poll 1:5@0",
        "0 invoke send 1:5
         0 ok send 1:5@0
         0 invoke send 1:6
         0 info send 1:6
         1 ok poll 1:5@0",
    ),
    // A history that was cut off says nothing of what comes later.
    (
        Anomaly::Unseen,
        "n begin run
         0 invoke send 1:5
         0 ok send 1:5@0
         n end run",
        "n begin run
         0 invoke send 1:5
         0 ok send 1:5@0",
    ),
    (
        Anomaly::AbortedRead,
        "0 invoke send 1:5
         0 fail send 1:5
         1 ok poll 1:5@0",
        "0 invoke send 1:5
         0 info send 1:5
         1 ok poll 1:5@0",
    ),
    (
        Anomaly::PrecommittedRead,
        "0 invoke txn send 1:5 poll
         0 ok txn send 1:5@0 poll 1:5@0",
        "0 invoke txn send 1:5 poll
         0 ok txn send 1:5@0 poll
         1 ok poll 1:5@0",
    ),
    (
        Anomaly::IntPollSkip,
        "0 invoke send 1:5 1:6 1:7
         0 ok send 1:5@0 1:6@1 1:7@4
         1 ok poll 1:5@0 1:7@4
         2 ok poll 1:6@1",
        "0 invoke send 1:5 1:6 1:7
         0 ok send 1:5@0 1:6@1 1:7@4
         1 ok poll 1:5@0 1:6@1 1:7@4",
    ),
    (
        Anomaly::IntNonmonotonicPoll,
        "0 invoke send 1:5 1:6
         0 ok send 1:5@0 1:6@1
         1 ok poll 1:6@1 1:5@0",
        "0 invoke send 1:5 1:6
         0 ok send 1:5@0 1:6@1
         1 ok poll 1:5@0 1:6@1",
    ),
    (
        Anomaly::PollSkip,
        "0 invoke send 1:5 1:6 1:7
         0 ok send 1:5@0 1:6@1 1:7@2
         1 ok poll 1:5@0
         1 ok poll 1:7@2
         2 ok poll 1:6@1",
        "0 invoke send 1:5 1:6 1:7
         0 ok send 1:5@0 1:6@1 1:7@2
         1 ok poll 1:5@0
         1 ok assign
         1 ok assign 1
         1 ok poll 1:7@2
         2 ok poll 1:6@1",
    ),
    // Whoever keeps a key goes on where it stood.
    (
        Anomaly::PollSkip,
        "0 invoke send 1:5 1:6 1:7
         0 ok send 1:5@0 1:6@1 1:7@2
         1 ok poll 1:5@0
         1 ok assign 1 2
         1 ok poll 1:7@2
         2 ok poll 1:6@1",
        "0 invoke send 1:5 1:6 1:7
         0 ok send 1:5@0 1:6@1 1:7@2
         1 ok poll 1:5@0
         1 ok assign 1 2
         1 ok poll 1:6@1 1:7@2",
    ),
    // From the first record on means the first that there ever was.
    (
        Anomaly::PollSkip,
        "0 invoke send 1:5 1:6
         0 ok send 1:5@0 1:6@1
         1 ok poll 1:5@0 1:6@1
         2 ok assign first 1
         2 ok poll 1:6@1",
        "0 invoke send 1:5 1:6
         0 ok send 1:5@0 1:6@1
         1 ok poll 1:5@0 1:6@1
         2 ok assign 1
         2 ok poll 1:6@1",
    ),
    // The same in a group: after a change of owners a partition is read on from where it was committed.
    (
        Anomaly::PollSkip,
        "0 invoke send 1:5 1:6 1:7
         0 ok send 1:5@0 1:6@1 1:7@2
         3 invoke commit g 1@1
         3 ok commit g 1@1
         1 ok own g m 1 1@1
         1 ok poll 1:7@2
         2 ok own g n 1 2@0
         2 ok poll 1:5@0 1:6@1",
        "0 invoke send 1:5 1:6 1:7
         0 ok send 1:5@0 1:6@1 1:7@2
         3 invoke commit g 1@2
         3 ok commit g 1@2
         1 ok own g m 1 1@2
         1 ok poll 1:7@2
         2 ok own g n 1 2@0
         2 ok poll 1:5@0 1:6@1",
    ),
    // And from no later, even if the one before had read further.
    (
        Anomaly::PollSkip,
        "0 invoke send 1:5 1:6 1:7
         0 ok send 1:5@0 1:6@1 1:7@2
         1 ok own g m 1 1@0
         1 ok poll 1:5@0 1:6@1
         1 invoke commit g 1@1
         1 ok commit g 1@1
         1 invoke crash
         2 ok own g n 2 1@2
         2 ok poll 1:7@2",
        "0 invoke send 1:5 1:6 1:7
         0 ok send 1:5@0 1:6@1 1:7@2
         1 ok own g m 1 1@0
         1 ok poll 1:5@0 1:6@1
         1 invoke commit g 1@2
         1 info commit g 1@2
         1 invoke crash
         2 ok own g n 2 1@2
         2 ok poll 1:7@2",
    ),
    (
        Anomaly::NonmonotonicPoll,
        "0 invoke send 1:5 1:6
         0 ok send 1:5@0 1:6@1
         1 ok poll 1:6@1
         1 ok poll 1:5@0",
        "0 invoke send 1:5 1:6
         0 ok send 1:5@0 1:6@1
         1 ok poll 1:6@1
         1 invoke crash
         2 ok poll 1:5@0",
    ),
    // Whoever failed reads the same once more.
    (
        Anomaly::NonmonotonicPoll,
        "0 invoke send 1:5
         0 ok send 1:5@0
         1 ok txn poll 1:5@0
         1 ok txn poll 1:5@0",
        "0 invoke send 1:5
         0 ok send 1:5@0
         1 fail txn poll 1:5@0
         1 info txn poll 1:5@0
         1 ok txn poll 1:5@0",
    ),
    (
        Anomaly::IntNonmonotonicSend,
        "0 invoke send 1:5 1:6
         0 ok send 1:5@1 1:6@0
         1 ok poll 1:6@0 1:5@1",
        "0 invoke send 1:5 1:6
         0 ok send 1:5@0 1:6@1
         1 ok poll 1:5@0 1:6@1",
    ),
    // A transaction of which nobody knows is stored in its order, if at all.
    (
        Anomaly::IntNonmonotonicSend,
        "0 invoke txn send 1:5 1:6
         0 info txn send 1:5 1:6
         1 ok poll 1:6@0 1:5@1",
        "0 invoke send 1:5 1:6
         0 info send 1:5 1:6
         1 ok poll 1:6@0 1:5@1",
    ),
    (
        Anomaly::CommitRegress,
        "1 invoke commit g 1@5
         1 ok commit g 1@5
         2 invoke committed g
         2 ok committed g 1@4",
        "2 invoke committed g
         1 invoke commit g 1@5
         1 ok commit g 1@5
         2 ok committed g 1@4
         2 invoke committed g
         2 ok committed g 1@5",
    ),
    // A commit of which nobody knows may come after a later one, but not twice.
    (
        Anomaly::CommitRegress,
        "1 invoke commit g 1@5
         1 info commit g 1@5
         2 invoke committed g
         2 ok committed g 1@5
         1 invoke commit g 1@9
         1 ok commit g 1@9
         2 invoke committed g
         2 ok committed g 1@5",
        "1 invoke commit g 1@5
         1 info commit g 1@5
         1 invoke commit g 1@9
         1 ok commit g 1@9
         2 invoke committed g
         2 ok committed g 1@5",
    ),
    // Whoever joins reads on from what was committed.
    (
        Anomaly::CommitRegress,
        "1 invoke commit g 1@5
         1 ok commit g 1@5
         2 invoke subscribe 1
         2 ok own g n 2 1@2",
        "2 invoke subscribe 1
         1 invoke commit g 1@5
         1 ok commit g 1@5
         2 ok own g n 2 1@2",
    ),
    // So does a member that gets a key more; what it had it goes on with.
    (
        Anomaly::CommitRegress,
        "2 invoke subscribe 1 2
         2 ok own g n 1 2@0
         1 invoke commit g 1@5
         1 ok commit g 1@5
         2 ok own g n 2 2@0
         2 ok own g n 3 1@2 2@0",
        "2 invoke subscribe 1 2
         2 ok own g n 1 1@2 2@0
         1 invoke commit g 1@5
         1 info commit g 1@5
         2 ok own g n 2 2@0
         2 ok own g n 3 1@2 2@0",
    ),
    // The owner before had committed by the time it gave the key up.
    (
        Anomaly::CommitRegress,
        "2 invoke subscribe 1 2
         2 ok own g n 1 2@0
         1 ok own g m 1 1@0
         1 invoke commit g 1@2
         1 ok commit g 1@2
         2 ok own g n 2 1@0 2@0",
        "2 invoke subscribe 1 2
         2 ok own g n 1 2@0
         1 ok own g m 1 1@0
         1 invoke commit g 1@2
         1 ok commit g 1@2
         2 ok own g n 2 1@2 2@0",
    ),
    // An older owner that is late to say so is none.
    (
        Anomaly::OwnedTwice,
        "2 ok own g n 6 1@0
         1 ok own g m 5 1@0
         1 invoke commit g 1@1
         1 ok commit g 1@1",
        "2 ok own g n 6 1@0
         1 ok own g m 5 1@0
         2 invoke commit g 1@1
         2 ok commit g 1@1",
    ),
    (
        Anomaly::OwnedTwice,
        "1 ok own g m 5 1@0
         2 ok own g n 6 1@0
         1 invoke commit g 1@1
         1 ok commit g 1@1",
        "1 ok own g m 5 1@0
         2 ok own g n 6 1@0
         1 invoke commit g 1@1
         1 fail commit g 1@1",
    ),
    (
        Anomaly::OwnedTwice,
        "1 ok own g m 3 1@0 2@0
         2 ok own g n 3 2@0",
        "1 ok own g m 3 1@0 2@0
         2 ok own g n 4 2@0",
    ),
    (
        Anomaly::Unhandled,
        "0 invoke send 1:5 1:6
         0 ok send 1:5@0 1:6@1
         3 invoke commit g 1@1
         3 ok commit g 1@1
         1 ok own g m 1 1@1
         1 ok poll 1:6@1
         1 ok commit g 1@2
         3 ok poll 1:5@0",
        "0 invoke send 1:5 1:6
         0 ok send 1:5@0 1:6@1
         1 ok own g m 1 1@0
         1 ok poll 1:5@0 1:6@1
         1 ok commit g 1@2",
    ),
    (
        Anomaly::PhantomRead,
        "1 invoke write r 1
         1 fail write r 1
         2 invoke read r -
         2 ok read r 1",
        "1 invoke write r 1
         1 info write r 1
         2 invoke read r -
         2 ok read r 1",
    ),
    (Anomaly::PhantomRead, "1 ok poll 1:99@0", "0 invoke send 1:99\n1 ok poll 1:99@0"),
    (
        Anomaly::StaleRead,
        "1 invoke write r 1
         1 ok write r 1
         1 invoke write r 2
         1 ok write r 2
         2 invoke read r -
         2 ok read r 1",
        "1 invoke write r 1
         1 ok write r 1
         1 invoke write r 2
         2 invoke read r -
         1 ok write r 2
         2 ok read r 1",
    ),
    // A write of which nobody knows takes effect once.
    (
        Anomaly::StaleRead,
        "1 invoke write r 2
         1 info write r 2
         2 invoke read r -
         2 ok read r 2
         1 invoke write r 3
         1 ok write r 3
         2 invoke read r -
         2 ok read r 2",
        "1 invoke write r 2
         1 info write r 2
         1 invoke write r 3
         1 ok write r 3
         2 invoke read r -
         2 ok read r 2",
    ),
    // Nor does anything come back once it was followed.
    (
        Anomaly::StaleRead,
        "1 invoke write r 1
         1 info write r 1
         1 invoke write r 2
         1 ok write r 2
         2 invoke read r -
         2 ok read r 2
         2 invoke read r -
         2 ok read r 1
         2 invoke read r -
         2 ok read r 2",
        "1 invoke write r 1
         1 info write r 1
         1 invoke write r 2
         1 ok write r 2
         2 invoke read r -
         2 ok read r 2
         2 invoke read r -
         2 ok read r 1
         2 invoke read r -
         2 ok read r 1",
    ),
    // What was there is not gone without somebody who takes it away.
    (
        Anomaly::StaleRead,
        "1 invoke write r 1
         1 ok write r 1
         2 invoke read r - 7
         2 ok read r 1 7
         2 invoke read r - 7
         2 ok read r - 7",
        "1 invoke write r 1
         1 ok write r 1
         2 invoke read r - 7
         2 ok read r 1 7
         2 invoke read r - 8
         2 ok read r - 8",
    ),
    // A node may be behind; it may not go back.
    (
        Anomaly::StaleRead,
        "1 invoke write r 1
         1 ok write r 1
         1 invoke write r 2
         1 ok write r 2
         2 invoke read r - 7
         2 ok read r 2 7
         2 invoke read r - 7
         2 ok read r 1 7",
        "1 invoke write r 1
         1 ok write r 1
         1 invoke write r 2
         1 ok write r 2
         2 invoke read r - 7
         2 ok read r 2 7
         2 invoke read r - 8
         2 ok read r 1 8",
    ),
    (
        Anomaly::WatermarkBack,
        "1 invoke watermark 1
         1 ok watermark 1 3 9
         1 invoke watermark 1
         1 ok watermark 1 4 8",
        "1 invoke watermark 1
         1 ok watermark 1 3 9
         1 invoke watermark 1
         1 ok watermark 1 2 8",
    ),
    (
        Anomaly::Unavailable,
        "n begin kill
         n end kill
         n end all
         0 invoke send 1:5
         +31000
         0 ok send 1:5@0
         1 ok poll 1:5@0",
        "n begin kill
         n end kill
         n end all
         0 invoke send 1:5
         +29000
         0 ok send 1:5@0
         1 ok poll 1:5@0",
    ),
    // One that was cut off says nothing of what comes after it.
    (
        Anomaly::Unavailable,
        "n begin run
         0 invoke send 1:5
         0 ok send 1:5@0
         1 ok poll 1:5@0
         n end all
         +31000
         0 invoke crash",
        "n begin run
         0 invoke send 1:5
         0 ok send 1:5@0
         1 ok poll 1:5@0
         n end all
         +29000
         0 invoke crash",
    ),
    (Anomaly::Unavailable, "n begin unreadable", "n begin unread"),
    (Anomaly::Unavailable, "n begin unsynced", "n begin doubt"),
    (Anomaly::NodeDown, "n begin down", "n begin kill"),
];

/// Those that cannot come without another: each with all that its history has.
const TOGETHER: &[(&[Anomaly], &str, &str)] = &[
    // What one process sends in turn also stands against time when it is turned round.
    // The broker told no offset of the first: readers did.
    (
        &[Anomaly::NonmonotonicSend, Anomaly::G1cRealtime],
        "0 invoke send 1:5
         0 ok send 1:5
         0 invoke send 1:6
         0 ok send 1:6@0
         1 ok poll 1:6@0 1:5@1",
        "0 invoke send 1:5
         0 ok send 1:5
         0 invoke send 1:6
         0 ok send 1:6@1
         1 ok poll 1:5@0 1:6@1",
    ),
    // The same of records that were sent in bursts.
    (
        &[Anomaly::G1cRealtime],
        "0 invoke send 1:5 1:6
         0 ok send 1:5@2 1:6@3
         2 invoke send 1:7 1:8
         2 ok send 1:7@0 1:8@1
         1 ok poll 1:7@0 1:8@1 1:5@2 1:6@3",
        "0 invoke send 1:5 1:6
         2 invoke send 1:7 1:8
         0 ok send 1:5@2 1:6@3
         2 ok send 1:7@0 1:8@1
         1 ok poll 1:7@0 1:8@1 1:5@2 1:6@3",
    ),
    (
        &[Anomaly::NonmonotonicSend, Anomaly::G1cRealtime],
        "0 invoke send 1:5
         0 ok send 1:5@1
         0 invoke send 1:6
         0 ok send 1:6@0
         1 ok poll 1:6@0 1:5@1",
        "0 invoke send 1:5
         0 ok send 1:5@0
         0 invoke send 1:6
         0 ok send 1:6@1
         1 ok poll 1:5@0 1:6@1",
    ),
    // Two processes, one after the other.
    (
        &[Anomaly::G1cRealtime],
        "0 invoke send 1:5
         0 ok send 1:5@1
         2 invoke send 1:6
         2 ok send 1:6@0
         1 ok poll 1:6@0 1:5@1",
        "0 invoke send 1:5
         2 invoke send 1:6
         0 ok send 1:5@1
         2 ok send 1:6@0
         1 ok poll 1:6@0 1:5@1",
    ),
    // Kafka does not keep the writes of transactions apart.
    (
        &[Anomaly::G0, Anomaly::G1cWithWrites],
        "0 invoke txn send 1:1 2:1
         1 invoke txn send 1:2 2:2
         0 ok txn send 1:1@0 2:1@1
         1 ok txn send 1:2@1 2:2@0
         2 ok poll 1:1@0 1:2@1 2:2@0 2:1@1",
        "0 invoke txn send 1:1 2:1
         1 invoke txn send 1:2 2:2
         0 ok txn send 1:1@0 2:1@0
         1 ok txn send 1:2@1 2:2@1
         2 ok poll 1:1@0 1:2@1 2:1@0 2:2@1",
    ),
    // Each read what the other had yet to commit.
    (
        &[Anomaly::G1c, Anomaly::G1cWithWrites, Anomaly::G1cRealtime],
        "0 invoke txn send 1:1 poll
         1 invoke txn send 2:1 poll
         0 ok txn send 1:1@0 poll 2:1@0
         1 ok txn send 2:1@0 poll 1:1@0",
        "0 invoke txn send 1:1 poll
         1 invoke txn send 2:1 poll
         0 ok txn send 1:1@0 poll 2:1@0
         1 ok txn send 2:1@0 poll
         2 ok poll 1:1@0",
    ),
    // What a transaction of unknown fate had read counts when somebody read what it wrote.
    (
        &[Anomaly::G1c, Anomaly::G1cWithWrites, Anomaly::G1cRealtime],
        "0 invoke txn send 1:1 poll
         1 invoke txn send 2:1 poll
         0 ok txn send 1:1@0 poll 2:1@0
         1 info txn send 2:1 poll 1:1@0",
        "0 invoke txn send 1:1 poll
         1 invoke txn send 2:1 poll
         0 ok txn send 1:1@0 poll 2:1@0
         1 info txn send 2:1 poll
         2 ok poll 1:1@0",
    ),
];

fn anomalies_of(text: &str) -> BTreeSet<Anomaly> {
    let ops = notation::parse(text);
    let found: BTreeSet<Anomaly> = check(&ops, Bounds::default()).counts.into_keys().collect();
    assert_eq!(found, reference::check(&ops), "judge and witness on\n{text}");
    found
}

#[test]
fn a_torn_transaction_is_named_so() {
    let is_torn = |outcome: &str, read: &str| {
        let text = format!(
            "0 invoke txn send 1:5 2:6\n0 {outcome} txn send 1:5@0 2:6@0\n1 ok poll {read}"
        );
        let findings = check(&notation::parse(&text), Bounds::default()).findings;
        findings.iter().any(|finding| finding.what.starts_with("torn transaction: value 6 "))
    };
    assert!(is_torn("ok", "1:5@0") && is_torn("info", "1:5@0"));
    assert!(!is_torn("ok", "") && !is_torn("info", ""), "lost or aborted as a whole");
}

#[test]
fn a_torn_transaction_is_reported_among_many_lost_writes() {
    let mut text = String::new();
    for value in 1..=20 {
        text += &format!("0 invoke txn send 1:{value}\n0 ok txn send 1:{value}@{value}\n");
    }
    text += "0 invoke txn send 1:21 2:1\n0 ok txn send 1:21@21 2:1@0\n\
             0 invoke txn send 2:2\n0 ok txn send 2:2@1\n1 ok poll 1:21@21 2:2@1";
    let results = check(&notation::parse(&text), Bounds::default());
    assert_eq!(results.counts[&Anomaly::LostWrite], 21);
    let mut findings = results.findings.iter();
    assert!(findings.any(|finding| finding.what.starts_with("torn transaction: value 1 of key 2")));
}

#[test]
fn every_anomaly_is_found_and_nothing_else() {
    let mut seen = BTreeSet::new();
    for (anomaly, bad, good) in CASES {
        assert_eq!(anomalies_of(bad), BTreeSet::from([*anomaly]), "{bad}");
        assert_eq!(anomalies_of(good), BTreeSet::new(), "{good}");
        seen.insert(*anomaly);
    }
    for (anomalies, bad, good) in TOGETHER {
        assert_eq!(anomalies_of(bad), anomalies.iter().copied().collect(), "{bad}");
        assert_eq!(anomalies_of(good), BTreeSet::new(), "{good}");
        seen.extend(anomalies.iter().copied());
    }
    let missing: Vec<_> = Anomaly::ALL.iter().filter(|anomaly| !seen.contains(anomaly)).collect();
    assert!(missing.is_empty(), "no history has {missing:?}");
}
