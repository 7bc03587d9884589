//! Keeps the house in order: floors, pure rooms, doors to the world, documentation, links.
//!
//! Reads the sources as text and tokens; nothing has to compile for it to speak. Every complaint
//! is `file:line: what is wrong and what to do`. The sizes of the largest files and functions are
//! printed (`cargo test --test tidy -- --nocapture`), to be looked at, never to be failed.

mod errors;
mod findings;
mod generated;
mod manifests;
mod protocol;
mod releases;
mod scan;

use scan::{Source, sources};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

/// What a module that shares its crate may import. For a crate of one module, the manifest says so.
const DEPENDENCIES: &[(&str, &str)] = &[
    ("types", ""),
    ("env", "types"),
    ("protocol", "types"),
    ("plot", ""),
    ("metrics", "types protocol env"),
    ("settings", "types security"),
    ("config", "types env security settings"),
    ("rpc", "types env protocol metrics security"),
    ("http", "types env metrics security settings"),
    ("bucket", "types env"),
    ("remote", "types env protocol bucket"),
    ("log", "types env protocol metrics"),
    ("replica", "types"),
    ("partition", "types env protocol metrics config log rpc replica remote"),
    ("metadata::state", "types protocol security settings"),
    ("handles", "types env security config rpc partition metadata coordinator"),
    ("host_names", "env settings http metadata handles"),
    (
        "delivery",
        "types env protocol metrics settings config security log rpc partition metadata coordinator handles",
    ),
    (
        "tiering",
        "types env metrics settings config bucket remote log partition metadata delivery handles",
    ),
    ("delivery::state", "types"),
    (
        "kafka",
        "types env protocol metrics security settings config log partition metadata coordinator schema \
         delivery tiering",
    ),
    (
        "registry",
        "types env protocol metrics security config log schema http rpc metadata coordinator kafka handles host_names",
    ),
    ("typed", "env protocol client schema schema_client"),
    ("spelling", "types"),
    ("copying", "types protocol"),
    ("time", "types config client"),
    ("json_record", "types protocol client schema typed spelling time"),
    ("jq", "types env protocol client schema typed"),
    (
        "connect",
        "types env protocol metrics security config http client jq schema schema_client typed time bucket",
    ),
    (
        "backup",
        "types env protocol security settings client schema bucket remote schema_client copying",
    ),
    (
        "mirror",
        "types env protocol security settings config rpc partition metadata coordinator client backup copying delivery registry schema_client handles tiering",
    ),
    (
        "purlin_http",
        "types env protocol metrics security settings config http schema schema_client typed json_record spelling time",
    ),
    ("purlin_tables", "types env protocol security schema schema_client typed bucket connect"),
    ("bench", "types env protocol plot client"),
    ("schema_client", "types env protocol security schema client"),
    (
        "node",
        "types env protocol metrics security settings config http log rpc replica partition metadata \
         coordinator kafka client console backup bucket remote tiering schema delivery registry mirror handles \
         host_names",
    ),
    (
        "console",
        "types env protocol metrics security settings config http log partition metadata coordinator kafka \
         client jq connect schema delivery registry schema_client typed mirror",
    ),
];

/// Modules that every other one may import.
const SHARED: &[&str] = &[
    "binary",
    "development",
    "encoding",
    "limits",
    "logging",
    "ordered",
    "testing",
    "seed",
    "version",
];

/// Rooms that decide and never act: no runtime, clock, chance, files, or order of a hash map.
const PURE: &[&str] = &[
    "types",
    "settings",
    "replica",
    "metadata::state",
    "metadata::liveness",
    "metadata::ownership",
    "coordinator::group",
    "coordinator::txn",
    "delivery::state",
    "tables::commit::rules",
    "tables::iceberg::change",
    "tables::iceberg::retention",
    "schema",
];

/// Paths that only `env` may name, and who else may, with the reason.
const INTERFACES: &[(&[&str], &[&str])] = &[
    // The settings file is read before there is a node; the commands read and write users' files; torture
    // writes its results, and damages the files of its own nodes. Connectors, certificates and keys are users' files.
    // A jq process opens its pipes as files.
    (
        &["std", "fs"],
        &[
            "env", "config", "cli", "terminal", "torture", "connect", "jq", "security", "bucket",
            "build",
        ],
    ),
    (&["tokio", "fs"], &["env", "config", "cli", "terminal"]),
    // The interface of a FUSE file system names the type; nobody there asks what time it is.
    (&["std", "time", "SystemTime"], &["env", "torture"]),
    (&["tokio", "spawn"], &["env"]),
    (&["tokio", "task", "spawn"], &["env"]),
    (&["std", "thread", "spawn"], &["env"]),
    (&["rand"], &["env"]),
    (&["std", "os", "linux"], &["env"]),
    (&["rustix"], &["env"]),
    (&["libc"], &["env"]),
    (&["OFlags"], &["env"]),
];

/// What anyone may name behind those doors, because it does the same on Linux and macOS.
const PORTABLE: &[(&str, &str)] = &[
    ("rustix::io", "Errno"),
    ("rustix::event", "poll PollFd PollFlags Timespec"),
    ("rustix::fs", "access Access flock FlockOperation open Mode OFlags"),
    (
        "rustix::process",
        "Pid Signal geteuid getpgid getpgrp getppid kill_process kill_process_group",
    ),
    ("libc", "EMFILE ENFILE"),
    ("OFlags", "CLOEXEC CREATE EXCL NONBLOCK RDWR WRONLY"),
];

/// Text that only `env` may have outside comments: Linux's own files and socket option, and a choice by system.
const LINUX_ONLY: &[&str] =
    &["/proc/", "/proc\"", "/sys/", "/sys\"", "target_os", "target_vendor", "set_tcp_user_timeout"];

/// Paths that a pure room may not name.
const IMPURE: &[&[&str]] = &[
    &["tokio"],
    &["rand"],
    &["std", "time"],
    &["std", "fs"],
    &["std", "net"],
    &["std", "thread"],
    &["std", "env"],
    &["rustix"],
    &["sled"],
];

/// All that may lie in the top directory, besides dot files and what `.gitignore` names.
const TOP: &[&str] =
    &["Cargo.toml", "Cargo.lock", "LICENSE", "README.md", "src", "tests", "deploy", "docs"];

/// The attribute that moves a test from `cargo test` to the tier of long scenarios.
const LONG_TIER: &str = r#"#[ignore = "tests/tier long"]"#;

/// The folders whose tests may move there.
const LONG_SUITES: &[&str] = &["src/", "tests/cluster/", "tests/simulation/"];

fn root() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR"))
}

fn read(path: &str) -> String {
    std::fs::read_to_string(root().join(path)).expect(path)
}

fn report(complaints: &[String], rule: &str) {
    assert!(complaints.is_empty(), "{rule}\n  {}\n", complaints.join("\n  "));
}

/// The row of the table for a module path: the longest one that fits.
fn table_row<'a>(module: &[String], table_rows: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    let path = module.join("::");
    table_rows
        .filter(|name| path == **name || path.starts_with(&format!("{name}::")))
        .max_by_key(|name| name.len())
}

fn starts_with(path: &[String], prefix: &[&str]) -> bool {
    path.len() >= prefix.len() && path.iter().zip(prefix).all(|(have, want)| have == want)
}

fn dependencies_against_the_layers(source: &Source) -> Vec<String> {
    let table_rows = || DEPENDENCIES.iter().map(|(name, _)| *name);
    let Some(from) = table_row(&source.module, table_rows()) else {
        let module = source.module[0].as_str();
        if source.test_only
            || scan::is_crate_of_one_module(module)
            || SHARED.contains(&module)
            || ["lib", "main", "build"].contains(&module)
        {
            return Vec::new();
        }
        return vec![format!("{}:1: add this module to the table", source.name)];
    };
    let row = DEPENDENCIES.iter().find(|(name, _)| *name == from).expect("found above").1;
    let allowed: Vec<&str> = row.split(' ').collect();
    let mut complaints = Vec::new();
    let is_flat = scan::FLAT_CRATES.contains(&from);
    let is_ours = |root: &str| (root == "crate" && !is_flat) || root.starts_with("purlin_");
    for path in source.paths.iter().filter(|path| is_ours(&path.segments[0])) {
        let target = &path.segments[1..];
        let Some(first) = target.first() else { continue };
        // Macros and the shared modules belong to no room.
        if !table_rows().any(|name| name == first) && !scan::is_crate_of_one_module(first) {
            continue;
        }
        // Tests of any module may draw seeded random numbers.
        if source.test_only && starts_with(target, &["env", "rng"]) {
            continue;
        }
        let to = table_row(target, table_rows()).unwrap_or(first);
        let own = to == from || to.starts_with(&format!("{from}::"));
        if !own && !allowed.contains(&to) && !allowed.contains(&first.as_str()) {
            complaints.push(format!(
                "{}:{}: `{from}` must not import `{}`",
                source.name,
                path.line,
                path.segments.join("::")
            ));
        }
    }
    complaints
}

/// The Rust files in `src` or `tests`, scanned once for all tests.
fn scanned(folder: &str) -> &'static [Source] {
    static SRC: OnceLock<Vec<Source>> = OnceLock::new();
    static TESTS: OnceLock<Vec<Source>> = OnceLock::new();
    let once = if folder == "src" { &SRC } else { &TESTS };
    once.get_or_init(|| sources(&root().join(folder), &root()))
}

#[test]
fn imports_go_down_only() {
    let mut complaints = Vec::new();
    for source in scanned("src") {
        complaints.extend(dependencies_against_the_layers(source));
    }
    report(
        &complaints,
        "Imports go down only; the allowed arrows are in the table of tests/lint/tidy/main.rs.",
    );
}

fn default_log_targets(source: &Source) -> Vec<String> {
    let macros = ["error", "warn", "info", "debug", "trace", "event", "span", "instrument"];
    let mut complaints = Vec::new();
    for path in &source.paths {
        let [root, name] = path.segments.as_slice() else { continue };
        let mut call = source.text.lines().skip(path.line - 1).take(2);
        if root == "tracing"
            && macros.contains(&name.trim_end_matches("_span"))
            && !call.any(|line| line.contains("target: "))
        {
            complaints.push(format!("{}:{}: `tracing::{name}`", source.name, path.line));
        }
    }
    complaints
}

#[test]
fn no_log_target_names_a_member() {
    let complaints: Vec<_> = scanned("src").iter().flat_map(default_log_targets).collect();
    report(&complaints, "Log with the macros of `purlin_base`, or give a `target:`.");
}

fn impurities(source: &Source) -> Vec<String> {
    if table_row(&source.module, PURE.iter().copied()).is_none() || source.test_only {
        return Vec::new();
    }
    let mut complaints = Vec::new();
    for path in source.paths.iter().filter(|path| !path.in_test) {
        if IMPURE.iter().any(|prefix| starts_with(&path.segments, prefix)) {
            complaints.push(format!(
                "{}:{}: a pure room names `{}`; take it as an input instead",
                source.name,
                path.line,
                path.segments.join("::")
            ));
        }
    }
    for (ident, line) in source.idents.iter().filter(|(_, line)| !source.is_test_line(*line)) {
        if matches!(ident.as_str(), "HashMap" | "HashSet" | "async" | "await" | "Instant") {
            complaints.push(format!(
                "{}:{line}: a pure room uses `{ident}`; BTreeMap and plain functions keep it repeatable",
                source.name
            ));
        }
    }
    complaints
}

#[test]
fn pure_modules_are_pure() {
    let mut complaints = Vec::new();
    for source in scanned("src") {
        complaints.extend(impurities(source));
    }
    report(&complaints, "Pure rooms know no runtime, clock, chance, file, or order of a hash map.");
}

fn is_portable(path: &[String]) -> bool {
    PORTABLE.iter().any(|(module, names)| {
        let module: Vec<&str> = module.split("::").collect();
        let name = path.get(module.len());
        starts_with(path, &module) && name.is_some_and(|name| names.split(' ').any(|it| it == name))
    })
}

fn interfaces(source: &Source) -> Vec<String> {
    let mut complaints = Vec::new();
    let here = source.module.first().map_or("lib", String::as_str);
    for path in source.paths.iter().filter(|path| !path.in_test && !source.test_only) {
        for (forbidden, keepers) in INTERFACES {
            let hit = starts_with(&path.segments, forbidden) && !keepers.contains(&here);
            if hit && !is_portable(&path.segments) {
                complaints.push(format!(
                    "{}:{}: `{}` is named outside {}; go through `env`",
                    source.name,
                    path.line,
                    path.segments.join("::"),
                    keepers.join(", ")
                ));
            }
        }
    }
    for (line, text) in (1..).zip(source.text.lines()) {
        let is_free = here == "env" || source.test_only || source.is_test_line(line);
        if !is_free
            && !text.trim_start().starts_with("//")
            && let Some(found) = LINUX_ONLY.iter().find(|it| text.contains(**it))
        {
            complaints.push(format!(
                "{}:{line}: `{found}` belongs in `env`, with a fallback",
                source.name
            ));
        }
    }
    complaints
}

#[test]
fn the_world_is_reached_through_env_only() {
    let mut complaints = Vec::new();
    for source in scanned("src") {
        complaints.extend(interfaces(source));
    }
    report(
        &complaints,
        "Files, wall time, tasks, chance and Linux are reached through `env` only.",
    );
}

#[test]
fn every_file_says_what_it_is_for() {
    let mut complaints = Vec::new();
    for folder in ["src", "tests"] {
        for source in scanned(folder) {
            if !source.text.starts_with("//!") {
                complaints.push(format!("{}:1: open with `//!`: what it is for", source.name));
            }
        }
    }
    report(&complaints, "Every source file opens with a `//!` comment.");
}

#[test]
fn nothing_is_left_unfinished_or_skipped() {
    let mut complaints = Vec::new();
    for folder in ["src", "tests"] {
        for source in scanned(folder) {
            for (ident, line) in &source.idents {
                if matches!(ident.as_str(), "todo" | "unimplemented" | "dbg")
                    && source.is_macro_call(ident, *line)
                {
                    complaints.push(format!("{}:{line}: `{ident}!` is left", source.name));
                }
            }
            for line in source.attribute_lines("ignore") {
                // CI runs that tier.
                if source.text.lines().nth(line - 1).map(str::trim) == Some(LONG_TIER)
                    && LONG_SUITES.iter().any(|folder| source.name.starts_with(folder))
                {
                    continue;
                }
                complaints.push(format!("{}:{line}: a test is switched off", source.name));
            }
        }
    }
    report(&complaints, "No stub, no skipped test.");
}

#[test]
fn only_one_module_relies_on_debug_assertions() {
    let mut complaints = Vec::new();
    let sources = scanned("src").iter().chain(scanned("tests"));
    for source in sources.filter(|source| source.name != "src/core/base/development.rs") {
        for (ident, line) in &source.idents {
            if ident.starts_with("debug_assert") {
                complaints.push(format!("{}:{line}: `{ident}`", source.name));
            }
        }
    }
    report(
        &complaints,
        "Debug assertions are off outside of base: use `purlin_base::development`.",
    );
}

#[test]
fn the_top_directory_holds_what_belongs_there() {
    let ignored = std::fs::read_to_string(root().join(".gitignore")).unwrap_or_default();
    let ignored: Vec<&str> = ignored.lines().map(|line| line.trim().trim_matches('/')).collect();
    let mut complaints = Vec::new();
    for entry in std::fs::read_dir(root()).expect("the top directory can be read") {
        let name = entry.expect("an entry").file_name().to_string_lossy().into_owned();
        if !name.starts_with('.')
            && !TOP.contains(&name.as_str())
            && !ignored.contains(&name.as_str())
        {
            complaints.push(format!("{name}:1: does not belong in the top directory"));
        }
    }
    report(&complaints, "The top directory holds sources, tests, deploy, docs and their papers.");
}

/// The targets of `[text](target)` in Markdown, outside fenced code, with their lines.
fn links(text: &str) -> Vec<(usize, String)> {
    let mut found = Vec::new();
    let mut fenced = false;
    for (number, line) in text.lines().enumerate() {
        if line.trim_start().starts_with("```") {
            fenced = !fenced;
        }
        if fenced {
            continue;
        }
        let mut rest = line;
        while let Some(start) = rest.find("](") {
            rest = &rest[start + 2..];
            let Some(end) = rest.find(')') else { break };
            found.push((number + 1, rest[..end].trim().to_owned()));
            rest = &rest[end..];
        }
    }
    found
}

/// The anchor that a Markdown heading gets.
fn anchor(heading: &str) -> String {
    // A heading that is a link gets the anchor of the link's text.
    let text = heading.split("](").next().unwrap_or(heading);
    text.trim_start_matches('#')
        .trim()
        .to_lowercase()
        .chars()
        .filter(|letter| letter.is_alphanumeric() || matches!(letter, ' ' | '-' | '_'))
        .map(|letter| if letter == ' ' { '-' } else { letter })
        .collect()
}

/// Collects the files below `folder`, without hidden, built and downloaded ones.
fn files_below(folder: &Path, found: &mut Vec<PathBuf>) {
    let Ok(entries) = std::fs::read_dir(folder) else { return };
    for entry in entries.flatten() {
        let path = entry.path();
        let name = entry.file_name().to_string_lossy().into_owned();
        if !path.is_dir() {
            found.push(path);
        } else if !name.starts_with('.') && !["target", "data", "node_modules"].contains(&&*name) {
            files_below(&path, found);
        }
    }
}

fn is_markdown(path: &Path) -> bool {
    path.extension().is_some_and(|kind| kind == "md")
}

/// Why a link to `goal` and its heading `fragment`, which may be empty, is dead.
fn link_fault(goal: &Path, fragment: &str) -> Option<&'static str> {
    if !goal.exists() {
        return Some("leads nowhere");
    }
    if fragment.is_empty() || !is_markdown(goal) {
        return None;
    }
    let page = std::fs::read_to_string(goal).expect("a readable page");
    let known = page.lines().any(|line| line.starts_with('#') && anchor(line) == fragment);
    (!known).then_some("names no heading of that page")
}

#[test]
fn no_link_in_the_papers_is_dead() {
    let mut files = Vec::new();
    files_below(&root(), &mut files);
    let mut complaints = Vec::new();
    for file in files.into_iter().filter(|file| is_markdown(file)) {
        let text = std::fs::read_to_string(&file).expect("a readable paper");
        let shown = file.strip_prefix(root()).expect("below the root").display().to_string();
        for (line, target) in links(&text) {
            if target.contains("://") || target.starts_with("mailto:") {
                continue;
            }
            let (path, fragment) = target.split_once('#').unwrap_or((&target, ""));
            let goal = if path.is_empty() {
                file.clone()
            } else {
                file.parent().expect("a file has a folder").join(path)
            };
            if let Some(fault) = link_fault(&goal, fragment) {
                complaints.push(format!("{shown}:{line}: `{target}` {fault}"));
            }
        }
    }
    report(&complaints, "Links in README.md and docs/ lead somewhere.");
}

/// The pages of the manual that a line names by path, each with its anchor or an empty one.
fn named_pages(line: &str) -> Vec<(&str, &str)> {
    let words = line.split(|letter: char| !letter.is_alphanumeric() && !"/.#-_:".contains(letter));
    let pages = words.filter(|word| !word.starts_with("http")).filter_map(|word| {
        let target = word[word.find("docs/")?..].trim_end_matches(['.', ':']);
        let (path, fragment) = target.split_once('#').unwrap_or((target, ""));
        is_markdown(Path::new(path)).then_some((path, fragment))
    });
    pages.collect()
}

#[test]
fn every_page_that_code_names_exists() {
    let mut files = vec![root().join("Cargo.toml")];
    for folder in ["src", "deploy", "tests", ".ci", ".github"] {
        files_below(&root().join(folder), &mut files);
    }
    let mut complaints = Vec::new();
    for file in files {
        // Fixtures and archives are not text.
        let Ok(text) = std::fs::read_to_string(&file) else { continue };
        let shown = file.strip_prefix(root()).expect("below the root").display();
        for (number, line) in (1..).zip(text.lines()).filter(|(_, line)| line.contains("docs/")) {
            for (path, fragment) in named_pages(line) {
                if let Some(fault) = link_fault(&root().join(path), fragment) {
                    let hash = if fragment.is_empty() { "" } else { "#" };
                    complaints.push(format!("{shown}:{number}: `{path}{hash}{fragment}` {fault}"));
                }
            }
        }
    }
    report(&complaints, "Pages and anchors that messages, alerts, comments and tests name exist.");
}

#[test]
fn the_largest_files_and_functions_are_shown() {
    let all = scanned("src");
    let mut files: Vec<_> =
        all.iter().map(|source| (source.text.lines().count(), &source.name)).collect();
    files.sort_unstable_by(|a, b| b.cmp(a));
    println!("largest files (aim: under 600 lines):");
    for (lines, name) in files.iter().take(12) {
        println!("  {lines:6}  {name}");
    }
    let mut functions: Vec<_> = all
        .iter()
        .flat_map(|source| {
            source
                .functions()
                .into_iter()
                .map(move |item| (item.lines, item.name, item.line, &source.name))
        })
        .collect();
    functions.sort_unstable_by_key(|item| std::cmp::Reverse(item.0));
    println!("largest functions (aim: under 70 lines):");
    for (lines, function, line, name) in functions.iter().take(12) {
        println!("  {lines:6}  {function} ({name}:{line})");
    }
    assert!(!files.is_empty(), "no sources found under src/");
}

/// The checks themselves are checked: each is shown a house with the fault in it.
mod faults {
    use super::*;

    fn source(name: &str, text: &str) -> Source {
        Source::parse(name, text.to_owned())
    }

    #[test]
    fn an_arrow_that_goes_up_is_seen_in_every_spelling() {
        for text in [
            "use crate::metadata::Handle;",
            "use crate::{types::Offset, metadata::{Handle}};",
            "fn f() { crate::metadata::start(); }",
            "use purlin_storage::bucket::Bucket;",
            "use super::metadata as m;",
            "mod inner { use super::super::metadata; }",
            "macro_rules! m { () => { $crate::metadata::x() } }",
        ] {
            let found = dependencies_against_the_layers(&source(
                "src/core/replication/partition/mod.rs",
                text,
            ));
            assert_eq!(found.len(), 1, "{text}: {found:?}");
            assert!(found[0].starts_with("src/core/replication/partition/mod.rs:1: "), "{found:?}");
        }
        let found = dependencies_against_the_layers(&source(
            "src/core/metadata/state/topics.rs",
            "use super::super::image::Image;",
        ));
        assert_eq!(found.len(), 1, "{found:?}");
        for text in [
            "// crate::metadata\nlet s = \"crate::metadata\";",
            "use crate::log::Log;",
            "mod tests { use super::metadata; }",
            "use crate::partition::Table;",
        ] {
            let found = dependencies_against_the_layers(&source(
                "src/core/replication/partition/mod.rs",
                text,
            ));
            assert!(found.is_empty(), "{text}: {found:?}");
        }
    }

    #[test]
    fn a_flat_crate_is_one_module() {
        let found = |text| {
            dependencies_against_the_layers(&source("src/extensions/http/read/a.rs", text)).len()
        };
        assert_eq!(["use purlin_net::rpc::Pool;", "use crate::rpc::Own;"].map(found), [1, 0]);
    }

    #[test]
    fn an_impure_line_is_seen() {
        for text in [
            "use std::collections::HashMap;",
            "use std::{io, time::Duration};",
            "fn f() { let x = std::fs::read(\"a\"); }",
            "use tokio::sync::Notify;",
            "async fn f() {}",
        ] {
            assert!(
                !impurities(&source("src/core/replication/replica/step.rs", text)).is_empty(),
                "{text}"
            );
            assert!(impurities(&source("src/node/step.rs", text)).is_empty(), "{text}");
        }
        let in_test = "#[cfg(test)]\nmod tests { use std::collections::HashMap; }";
        assert!(impurities(&source("src/core/replication/replica/step.rs", in_test)).is_empty());
    }

    #[test]
    fn a_second_door_is_seen() {
        for text in [
            "fn f() { tokio::spawn(async {}); }",
            "use std::{fs, io};",
            "use std::time::SystemTime;",
            "use std::os::linux::net::SocketAddrExt;",
            "use rustix::fs::{flock, syncfs};",
            "fn f() { OFlags::RDWR | OFlags::DIRECT }",
            "fn f() { libc::malloc_trim(0) }",
            r#"fn f() { disk.open("/proc/self/status") }"#,
            r#"fn f() { cfg!(target_os = "linux") }"#,
        ] {
            assert_eq!(
                interfaces(&source("src/core/storage/segments/segment.rs", text)).len(),
                1,
                "{text}"
            );
            assert_eq!(interfaces(&source("src/core/base/env/disk.rs", text)).len(), 0, "{text}");
        }
    }

    #[test]
    fn a_default_log_target_is_seen() {
        let found = |text| default_log_targets(&source("src/core/storage/a.rs", text)).len();
        for text in ["tracing::warn!(a);", "use tracing::{Level, info};", "tracing::info_span!(a)"]
        {
            assert_eq!(found(text), 1, "{text}");
        }
        assert_eq!(found("purlin_base::warn!(a); tracing::warn!(\ntarget: T, a);"), 0);
    }

    #[test]
    fn links_and_anchors_are_read() {
        assert_eq!(links("a [b](c.md#d) e\n```\n[x](y)\n```"), vec![(1, "c.md#d".to_owned())]);
        assert_eq!(anchor("## 5. Storage, in rules"), "5-storage-in-rules");
        assert_eq!(anchor("#### [Two words](b.md#c)"), "two-words");
    }

    #[test]
    fn a_dead_page_or_anchor_in_code_is_seen() {
        let index = "docs/README.md";
        assert_eq!(named_pages("see docs/README.md#using."), [(index, "using")]);
        assert_eq!(named_pages("(\"../docs/README.md\"), docs/examples"), [(index, "")]);
        assert_eq!(named_pages("https://example.com/docs/other.md"), []);
        assert_eq!(link_fault(&root().join(index), "using"), None);
        assert!(link_fault(&root().join(index), "missing").is_some());
        assert!(link_fault(&root().join("docs").join("MISSING.md"), "").is_some());
    }
}
