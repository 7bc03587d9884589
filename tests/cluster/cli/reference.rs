//! Generates docs/REFERENCE.md from the binary's help and the config definitions.

use super::{json_lines, well_text};
use crate::common::purlin;
use purlin_metadata::state::configs::named::NamedResource;
use purlin_settings::{
    ABSENT, BROKER, ChangeOutcome, Setting, TOPIC, UpdateMode, ValidValues, Visibility,
    change_outcome, listed,
};

const REGENERATE: &str = "PURLIN_TEST_REGENERATE=1 cargo test --test cluster cli::reference";

#[test]
fn the_reference_is_up_to_date() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/docs/REFERENCE.md");
    let expected = reference();
    if std::env::var_os("PURLIN_TEST_REGENERATE").is_some() {
        std::fs::write(path, &expected).expect("written");
    }
    let found = std::fs::read_to_string(path).unwrap_or_default();
    let difference =
        expected.lines().zip(found.lines()).find(|(expected, found)| expected != found);
    assert!(
        found == expected,
        "docs/REFERENCE.md is stale; regenerate it with\n  {REGENERATE}\nfirst difference: {difference:?}"
    );
}

fn reference() -> String {
    let mut text = format!(
        "# Reference\n\n\
         Every [command](#commands), [broker setting](#broker-settings), [topic setting](#topic-settings) and [group setting](#group-settings).\n\
         [Configuration](operating/CONFIGURATION.md) explains how to set them.\n\n\
         This page is generated from the code: `{REGENERATE}`.\n\n## Commands\n"
    );
    let sample = well_text(purlin().args(["topic", "list", "-h"]));
    let common: Vec<&str> = sample
        .lines()
        .filter(|line| line.trim_start().starts_with('-'))
        .filter(|line| !["--internal", "--help", "--version"].iter().any(|own| line.contains(own)))
        .collect();
    text.push_str(&format!(
        "\nEach command lists which of these common flags it takes:\n\n```text\n{}\n```\n",
        common.iter().map(|line| aligned(line)).collect::<Vec<_>>().join("\n")
    ));
    commands(&[], &common, &mut text);
    broker_settings(&mut text);
    let of_users = TOPIC.iter().filter(|it| it.listed != Visibility::Internal);
    settings("Topic", of_users, &mut text);
    settings(
        "Group",
        NamedResource::Group(String::new()).definitions(&Default::default()),
        &mut text,
    );
    text
}

/// A flag's line with the description in a fixed column, since each heading has its own width.
fn aligned(line: &str) -> String {
    let (flag, description) = line.split_once(">  ").expect("a flag with a value");
    let flag = format!("{flag}>");
    format!("{flag:33}  {}", description.trim_start())
}

/// The help of a command, and of those below it.
fn commands(words: &[&str], common: &[&str], text: &mut String) {
    let help = well_text(purlin().args(words).arg("-h"));
    let listed = help.lines().skip_while(|line| *line != "Commands:").skip(1);
    let names = listed.map_while(|line| line.split_whitespace().next());
    let names: Vec<&str> = names.filter(|name| *name != "help").collect();
    // The page must not depend on the build's features.
    let omitted = ["-h, --help", "-V, --version", "--librdkafka"];
    let is_omitted = |line: &str| omitted.iter().any(|flag| line.trim_start().starts_with(flag));
    let is_common =
        |line: &&str| common.iter().any(|it| it.split_whitespace().eq(line.split_whitespace()));
    let (shared, lines): (Vec<&str>, Vec<&str>) =
        help.lines().filter(|line| !is_omitted(line)).map(str::trim_end).partition(is_common);
    let shared: Vec<&str> =
        shared.iter().filter_map(|it| it.trim_start().split([',', ' ']).next()).collect();
    // A heading is left out if all its flags are common.
    let is_bare_heading = |section: &[&str]| matches!(section, [line] if line.ends_with(':'));
    let sections = lines.split(|line| line.is_empty()).filter(|section| !is_bare_heading(section));
    let help = sections.map(|section| section.join("\n")).collect::<Vec<_>>().join("\n\n");
    let title = [&["purlin"][..], words].concat().join(" ");
    let level = if words.len() > 1 { "####" } else { "###" };
    text.push_str(&format!("\n{level} {title}\n\n```text\n{}\n```\n", help.trim_end()));
    if !shared.is_empty() {
        text.push_str(&format!("\nCommon flags: `{}`\n", shared.join(" ")));
    }
    for name in names {
        commands(&[words, &[name]].concat(), common, text);
    }
}

fn broker_settings(text: &mut String) {
    text.push_str(
        "\n## Broker settings\n\n\
         *Changed by* names the ways to apply a new value: a `restart`, a [`reload`](operating/CONFIGURATION.md#reloading), or\n\
         Kafka's config API for one `broker` or for the `cluster`. Rows without any are set by the node itself.\n\
         *Config API* says whether such a change `works`, is stored and `ignored`, or is `refused`. A refusal names what to do instead.\n\n\
         | Key | Values | Default | Changed by | Config API | Description |\n|---|---|---|---|---|---|\n",
    );
    let rows = json_lines(&well_text(purlin().args(["config", "show", "--all", "-o", "jsonl"])));
    for definition in listed(BROKER) {
        let row = rows.iter().find(|row| row["key"] == definition.name());
        let per_node = match definition.default {
            Some(value) => definition.check_setting(value).is_ok(),
            None => !definition
                .check_setting("")
                .is_err_and(|why| why.contains("belongs to the cluster")),
        };
        let mut ways = Vec::new();
        if let Some(row) = row.filter(|_| per_node) {
            ways.push(if row["reloadable"] == true { "reload" } else { "restart" });
        }
        match definition.dynamic {
            UpdateMode::ReadOnly => {}
            UpdateMode::PerBroker => ways.push("broker"),
            UpdateMode::ClusterWide if per_node => ways.extend(["broker", "cluster"]),
            UpdateMode::ClusterWide => ways.push("cluster"),
        }
        let follows_size =
            row.is_some_and(|row| row["value"].is_null()) && definition.default.is_some();
        let default = if follows_size { "by cluster size".to_owned() } else { default(definition) };
        let outcome = match change_outcome(definition.name()).expect("a row") {
            ChangeOutcome::Works => "works",
            ChangeOutcome::Ignored => "ignored",
            ChangeOutcome::Refused(_) => "refused",
        };
        push_row(text, definition, &default, &format!("{} | {outcome}", ways.join(", ")));
    }
    text.push_str(
        "\n### Kafka's settings that are refused\n\n\
         Kafka can change these while it runs, and Purlin lacks them.\n\n| Key | Instead |\n|---|---|\n",
    );
    for (name, instead) in ABSENT {
        text.push_str(&format!("| `{name}` | {instead} |\n"));
    }
}

fn settings(title: &str, definitions: impl Iterator<Item = &'static Setting>, text: &mut String) {
    text.push_str(&format!(
        "\n## {title} settings\n\n\
         | Key | Values | Default | Broker default | Description |\n|---|---|---|---|---|\n",
    ));
    for definition in definitions {
        let synonyms: Vec<String> =
            definition.synonyms.iter().map(|one| format!("`{}`", one.name)).collect();
        let default = match definition.name() {
            "min.insync.replicas" => "by replica count".to_owned(),
            _ => default(definition),
        };
        push_row(text, definition, &default, &synonyms.join(", "));
    }
}

fn push_row(text: &mut String, definition: &Setting, default: &str, extra: &str) {
    let (name, doc) =
        (definition.name(), definition.doc.replace('|', "\\|").replace("__", "\\_\\_"));
    text.push_str(&format!(
        "| `{name}` | {} | {default} | {extra} | {doc} |\n",
        values(definition)
    ));
}

fn default(definition: &Setting) -> String {
    match definition.fixed_default().as_deref() {
        None | Some("") => "none".to_owned(),
        Some("9223372036854775807" | "2147483647" | "1.7976931348623157E308") => {
            "maximum".to_owned()
        }
        Some(value) => format!("`{value}`"),
    }
}

fn values(definition: &Setting) -> String {
    let kind = format!("{:?}", definition.kind).to_lowercase();
    match definition.valid {
        ValidValues::AtLeast(least) => format!("{kind} ≥ {least}"),
        ValidValues::Between(least, most) => format!("{least} to {most}"),
        ValidValues::BetweenFractions(least, f64::MAX) => format!("{kind} ≥ {least}"),
        ValidValues::BetweenFractions(least, most) => format!("{least:.1} to {most:.1}"),
        ValidValues::DefaultOrBetween(special, least, most) => {
            format!("{special}, or {least} to {most}")
        }
        ValidValues::OneOf(texts) => texts.join(", "),
        ValidValues::ListOf(texts) => format!("list of {}", texts.join(", ")),
        _ => kind,
    }
}
