//! The sections of the HTML report that say what a torture run did not test: the faults that it did
//! not inject, and the anomalies that it could not have shown. A routine run injects no faults, but
//! performs chores, which are maintenance tasks such as a rolling restart.

use super::words::{count, meaning, text};
use super::{card, details_element, table};
use crate::check::{Anomaly, CheckResults};
use crate::note::Setup;
use crate::{Chore, FaultKind, Scenario};
use clap::ValueEnum;
use clap::builder::PossibleValue;
use std::collections::BTreeMap;

fn values<T: ValueEnum>(all: &[T]) -> impl Iterator<Item = PossibleValue> {
    all.iter().filter_map(T::to_possible_value)
}

fn help(value: &PossibleValue) -> String {
    value.get_help().map(ToString::to_string).unwrap_or_default()
}

/// What the fault or chore of this name does, in the words of `--help`.
pub(super) fn effect(name: &str) -> String {
    let faults = values(&FaultKind::ALL).chain(values(Scenario::value_variants()));
    let mut all = faults.chain(values(Chore::value_variants()));
    all.find(|value| value.get_name() == name).map(|value| help(&value)).unwrap_or_default()
}

/// Why a fault was not injected. The order is that of the page.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Reason<'a> {
    /// The fault was selected, but the run ended before it was picked.
    NotDrawn,
    /// The machine or the cluster lacks this requirement.
    Lacks(&'a str),
    /// The run's options did not select the fault.
    NotSelected,
    /// Histories of earlier releases do not say why.
    Unknown,
}

pub(super) fn faults_not_run(setup: Option<&Setup>, results: &CheckResults) -> String {
    const TITLE: &str = "Faults that did not run";
    // A "standing" cluster is an existing one, which the run did not start.
    if setup.is_some_and(|setup| setup.is_standing) {
        let note = "<p class=\"note\">A run with --cluster injects no faults, and does not know of yours.</p>";
        return card(TITLE, "", note);
    }
    let was_injected = |value: &PossibleValue| results.injected.contains_key(value.get_name());
    let is_selected = |name: &str| {
        setup.is_some_and(|setup| setup.selected.iter().any(|selected_name| selected_name == name))
    };
    let chores: Vec<PossibleValue> = values(Chore::value_variants()).collect();
    // If the history does not record the run's setup, the run counts as routine if it performed a
    // chore. `drain` and `moves` are ignored for this, because each is the name of both a fault and
    // a chore.
    let is_only_chore = |name: &str| FaultKind::from_str(name, false).is_err();
    let did_chores =
        chores.iter().any(|chore| was_injected(chore) && is_only_chore(chore.get_name()));
    let is_routine = setup.map_or(did_chores, |setup| setup.is_routine);
    // The five specific forms of network partition are listed as the one fault `partition`, unless
    // a form was selected by name.
    let kinds = FaultKind::ALL.iter().filter(|kind| {
        !kind.splits() || **kind == FaultKind::Partition || is_selected(kind.name())
    });
    let faults = kinds.filter_map(FaultKind::to_possible_value);
    let faults = faults.chain(values(Scenario::value_variants()));
    let mut missing: Vec<PossibleValue> = if is_routine { chores } else { faults.collect() };
    missing.retain(|value| !was_injected(value));

    let mut groups: BTreeMap<Reason, Vec<PossibleValue>> = BTreeMap::new();
    for value in missing {
        let reason = match setup.map(|setup| setup.lacks.get(value.get_name())) {
            None => Reason::Unknown,
            Some(_) if is_selected(value.get_name()) => Reason::NotDrawn,
            Some(Some(lacks)) => Reason::Lacks(lacks),
            Some(None) => Reason::NotSelected,
        };
        groups.entry(reason).or_default().push(value);
    }
    let flag = if is_routine { "--chores" } else { "--faults" };
    let mut html: String = groups.iter().map(|(reason, all)| group(reason, flag, all)).collect();
    if is_routine {
        html += "<footer>A routine run does only planned work, so it injects no faults at all.</footer>";
    }
    card(TITLE, "<span class=\"muted\">This run says nothing about them</span>", &html)
}

/// The HTML for the faults that did not run for one reason. `flag` is the option that selects them.
fn group(reason: &Reason, flag: &str, faults: &[PossibleValue]) -> String {
    let reason = match reason {
        Reason::NotDrawn => "Not reached: raise --time".to_owned(),
        Reason::Lacks(lacks) => format!("Need {}", text(lacks)),
        Reason::NotSelected => format!("Not selected: name them in {flag}"),
        Reason::Unknown => "Not in the history".to_owned(),
    };
    let mut tags = String::new();
    let mut rows = String::new();
    for fault in faults {
        let name = fault.get_name();
        tags += &format!(" <span class=\"tag plain\">{name}</span>");
        rows += &format!("<tr><td>{name}</td><td class=\"wrap\">{}</td></tr>", text(&help(fault)));
    }
    details_element(
        &format!("<strong>{reason}</strong>{tags}"),
        &table(&["Fault", "What it does"], &rows),
    )
}

/// Every anomaly, with its meaning and what the run found of it.
pub(super) fn checks(results: &CheckResults) -> String {
    let mut rows = String::new();
    for anomaly in Anomaly::ALL {
        let (tone, result) = match results.counts.get(anomaly).map(|found| count(*found as u64)) {
            Some(found) if anomaly.is_fault() => ("bad", format!("{found} found")),
            Some(found) => ("info", format!("{found}, which Kafka allows")),
            None if results.unchecked.contains(anomaly) => ("plain", "Not checked".to_owned()),
            None if results.caveats.is_empty() => ("good", "None".to_owned()),
            None => ("warn", "None proven".to_owned()),
        };
        rows += &format!(
            "<tr><td class=\"mono\">{}</td><td class=\"wrap\">{}</td>\
             <td><span class=\"status {tone}\">{result}</span></td></tr>\n",
            anomaly.name(),
            meaning(*anomaly)
        );
    }
    let mut html = table(&["Anomaly", "Meaning", "Result"], &rows);
    if !results.unchecked.is_empty() {
        html += "<footer>An anomaly is not checked if no operation of this run could have shown it.</footer>";
    }
    card("Checks", "", &html)
}
