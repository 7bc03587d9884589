//! The page that a run leaves.

use super::series::{Moment, Series};
use super::summary;
use crate::plot::{self, Values, escaped};
use crate::torture::check::{Anomaly, Verdict};
use crate::torture::history::Op;
use std::fmt::Write as _;

/// One moment of the pictures.
const STEP_NS: u64 = 500_000_000;

/// The report as HTML. `about` says what was run, one line each.
pub(in crate::torture) fn page(ops: &[Op], verdict: &Verdict, about: &[String]) -> String {
    let series = Series::of(ops, STEP_NS);
    let word = match (verdict.is_good(), verdict.doubts.is_empty()) {
        (true, true) => "nothing wrong was found",
        (true, false) => "inconclusive",
        (false, _) => "something is wrong",
    };
    let mut body = format!(
        "<pre>{}</pre>\n<pre>{}</pre>\n",
        escaped(&about.join("\n")),
        escaped(&summary(verdict)),
    );
    let seconds = STEP_NS as f64 / 1e9;
    let rate = |moment: &Moment| Some(moment.acknowledged as f64 / seconds);
    let rate = series.moments.iter().map(rate).collect();
    let took = |percent| {
        let took = |moment: &Moment| Some(moment.percentile_us(percent)? as f64 / 1e3);
        series.moments.iter().map(took).collect::<Values>()
    };
    let took = [("p50", took(50)), ("p99", took(99)), ("max", took(100))];
    let (end_s, bands) = (series.end_ns as f64 / 1e9, bands(&series));
    body.push_str("<h2>Records acknowledged, per second</h2>\n");
    body.push_str(&plot::curves(end_s, &bands, &[("", rate)]));
    body.push_str("<h2>From sending to acknowledgement, in ms</h2>\n");
    body.push_str(&plot::curves(end_s, &bands, &took));
    body.push_str("<h2>Faults</h2>\n<table><tr><th>from</th><th>to</th><th>what</th></tr>\n");
    for band in &bands {
        // Writing to a string cannot fail; so below.
        let _ = writeln!(
            body,
            "<tr><td>{:.1} s</td><td>{:.1} s</td><td>{}</td></tr>",
            band.from_s,
            band.to_s,
            escaped(&band.name)
        );
    }
    body.push_str("</table>\n<h2>What was looked for</h2>\n<table>");
    for anomaly in Anomaly::ALL {
        let found = match verdict.counts.get(anomaly) {
            None if verdict.unchecked.contains(anomaly) => "not checked".to_owned(),
            found => found.copied().unwrap_or_default().to_string(),
        };
        let allowed = if anomaly.is_fault() { "" } else { "Kafka allows it" };
        let name = anomaly.name();
        let _ = writeln!(body, "<tr><td>{name}</td><td>{found}</td><td>{allowed}</td></tr>");
    }
    body.push_str("</table>\n");
    plot::page(&format!("purlin torture: {word}"), word, &body)
}

fn bands(series: &Series) -> Vec<plot::Band> {
    let band = |band: &super::series::Band| plot::Band {
        name: format!("{}: {}", band.name, band.what),
        from_s: band.from_ns as f64 / 1e9,
        to_s: band.to_ns as f64 / 1e9,
    };
    series.bands.iter().map(band).collect()
}
