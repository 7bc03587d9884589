//! The HTML report of a torture run, built from its history (the log of operations and faults). It
//! is one file without scripts, in the style of the web console.
//!
//! `console.css` and `logo.svg` are links to the console's files, because this crate must not
//! depend on a broker.
//!
//! Invariants:
//! - The page follows from the history and its check results alone, so a saved history gives it
//!   again.
//! - Whatever a history says is shown as text.
//! - The size of the page is bounded, however long the run was.
//!
//! The page never reports an unchecked property as passed.

mod chart;
mod coverage;
mod proof;
#[cfg(test)]
mod tests;
mod timeline;
mod words;

use super::check::{self, Anomaly, CheckResults};
use super::history::Op;
use super::note::Setup;
use chart::Chart;
use purlin_base::ordered::SortDyn as _;
use timeline::{Span, Timeline};
use words::{count, counted, meaning, text};

const CONSOLE_STYLE: &str = include_str!("console.css");
const STYLE: &str = include_str!("page.css");
const LOGO: &str = include_str!("logo.svg");

/// A run of up to this many seconds fits one chart with all its labels.
const SHORT_RUN_SECONDS_MAX: f64 = 150.0;

/// A longer run is also drawn in parts, whose length is a multiple of this many seconds.
const CHART_PART_SECONDS: f64 = 120.0;
/// The most parts in which a run is drawn.
const CHART_PARTS_MAX: f64 = 15.0;

/// How many caveats are listed. A caveat is a reason why the run is inconclusive.
const CAVEATS_SHOWN: usize = 10;
/// How many injected faults are listed.
const FAULTS_SHOWN: usize = 500;

/// The report as HTML.
#[must_use]
pub fn page(ops: &[Op], results: &CheckResults) -> String {
    let timeline = Timeline::of(ops);
    let outcome = Outcome::of(results);
    let sections = [
        ("timeline", "Timeline", charts(&timeline, results)),
        ("findings", "Findings", proof::findings(ops, &timeline, results)),
        ("faults", "Faults", faults(&timeline)),
        ("not-run", "Faults not run", coverage::faults_not_run(timeline.setup.as_ref(), results)),
        ("checks", "Checks", coverage::checks(results)),
        ("run", "This run", run_details(ops, timeline.setup.as_ref())),
    ];
    let mut links = String::from("<a href=\"#verdict\">Verdict</a>");
    let mut body = String::new();
    for (id, name, html) in sections.iter().filter(|(.., html)| !html.is_empty()) {
        links += &format!("<a href=\"#{id}\">{name}</a>");
        body += &format!("<section id=\"{id}\" class=\"stack\">{html}</section>\n");
    }
    let command = timeline.setup.as_ref().map_or_else(String::new, |setup| {
        let command = text(&setup.command);
        format!(
            "<div class=\"equivalent\"><div class=\"command\"><code>{command}</code></div></div>"
        )
    });
    format!(
        "<!doctype html>\n<html lang=\"en\"><head><meta charset=\"utf-8\">\
         <meta name=\"viewport\" content=\"width=device-width, initial-scale=1\">\
         <meta http-equiv=\"Content-Security-Policy\" content=\"default-src 'none'; style-src 'unsafe-inline'\">\
         <title>purlin torture: {title}</title>\n<style>{CONSOLE_STYLE}{STYLE}</style></head>\n<body>\
         <aside><div class=\"brand\">{LOGO}Purlin</div><nav id=\"nav\">{links}</nav></aside>\n\
         <main id=\"verdict\"><header><h1>Torture report</h1>{command}</header>\n{results}\n{totals}\n{body}\
         </main></body></html>\n",
        title = outcome.headline.to_lowercase(),
        results = outcome.card(results),
        totals = totals(&timeline, results),
    )
}

/// The result in plain words.
struct Outcome {
    /// The CSS class that colours the result.
    tone: &'static str,
    /// The SVG path of the icon.
    icon: &'static str,
    headline: &'static str,
    detail: String,
}

impl Outcome {
    fn of(results: &CheckResults) -> Self {
        if !results.is_good() {
            return Self::failed(results);
        }
        if !results.caveats.is_empty() {
            let detail = "No anomaly was proven, but the run did not test all that it should have.";
            let headline = "The run could not tell";
            return Self {
                tone: "warn",
                icon: "M12 6v7M12 18h.01",
                headline,
                detail: detail.into(),
            };
        }
        let guarantees = [
            (Anomaly::LostWrite, "lost"),
            (Anomaly::Duplicate, "duplicated"),
            (Anomaly::NonmonotonicSend, "reordered"),
        ];
        let kept = guarantees.iter().filter(|(anomaly, _)| !results.unchecked.contains(anomaly));
        let kept: Vec<&str> = kept.map(|(_, word)| *word).collect();
        let mut detail = format!(
            "The cluster acknowledged {} in a run with {}.",
            counted(results.totals.acknowledged, "record"),
            counted(results.totals.faults, "injected fault")
        );
        match kept.as_slice() {
            [] => {}
            [only] => detail += &format!(" None was {only}."),
            [most @ .., last] => detail += &format!(" None was {} or {last}.", most.join(", ")),
        }
        let headline = "Nothing wrong was found";
        Self { tone: "good", icon: "M5 12.5l4.5 4.5L19 7.5", headline, detail }
    }

    fn failed(results: &CheckResults) -> Self {
        let has = |anomaly| results.counts.contains_key(&anomaly);
        // Here `is_fault` means that the anomaly fails the run. It is unrelated to injected faults.
        let is_safety = |anomaly: &Anomaly| {
            anomaly.is_fault() && !matches!(anomaly, Anomaly::Unavailable | Anomaly::NodeDown)
        };
        let headline = if has(Anomaly::LostWrite) || has(Anomaly::Unseen) {
            "Records were lost"
        } else if results.counts.keys().any(is_safety) {
            "Clients saw wrong results"
        } else if has(Anomaly::NodeDown) {
            "A node went down"
        } else {
            "The cluster did not serve as it should"
        };
        let detail = format!(
            "The checks made {} in a run with {} and {}.",
            counted(results.faults() as u64, "finding"),
            counted(results.totals.acknowledged, "acknowledged record"),
            counted(results.totals.faults, "injected fault")
        );
        Self { tone: "bad", icon: "M7 7l10 10M17 7L7 17", headline, detail }
    }

    /// The verdict as HTML, with the anomalies and caveats that led to it.
    fn card(&self, results: &CheckResults) -> String {
        let mut reasons = String::new();
        for (anomaly, found) in results.counts.iter().filter(|(anomaly, _)| anomaly.is_fault()) {
            reasons += &format!(
                "<li class=\"bad\"><strong>{}</strong><a href=\"#found-{name}\">{} × {name}</a></li>",
                meaning(*anomaly),
                count(*found as u64),
                name = anomaly.name(),
            );
        }
        for caveat in results.caveats.iter().take(CAVEATS_SHOWN) {
            reasons +=
                &format!("<li class=\"warn\"><div class=\"sentence\">{}</div></li>", text(caveat));
        }
        let Self { tone, icon, headline, detail } = self;
        format!(
            "<section class=\"card {tone}\"><div class=\"summary\"><span class=\"badge\">\
             <svg class=\"icon\" viewBox=\"0 0 24 24\"><path d=\"{icon}\"/></svg></span>\
             <div><h2>{headline}</h2><p>{detail}</p></div></div><ul class=\"reasons\">{reasons}</ul></section>"
        )
    }
}

fn totals(timeline: &Timeline, results: &CheckResults) -> String {
    let totals = results.totals;
    let stats = [
        ("Acknowledged", totals.acknowledged, "records that must survive".to_owned()),
        ("Failed", totals.failed, "must not appear".to_owned()),
        ("Indeterminate", totals.unknown, "may or may not appear".to_owned()),
        ("Read", totals.read, "records, with repeats".to_owned()),
        ("Faults", totals.faults, format!("in {:.0} s", timeline.end_s)),
    ];
    let stat = |(name, value, hint): &(&str, u64, String)| {
        let value = count(*value);
        format!(
            "<div class=\"stat plain\"><span>{name}</span><strong>{value}</strong><small>{hint}</small></div>"
        )
    };
    format!("<div class=\"stats\">{}</div>", stats.iter().map(stat).collect::<String>())
}

/// A titled box. `aside` is HTML that stands beside the title.
fn card(title: &str, aside: &str, body: &str) -> String {
    format!("<div class=\"card\"><header><h2>{title}</h2>{aside}</header>{body}</div>\n")
}

/// A table from its headings, and rows of HTML.
fn table(headings: &[&str], rows: &str) -> String {
    let headings: String = headings.iter().map(|name| format!("<th>{name}</th>")).collect();
    format!(
        "<div class=\"scroll\"><table><thead><tr>{headings}</tr></thead><tbody>{rows}</tbody></table></div>"
    )
}

/// HTML that opens on a click on `summary`.
fn details_element(summary: &str, body: &str) -> String {
    format!("<details><summary>{summary}</summary>{body}</details>\n")
}

fn charts(timeline: &Timeline, results: &CheckResults) -> String {
    let whole = Span { from_s: 0.0, to_s: timeline.end_s };
    let mut html = Chart::draw(timeline, results, whole);
    if timeline.end_s > SHORT_RUN_SECONDS_MAX {
        let part_s =
            (timeline.end_s / CHART_PARTS_MAX / CHART_PART_SECONDS).ceil() * CHART_PART_SECONDS;
        for number in 0..(timeline.end_s / part_s).ceil() as u32 {
            let from_s = f64::from(number) * part_s;
            let part = Span { from_s, to_s: from_s + part_s };
            let mut names: Vec<&str> = timeline.faults_in(part).map(|fault| &*fault.name).collect();
            names.sort_dyn();
            names.dedup();
            let summary = format!(
                "<strong>{from_s:.0} to {:.0} s</strong> <span class=\"muted\">{}</span>",
                part.to_s.min(timeline.end_s),
                text(&names.join(", "))
            );
            html += &details_element(&summary, &Chart::draw(timeline, results, part));
        }
    }
    card("Timeline", &chart::legend(timeline, results), &html)
}

fn faults(timeline: &Timeline) -> String {
    if timeline.faults.is_empty() {
        return String::new();
    }
    let mut rows = String::new();
    for fault in timeline.faults.iter().take(FAULTS_SHOWN) {
        rows += &format!(
            "<tr><td>{:.1} s</td><td>{:.1} s</td><td><span class=\"tag warn\">{}</span></td>\
             <td class=\"wrap\">{}</td><td class=\"wrap muted\">{}</td></tr>\n",
            fault.span.from_s,
            fault.span.length_s(),
            text(&fault.name),
            text(&fault.what),
            text(&coverage::effect(&fault.name))
        );
    }
    let mut html = table(&["Began", "Until recovery", "Fault", "Target", "What it does"], &rows);
    let all = counted(timeline.faults.len() as u64, "fault");
    if timeline.faults.len() > FAULTS_SHOWN {
        html +=
            &format!("<footer>These are the first {FAULTS_SHOWN}. The history has all.</footer>");
    }
    if timeline.end_s > SHORT_RUN_SECONDS_MAX {
        html = details_element(&format!("{all}, in order"), &html);
    }
    card("Faults", "", &html)
}

fn run_details(ops: &[Op], setup: Option<&Setup>) -> String {
    let mut facts = Vec::new();
    if let Some(setup) = setup {
        facts.push(("Repeat with", setup.command.clone()));
        facts.push(("Version", setup.version.clone()));
        facts.push(("Workloads", setup.workloads.join(", ").to_lowercase()));
        facts.push(("Main topics", setup.topics.clone()));
    }
    facts.push(("History", counted(ops.len() as u64, "line")));
    let row = |(name, value): &(&str, String)| {
        format!("<tr><td class=\"muted\">{name}</td><td class=\"wrap\">{}</td></tr>", text(value))
    };
    let mut html = format!("<table>{}</table>", facts.iter().map(row).collect::<String>());
    if let Some((_, states)) = check::rare_states(ops).split_once('\n') {
        html += &details_element(
            "Rare states that the run reached",
            &format!("<pre>{}</pre>", text(states)),
        );
    }
    card("This run", "", &html)
}
