//! Formats text for the HTML report of a torture run, and parses numbers out of the descriptions of
//! its faults and findings.

use crate::check::Anomaly;
use purlin_base::plot::escaped;

/// The longest text that is shown whole. It is enough for the end of a node's log, which a finding
/// may quote.
const TEXT_BYTES_MAX: usize = 2_400;

/// Escapes text from the run's recorded history as HTML, and shortens it if it is long.
pub(super) fn text(text: &str) -> String {
    clipped(text, TEXT_BYTES_MAX)
}

/// Escapes `text` as HTML, and cuts it with an ellipsis if it exceeds `bytes_max`.
pub(super) fn clipped(text: &str, bytes_max: usize) -> String {
    if text.len() <= bytes_max {
        return escaped(text);
    }
    let end = (0..=bytes_max).rev().find(|end| text.is_char_boundary(*end)).unwrap_or_default();
    escaped(&text[..end]) + "…"
}

/// A number with its thousands separated.
pub(super) fn count(number: u64) -> String {
    match number {
        0..1_000 => number.to_string(),
        _ => format!("{},{:03}", count(number / 1_000), number % 1_000),
    }
}

/// A number with its noun in the singular or plural, as in `2 faults`.
pub(super) fn counted(number: u64, noun: &str) -> String {
    format!("{} {noun}{}", count(number), if number == 1 { "" } else { "s" })
}

/// The numbers with which a text begins, as in `1, 2 and 3`.
pub(super) fn leading_numbers(text: &str) -> impl Iterator<Item = u64> {
    let words = text.split(' ').filter(|word| !["", "and"].contains(word));
    let mut is_open = true;
    words.map_while(move |word| {
        let number = word.trim_matches(['[', ']', ',', ':', ';']).parse().ok().filter(|_| is_open);
        is_open = !word.ends_with([':', ';']);
        number
    })
}

/// The numbers that follow a noun or its plural, as in `node 1` and `nodes 2, 3`.
pub(super) fn numbers_after(text: &str, noun: &str) -> Vec<u64> {
    let rests = text.split(noun).skip(1);
    rests.flat_map(|rest| leading_numbers(rest.strip_prefix('s').unwrap_or(rest))).collect()
}

/// What an anomaly means, in one line.
pub(super) fn meaning(anomaly: Anomaly) -> &'static str {
    match anomaly {
        Anomaly::LostWrite => "A record that was acknowledged or read is gone.",
        Anomaly::Unseen => "An acknowledged record was missing when everything was read back.",
        Anomaly::InconsistentOffsets => "Two different records were seen at the same offset.",
        Anomaly::Duplicate => "A record that was sent once is stored twice.",
        Anomaly::AbortedRead => "A record was read although its write failed or was aborted.",
        Anomaly::PrecommittedRead => "A transaction read its own record before it committed.",
        Anomaly::IntPollSkip => "A reader skipped a record within one poll.",
        Anomaly::IntNonmonotonicPoll => "One poll returned records out of order.",
        Anomaly::PollSkip => "A reader skipped a record between two polls.",
        Anomaly::NonmonotonicPoll => "A reader went back, or got a record out of turn.",
        Anomaly::IntNonmonotonicSend => "Records that were sent together are stored out of order.",
        Anomaly::NonmonotonicSend => "One producer's records are stored out of order.",
        Anomaly::G0 => "The writes of two transactions are interleaved.",
        Anomaly::G1cWithWrites => "Interleaved transactions also read each other's records.",
        Anomaly::G1c => "Transactions read each other's records, so none can have come first.",
        Anomaly::G1cRealtime => "The order of the log contradicts the order of events in time.",
        Anomaly::CommitRegress => "A group's committed position went back.",
        Anomaly::OwnedTwice => "Two members of a group held the same partition or record at once.",
        Anomaly::Unhandled => "A group moved past a record that none of its members handled.",
        Anomaly::PhantomRead => "A value was read that no client wrote.",
        Anomaly::StaleRead => "A read returned a value that had already been replaced.",
        Anomaly::WatermarkBack => "A partition's high watermark went back.",
        Anomaly::Unavailable => {
            "The cluster stalled or recovered too slowly, or it gave a wrong error or alarm."
        }
        Anomaly::NodeDown => "A node exited by itself, or did not start or stop in time.",
    }
}
