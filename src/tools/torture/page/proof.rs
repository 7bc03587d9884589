//! The section of the HTML report that shows each finding (a violation that the checks found) with
//! the history entries that prove it. A key is the number of a partition in the history.

use super::timeline::{Span, Timeline, seconds};
use super::words::{count, counted, meaning, numbers_after, text};
use super::{card, details_element, table};
use crate::check::{Anomaly, CheckResults, Finding};
use crate::history::{self, Action, Key, Kind, LogOffset, Op, Process, Step, Value};
use purlin_base::ordered::SortDyn as _;
use std::collections::BTreeMap;

/// The most history entries that are shown for one finding.
const OPS_SHOWN: usize = 8;
/// The most injected faults that are named for one finding.
const FAULTS_NAMED: usize = 4;
/// The most lists of records that one entry shows. An entry has a list for each key that it sent
/// to, and for each key that it read from.
const KEYS_SHOWN: usize = 8;
/// The most records that are highlighted in one list.
const MARKS_MAX: usize = 4;

/// A list with more records than this shows only its ends, and the records around those that the
/// finding names.
const RECORDS_SHOWN: usize = 6;

/// The footer of each card, which explains how records are written.
const NOTATION: &str = "<footer>A key is one partition, and a record is shown as value@offset. \
    An entry's number is its index in history.jsonl.</footer>";

type Record = (Value, Option<LogOffset>);

/// A card for each kind of anomaly that fails the run. Its first finding is shown, and the others
/// are collapsed.
pub(super) fn findings(ops: &[Op], timeline: &Timeline, results: &CheckResults) -> String {
    let mut cards = String::new();
    for (anomaly, found) in results.counts.iter().filter(|(anomaly, _)| anomaly.is_fault()) {
        let kept = results.findings.iter().filter(|finding| finding.anomaly == *anomaly);
        let kept: Vec<String> = kept.map(|finding| finding_html(finding, ops, timeline)).collect();
        let Some((first, others)) = kept.split_first() else { continue };
        let mut body = first.clone();
        if !others.is_empty() {
            let summary = match *found == kept.len() {
                true => counted(others.len() as u64, "more finding"),
                false => format!("The next {} of {} findings", others.len(), count(*found as u64)),
            };
            body += &details_element(&summary, &others.concat());
        }
        let name = anomaly.name();
        let title = format!("{}<span class=\"tag bad\">{name}</span>", meaning(*anomaly));
        let aside = format!("<span class=\"muted\">{}</span>", counted(*found as u64, "finding"));
        cards +=
            &format!("<div id=\"found-{name}\">{}</div>", card(&title, &aside, &(body + NOTATION)));
    }
    cards
}

fn finding_html(finding: &Finding, ops: &[Op], timeline: &Timeline) -> String {
    let entries = finding.ops.iter().filter_map(|index| ops.get(usize::try_from(*index).ok()?));
    let mut entries: Vec<&Op> = entries.collect();
    entries.sort_dyn_by_key(|op| op.index);
    entries.dedup_by_key(|op| op.index);
    let from_s = seconds(entries.first().map_or(finding.time_ns, |op| op.time_ns));
    let span = Span { from_s, to_s: seconds(finding.time_ns) };
    let (claim, log) = finding.what.split_once('\n').unwrap_or((&finding.what, ""));
    let mut html = format!(
        "<div class=\"finding\"><div><p class=\"sentence\"><strong>{}</strong></p><small>{}</small></div>",
        text(claim),
        describe_faults(timeline, span)
    );
    if !log.is_empty() {
        html += &format!("<pre>{}</pre>", text(log));
    }
    let subject = FindingSubject::of(claim);
    // No entry can show that a record is missing, so the last read of its key is added, which shows
    // where the log ended.
    if finding.anomaly == Anomaly::Unseen && entries.iter().any(|op| !op.steps().is_empty()) {
        entries.extend(ops.iter().rfind(|op| subject.is_read_by(op)));
    }
    let mut rows = String::new();
    for op in entries.iter().take(OPS_SHOWN) {
        let is_quoted = matches!(&op.action, Action::Fault(mark) if mark.what == finding.what);
        let operation =
            if is_quoted { "The run observed this itself.".into() } else { subject.show(op) };
        rows += &row(op, &operation);
    }
    if entries.len() > OPS_SHOWN {
        rows += &format!("<tr><td colspan=\"5\">and {} more</td></tr>", entries.len() - OPS_SHOWN);
    }
    html + &table(&["Entry", "Time", "Who", "Result", "Operation"], &rows) + "</div>"
}

/// Names the faults that were in effect during `span`, or else the last fault before it.
fn describe_faults(timeline: &Timeline, span: Span) -> String {
    let before = timeline.faults_in(Span { from_s: 0.0, ..span }).last();
    let mut faults: Vec<_> = timeline.faults_in(span).collect();
    let lead = match (faults.is_empty(), before) {
        (true, None) => return "No fault had been injected by then.".to_owned(),
        (true, Some(before)) => {
            faults.push(before);
            "The last fault before"
        }
        (false, _) => "Faults at that time",
    };
    let named = faults.iter().take(FAULTS_NAMED);
    let named =
        named.map(|fault| format!("{} at {:.1} s ({})", fault.name, fault.span.from_s, fault.what));
    let more = match faults.len().saturating_sub(FAULTS_NAMED) {
        0 => String::new(),
        more => format!(", and {more} more"),
    };
    format!("{lead}: {}{more}.", text(&named.collect::<Vec<_>>().join(", ")))
}

fn row(op: &Op, operation: &str) -> String {
    let (who, tone, result) = match (op.process, op.kind) {
        (Process::Nemesis, _) => ("The run".to_owned(), "plain", "noted"),
        (Process::Client(number), kind) => {
            let (tone, result) = match kind {
                Kind::Invoke => ("plain", "began"),
                Kind::Ok => ("good", "succeeded"),
                Kind::Fail => ("bad", "failed"),
                Kind::Info => ("warn", "indeterminate"),
            };
            (format!("Client {number}"), tone, result)
        }
    };
    let error = op
        .error
        .as_ref()
        .map_or_else(String::new, |error| format!("<small>{}</small>", text(error)));
    format!(
        "<tr><td class=\"muted\">{}</td><td>{:.3} s</td><td>{who}</td>\
         <td><span class=\"status {tone}\">{result}</span></td><td class=\"wrap mono\">{operation}{error}</td></tr>\n",
        op.index,
        seconds(op.time_ns)
    )
}

/// The records that a finding is about. A poll may hold thousands of others.
struct FindingSubject {
    keys: Vec<u64>,
    values: Vec<u64>,
    offsets: Vec<u64>,
}

impl FindingSubject {
    /// Extracts the keys, values and offsets that the finding's text mentions.
    fn of(claim: &str) -> Self {
        Self {
            keys: numbers_after(claim, "key"),
            values: numbers_after(claim, "value"),
            offsets: numbers_after(claim, "offset"),
        }
    }

    /// Whether the finding mentions `key`.
    fn is_named(&self, key: Key) -> bool {
        self.keys.contains(&u64::from(key.0))
    }

    /// Whether `op` polled a key that the finding mentions.
    fn is_read_by(&self, op: &Op) -> bool {
        let is_read = |step: &Step| matches!(step, Step::Poll(seen) if seen.keys().any(|key| self.is_named(*key)));
        op.steps().iter().any(is_read)
    }

    /// Renders the sends and polls of `op` as HTML, with the finding's records highlighted.
    fn show(&self, op: &Op) -> String {
        let mut lists: BTreeMap<(&str, Key), Vec<Record>> = BTreeMap::new();
        for step in op.steps() {
            match step {
                Step::Send { key, value, offset } => {
                    lists.entry(("send to", *key)).or_default().push((*value, *offset));
                }
                Step::Poll(seen) => {
                    for (key, records) in seen {
                        let records = records.iter().map(|(offset, value)| (*value, Some(*offset)));
                        lists.entry(("read from", *key)).or_default().extend(records);
                    }
                }
            }
        }
        if lists.is_empty() {
            return text(&history::words(&op.action));
        }
        let is_named = |key: &Key| self.is_named(*key);
        let is_txn = matches!(op.action, Action::Txn(_));
        // Only the keys that the finding names are shown, except for a transaction, whose other
        // keys are part of the proof.
        if !is_txn && lists.keys().any(|(_, key)| is_named(key)) {
            lists.retain(|(_, key), _| is_named(key));
        }
        let mut lines = Vec::from_iter(is_txn.then(|| "in one transaction:".to_owned()));
        for ((verb, key), records) in lists.iter().take(KEYS_SHOWN) {
            lines.push(format!("{verb} key {key}: {}", self.list(records, is_named(key))));
        }
        lines.extend((lists.len() > KEYS_SHOWN).then(|| "…".to_owned()));
        lines.join("<br>")
    }

    /// Lists records, and marks those that the finding names.
    fn list(&self, records: &[Record], is_named_key: bool) -> String {
        let is_named = |index: &usize| {
            let (value, offset) = records[*index];
            let offset = offset.and_then(|offset| u64::try_from(offset).ok());
            self.values.contains(&value)
                || offset.is_some_and(|offset| self.offsets.contains(&offset))
        };
        let marked = (0..records.len()).filter(|index| is_named_key && is_named(index));
        let marked: Vec<usize> = marked.take(MARKS_MAX).collect();
        let mut words: Vec<String> = Vec::new();
        for (index, (value, offset)) in records.iter().enumerate() {
            let is_shown = records.len() <= RECORDS_SHOWN
                || [0, records.len() - 1].contains(&index)
                || marked.iter().any(|mark| mark.abs_diff(index) <= 1);
            if is_shown {
                let record = offset.map_or_else(|| value.to_string(), |at| format!("{value}@{at}"));
                words.push(if marked.contains(&index) {
                    format!("<mark>{record}</mark>")
                } else {
                    record
                });
            } else if words.last().is_some_and(|word| word != "…") {
                words.push("…".to_owned());
            }
        }
        words.join(" ")
    }
}
