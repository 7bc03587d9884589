//! The text summary that a run prints at its end.
//!
//! The summary never reports an unchecked property as passed.

use super::check::CheckResults;
use std::fmt::Write as _;

/// The summary that a run ends with.
#[must_use]
pub fn summary(results: &CheckResults) -> String {
    let totals = results.totals;
    let mut text = format!(
        "{} operations, {} faults\n{} records acknowledged, {} failed, {} indeterminate; {} read\n",
        totals.ops, totals.faults, totals.acknowledged, totals.failed, totals.unknown, totals.read
    );
    // Writing to a string cannot fail.
    if !results.injected.is_empty() {
        let counts = results.injected.iter().map(|(name, count)| format!("{name} {count}"));
        let _ = writeln!(text, "faults: {}", counts.collect::<Vec<_>>().join(", "));
    }
    // Here a "fault" is an anomaly that fails the run, whereas above it is an injected failure.
    let (faults, allowed): (Vec<_>, Vec<_>) =
        results.counts.iter().partition(|(anomaly, _)| anomaly.is_fault());
    if !allowed.is_empty() {
        let names = allowed.iter().map(|(anomaly, count)| format!("{} {count}", anomaly.name()));
        let _ = writeln!(
            text,
            "interleaved writes, allowed by Kafka: {}",
            names.collect::<Vec<_>>().join(", ")
        );
    }
    for (anomaly, count) in faults {
        let findings = || results.findings.iter().filter(|finding| finding.anomaly == *anomaly);
        let first_ns = findings().map(|finding| finding.time_ns).min().unwrap_or_default();
        let name = anomaly.name();
        let first_s = first_ns as f64 / 1e9;
        let _ = writeln!(text, "\n{name}: {count}, first after {first_s:.1} s");
        for finding in findings() {
            let _ = writeln!(text, "  {}", finding.what);
            for entry in &finding.shown {
                let _ = writeln!(text, "    {entry}");
            }
            let more = finding.ops.len().saturating_sub(finding.shown.len());
            if more > 0 {
                let _ = writeln!(text, "    and {more} more");
            }
        }
    }
    if !results.unchecked.is_empty() {
        let names: Vec<&str> = results.unchecked.iter().map(|anomaly| anomaly.name()).collect();
        let _ = writeln!(text, "not checked, for lack of what would show it: {}", names.join(", "));
    }
    for caveat in &results.caveats {
        let _ = writeln!(text, "\ninconclusive: {caveat}");
    }
    let _ = match results.faults() {
        0 if results.caveats.is_empty() => writeln!(text, "nothing wrong was found"),
        0 => writeln!(text, "nothing wrong was found in what there was"),
        faults => writeln!(text, "\n{faults} findings"),
    };
    text
}
