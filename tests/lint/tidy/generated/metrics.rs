//! The metrics, in regions that each name some prefixes. The longest prefix decides.
//!
//! No single scrape has every metric, so they are read from the calls that export them. The check of
//! `deploy/monitoring` fails if a real node exports one that the page lacks.

use super::{fill, keep_current, regions};
use crate::scan::Source;
use purlin_base::env::disk_watch::SyncObserver;
use purlin_base::metrics::{self, Page, Recorder};
use purlin_base::protocol::{ApiKey, ErrorCode};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The functions that export a metric, and its type.
const CALLS: &[(&str, &str)] = &[
    ("counter", "counter"),
    ("counters", "counter"),
    ("seconds", "counter"),
    ("gauge", "gauge"),
    ("gauges", "gauge"),
    ("flag", "gauge"),
    ("set_gauge", "gauge"),
    ("raise_gauge", "gauge"),
];

/// Here a call gives only the end of a name, and the pipeline adds its prefix and its label.
const OF_PIPELINES: &[&str] = &["src/extensions/pipelines/", "src/extensions/tables/"];

/// Its metrics have their types and labels only at run time.
const RECORDER: &str = "src/core/base/metrics/recorder.rs";

#[derive(Debug, PartialEq)]
struct Metric {
    kind: String,
    labels: Vec<String>,
    help: String,
}

/// The text from the argument at the start of `rest` on. For a variable, that is its last value in `before`.
fn resolve<'a>(rest: &'a str, before: &'a str) -> &'a str {
    let rest = rest.trim_start_matches([',', ' ', '\n']);
    match ["help", "labels"].into_iter().find(|name| rest.starts_with(name)) {
        Some(name) => before.rsplit(&format!("let {name} =")).next().unwrap_or(rest).trim_start(),
        None => rest,
    }
}

/// The string literal at the start of `text`, and what follows it.
fn literal(text: &str) -> Option<(&str, &str)> {
    text.trim_start().strip_prefix('"')?.split_once('"')
}

fn exported_by(source: &Source) -> Vec<(String, Metric)> {
    let is_of_pipeline = OF_PIPELINES.iter().any(|folder| source.name.starts_with(folder));
    let mut found = Vec::new();
    for (call, line) in &source.idents {
        let Some((call, kind)) = CALLS.iter().find(|(name, _)| name == call) else { continue };
        let start: usize = source.text.split_inclusive('\n').take(line - 1).map(str::len).sum();
        let (before, from_line) = source.text.split_at(start);
        let opening = format!("{call}(");
        let Some(at) = from_line.lines().next().and_then(|it| it.find(&opening)) else { continue };
        let Some((name, rest)) = literal(&from_line[at + opening.len()..]) else { continue };
        let is_metric = match is_of_pipeline {
            true => *call == "counter" || call.ends_with("gauge"),
            false => name.starts_with("purlin_") || name.starts_with("process_"),
        };
        if !is_metric || source.is_test_line(*line) {
            continue;
        }
        let (help, _) = literal(resolve(rest, before))
            .unwrap_or_else(|| panic!("{}: give {name} a literal help text", source.name));
        let labels = if is_of_pipeline {
            vec!["pipeline"]
        } else if ["counters", "gauges"].contains(call) {
            let rest = rest.trim_start_matches([',', ' ', '\n']);
            let rest = literal(rest).map_or(rest.trim_start_matches("help"), |(_, rest)| rest);
            let list = resolve(rest, before).split(']').next().unwrap_or_default();
            list.split('"').skip(1).step_by(2).collect()
        } else {
            Vec::new()
        };
        let prefix = if is_of_pipeline { "purlin_connect_" } else { "" };
        let suffix = if *kind == "counter" { "_total" } else { "" };
        let labels = labels.into_iter().map(str::to_owned).collect();
        let metric = Metric { kind: (*kind).to_owned(), labels, help: help.to_owned() };
        found.push((format!("{prefix}{name}{suffix}"), metric));
    }
    found
}

/// Scrapes a recorder that has seen one event of each kind.
fn recorded() -> Vec<(String, Metric)> {
    let recorder = Arc::new(Recorder::new(true));
    metrics::install(Some(Arc::clone(&recorder)));
    metrics::request(ApiKey::Metadata, Duration::ZERO);
    metrics::request_error(ApiKey::Metadata, ErrorCode::InvalidRequest);
    metrics::produced("x", 1, 1);
    metrics::denied("x", "x");
    metrics::throttled("x", Duration::ZERO);
    metrics::authentication_failed("x", "x");
    metrics::tls_failed("x", "x");
    metrics::certificate_expiry("x", 0);
    recorder.observe("x", Duration::ZERO);
    metrics::install(None);
    let mut page = Page::default();
    recorder.export(&mut page);
    let scrape = page.finish();
    for name in crate::read(RECORDER).split('"').filter(|it| it.starts_with("purlin_")) {
        let has_sample = scrape.lines().any(|line| line.starts_with(name));
        assert!(has_sample, "record an event for {name} above");
    }
    let parse = |family: &str| {
        let mut lines = family.lines();
        let (name, help) = lines.next()?.split_once(' ')?;
        let kind = lines.next()?.rsplit(' ').next()?.to_owned();
        let pairs = lines.next()?.split(['{', ',']).filter_map(|pair| pair.split_once('='));
        let labels = pairs.map(|(label, _)| label.to_owned()).filter(|it| it != "le").collect();
        Some((name.to_owned(), Metric { kind, labels, help: help.to_owned() }))
    };
    scrape.split("# HELP ").skip(1).map(|family| parse(family).expect(family)).collect()
}

#[test]
fn the_manual_has_each_metric() {
    let sources = crate::scanned("src").iter().filter(|it| !it.test_only && it.name != RECORDER);
    let mut left: BTreeMap<_, _> = sources.flat_map(exported_by).chain(recorded()).collect();
    keep_current("docs/reference/METRICS.md", |page| {
        let prefixes: Vec<&str> = regions(page).flat_map(|words| words.split(' ')).collect();
        let best = |name: &str| {
            prefixes.iter().copied().filter(|it| name.starts_with(it)).max_by_key(|it| it.len())
        };
        let page = fill(page, |words| {
            let mut table = "| Metric | Type | Labels | Meaning |\n|---|---|---|---|\n".to_owned();
            left.retain(|name, Metric { kind, labels, help }| {
                let is_here = words.split(' ').any(|prefix| best(name) == Some(prefix));
                if is_here {
                    let labels: Vec<_> = labels.iter().map(|it| format!("`{it}`")).collect();
                    let (labels, help) = (labels.join(", "), help.trim_end_matches('.'));
                    table += &format!("| `{name}` | {kind} | {labels} | {help}. |\n");
                }
                !is_here
            });
            table
        });
        assert!(left.is_empty(), "no region has a prefix of {:?}", left.keys());
        page
    });
}

#[test]
fn help_and_labels_are_read_from_literals_and_variables() {
    let text = r#"fn f() {
        let labels = ["group", "topic"];
        let help = "Old.";
        out.counters("purlin_a", "All of a.", ["kind"], rows);
        let help = "Of b.";
        out.gauges("purlin_b", help, labels, rows);
        command.flag("--other", help);
    }"#;
    let found = exported_by(&Source::parse("src/node/a.rs", text.to_owned()));
    let shown = |(name, it): &(String, Metric)| format!("{name} {:?} {}", it.labels, it.help);
    let expected = [r#"purlin_a_total ["kind"] All of a."#, r#"purlin_b ["group", "topic"] Of b."#];
    assert_eq!(found.iter().map(shown).collect::<Vec<_>>(), expected);
}
