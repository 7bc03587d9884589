//! Checks the order of imports, the pure modules, the uses of the operating system, and the links.
//!
//! Reads the sources as text and tokens; the code that it checks need not compile. Every complaint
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
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

/// What a module may import from Purlin, where its crate's manifest allows more.
///
/// Here and below, a path starts with a crate without `purlin_`, and covers all that is below it.
const DEPENDENCIES: &[(&str, &str)] = &[
    ("base::types", ""),
    ("base::env", "base::types"),
    ("base::protocol", "base::types"),
    ("base::plot", ""),
    ("base::metrics", "base::types base::protocol base::env"),
    ("base::remote_tier", "base::types"),
    ("admin_api", "base::types"),
    ("settings", "base::types security"),
    ("settings::config", "base::types base::env security settings"),
    ("replication::replica", "base::types"),
    ("replication::partition", "base settings storage rpc replication::replica"),
    ("metadata::state", "base::types base::protocol admin_api security settings"),
    (
        "broker::handles",
        "base::types base::env security settings::config rpc replication::partition metadata coordinator",
    ),
    ("broker::host_names", "base::env settings http_server metadata broker::handles"),
    ("broker::delivery::state", "base::types admin_api"),
    (
        "broker::delivery",
        "base admin_api settings security storage rpc replication::partition metadata coordinator \
         broker::handles broker::delivery::state",
    ),
    (
        "broker::kafka",
        "base admin_api settings security storage replication::partition metadata coordinator \
         broker::delivery",
    ),
    ("records::spelling", "base::types"),
    ("records::copying", "base::types base::protocol"),
    ("records::time", "base::types admin_api settings::config client_core"),
    (
        "records::schema_client",
        "base::types base::env base::protocol admin_api security schema client_core",
    ),
    ("records::typed", "base::env base::protocol client_core schema records::schema_client"),
    (
        "records::json_record",
        "base::types base::protocol client_core schema records::typed records::spelling records::time",
    ),
    ("records::jq", "base::types base::env base::protocol client_core schema records::typed"),
    ("records::search", "base::types base::protocol client_core records::typed"),
];

/// The crates in which each top module needs a row, so that a new one gets a place in the order.
const LAYERED: &[&str] = &["base", "replication", "broker", "records"];

/// Top modules that need no row, because every other module may import them.
const SHARED: &[&str] =
    &["binary", "development", "encoding", "limits", "logging", "ordered", "testing"];

/// Modules that decide and never act: no runtime, clock, chance, files, or order of a hash map.
const PURE: &[&str] = &[
    "base::types",
    "admin_api",
    "settings",
    "replication::replica",
    "metadata::state",
    "metadata::liveness",
    "metadata::ownership",
    "coordinator::group",
    "coordinator::txn",
    "broker::delivery::state",
    "tables::commit::rules",
    "tables::iceberg::change",
    "tables::iceberg::retention",
    "schema",
];

/// This module reads the settings file, so it is not pure like the rest of its crate.
const CONFIG: &str = "settings::config";

/// The module through which all others reach the operating system.
const ENV: &str = "base::env";

/// Paths that only `env` may name, and who else may, with the reason.
const INTERFACES: &[(&[&str], &[&str])] = &[
    // The settings file is read before there is a node; the commands read and write users' files; torture
    // writes its results, and damages the files of its own nodes. Connectors, certificates and keys are users' files.
    // A jq process opens its pipes as files.
    (
        &["std", "fs"],
        &[
            ENV,
            CONFIG,
            "cli",
            "record_commands",
            "terminal",
            "torture",
            "pipelines",
            "records::jq",
            "security",
            "bucket",
            "node::build",
        ],
    ),
    (&["tokio", "fs"], &[ENV, CONFIG, "cli", "record_commands", "terminal"]),
    // The interface of a FUSE file system names the type; nobody there asks what time it is.
    (&["std", "time", "SystemTime"], &[ENV, "torture"]),
    (&["tokio", "spawn"], &[ENV]),
    (&["tokio", "task", "spawn"], &[ENV]),
    (&["std", "thread", "spawn"], &[ENV]),
    (&["rand"], &[ENV]),
    (&["std", "os", "linux"], &[ENV]),
    (&["rustix"], &[ENV]),
    (&["libc"], &[ENV]),
    (&["OFlags"], &[ENV]),
];

/// What anyone may name below those paths, because it does the same on Linux and macOS.
const PORTABLE: &[(&str, &str)] = &[
    ("rustix::io", "Errno"),
    ("rustix::event", "poll PollFd PollFlags Timespec"),
    ("rustix::fs", "access Access flock FlockOperation open Mode OFlags"),
    ("rustix::process", "Pid Signal geteuid getppid kill_process kill_process_group"),
    ("libc", "EMFILE ENFILE"),
    ("OFlags", "CLOEXEC CREATE EXCL NONBLOCK RDWR WRONLY"),
];

/// Text that only `env` may have outside comments: Linux's own files and socket option, and a choice by system.
const LINUX_ONLY: &[&str] =
    &["/proc/", "/proc\"", "/sys/", "/sys\"", "target_os", "target_vendor", "set_tcp_user_timeout"];

/// Paths that a pure module may not name.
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

fn is_below(module: &[String], parents: &[&str]) -> bool {
    table_row(module, parents.iter().copied()).is_some()
}

fn forbidden_imports(source: &Source) -> Vec<String> {
    let table_rows = || DEPENDENCIES.iter().map(|(name, _)| *name);
    let is_shared =
        |module: &[String]| module.get(1).is_some_and(|top| SHARED.contains(&top.as_str()));
    let Some(from) = table_row(&source.module, table_rows()) else {
        let needs_row = source.module.len() > 1 && is_below(&source.module, LAYERED);
        if !needs_row || source.test_only || is_shared(&source.module) {
            return Vec::new();
        }
        return vec![format!("{}:1: add this module to the table", source.name)];
    };
    let row = DEPENDENCIES.iter().find(|(name, _)| *name == from).expect("found above").1;
    let allowed: Vec<&str> = row.split_whitespace().collect();
    let mut complaints = Vec::new();
    for path in &source.paths {
        let Some(target) = source.target(path) else { continue };
        let to = table_row(&target, table_rows());
        // What has no row in `base` is a macro or a shared module.
        if is_shared(&target) || (target[0] == "base" && to.is_none()) {
            continue;
        }
        // Tests of any module may draw seeded random numbers.
        if source.test_only && starts_with(&target, &["base", "env", "rng"]) {
            continue;
        }
        if to != Some(from) && !is_below(&target, &allowed) {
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
        complaints.extend(forbidden_imports(source));
    }
    report(
        &complaints,
        "Imports go down only; the allowed ones are in the table of tests/lint/tidy/main.rs.",
    );
}

#[test]
fn the_tables_name_only_modules_that_exist() {
    let modules: BTreeSet<String> =
        scanned("src").iter().map(|source| source.module.join("::")).collect();
    let mut names = [LAYERED, PURE].concat();
    for &(name, allowed) in DEPENDENCIES {
        names.push(name);
        names.extend(allowed.split_whitespace());
    }
    for &(_, users) in INTERFACES {
        names.extend_from_slice(users);
    }
    names.retain(|name| !modules.contains(*name));
    assert!(names.is_empty(), "these have moved, so their rules check nothing: {names:?}");
}

/// Finds the paths `crate::NAME` for which `lib.rs` imports the module NAME from another crate.
fn uses_of_aliases(sources: &[Source]) -> Vec<String> {
    let modules: BTreeSet<Vec<String>> =
        sources.iter().map(|source| source.module.clone()).collect();
    let mut aliases: BTreeSet<Vec<String>> = BTreeSet::new();
    for lib in sources.iter().filter(|source| source.name.ends_with("/lib.rs")) {
        for target in lib.paths.iter().filter_map(|path| lib.target(path)) {
            let alias = vec![lib.module[0].clone(), target[target.len() - 1].clone()];
            if target[0] != alias[0] && modules.contains(&target) && !modules.contains(&alias) {
                aliases.insert(alias);
            }
        }
    }
    let mut complaints = Vec::new();
    for source in sources {
        for path in &source.paths {
            let Some(mut target) = source.target(path) else { continue };
            target.truncate(2);
            if path.segments[0] == "crate" && aliases.contains(&target) {
                complaints.push(format!("{}:{}: `crate::{}`", source.name, path.line, target[1]));
            }
        }
    }
    complaints
}

#[test]
fn no_crate_has_an_alias_of_another_crates_module() {
    report(&uses_of_aliases(scanned("src")), "Import these modules from their own crates.");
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
    if !is_below(&source.module, PURE) || is_below(&source.module, &[CONFIG]) || source.test_only {
        return Vec::new();
    }
    let mut complaints = Vec::new();
    for path in source.paths.iter().filter(|path| !path.in_test) {
        if IMPURE.iter().any(|prefix| starts_with(&path.segments, prefix)) {
            complaints.push(format!(
                "{}:{}: a pure module names `{}`; take it as an input instead",
                source.name,
                path.line,
                path.segments.join("::")
            ));
        }
    }
    for (ident, line) in source.idents.iter().filter(|(_, line)| !source.is_test_line(*line)) {
        if matches!(ident.as_str(), "HashMap" | "HashSet" | "async" | "await" | "Instant") {
            complaints.push(format!(
                "{}:{line}: a pure module uses `{ident}`; BTreeMap and plain functions keep it repeatable",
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
    report(
        &complaints,
        "Pure modules know no runtime, clock, chance, file, or order of a hash map.",
    );
}

fn is_portable(path: &[String]) -> bool {
    PORTABLE.iter().any(|(module, names)| {
        let module: Vec<&str> = module.split("::").collect();
        let name = path.get(module.len());
        starts_with(path, &module)
            && name.is_some_and(|name| names.split(' ').any(|known| known == name))
    })
}

fn interfaces(source: &Source) -> Vec<String> {
    let mut complaints = Vec::new();
    for path in source.paths.iter().filter(|path| !path.in_test && !source.test_only) {
        for (forbidden, users) in INTERFACES {
            let hit = starts_with(&path.segments, forbidden) && !is_below(&source.module, users);
            if hit && !is_portable(&path.segments) {
                complaints.push(format!(
                    "{}:{}: `{}` is named outside {}; go through `env`",
                    source.name,
                    path.line,
                    path.segments.join("::"),
                    users.join(", ")
                ));
            }
        }
    }
    let is_in_env = is_below(&source.module, &[ENV]);
    for (line, text) in (1..).zip(source.text.lines()) {
        let is_free = is_in_env || source.test_only || source.is_test_line(line);
        if !is_free
            && !text.trim_start().starts_with("//")
            && let Some(found) = LINUX_ONLY.iter().find(|word| text.contains(**word))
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
    report(
        &complaints,
        "The top directory holds sources, tests, deploy, docs, the manifest, the licence and the README.",
    );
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

/// Collects the files below `folder`, without hidden, built and downloaded ones. A link to a folder
/// is not followed.
fn files_below(folder: &Path, found: &mut Vec<PathBuf>) {
    let Ok(entries) = std::fs::read_dir(folder) else { return };
    for entry in entries.flatten() {
        let path = entry.path();
        let name = entry.file_name().to_string_lossy().into_owned();
        if !path.is_dir() {
            found.push(path);
        } else if !path.is_symlink()
            && !name.starts_with('.')
            && !["target", "data", "node_modules"].contains(&&*name)
        {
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
fn no_link_in_a_page_is_dead() {
    let mut files = Vec::new();
    files_below(&root(), &mut files);
    let mut complaints = Vec::new();
    for file in files.into_iter().filter(|file| is_markdown(file)) {
        let text = std::fs::read_to_string(&file).expect("a readable page");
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

/// The checks themselves are checked: each is given a source with the fault in it.
mod faults {
    use super::*;

    fn source(name: &str, text: &str) -> Source {
        Source::parse(name, text.to_owned())
    }

    #[test]
    fn an_import_that_goes_up_is_seen_in_every_spelling() {
        let replica = "src/core/replication/replica/mod.rs";
        for text in [
            "use crate::partition::Table;",
            "use crate::{replica::Role, partition::{Table}};",
            "fn f() { crate::partition::start(); }",
            "use purlin_storage::Log;",
            "use purlin_base::{types::Offset, env::clock};",
            "use super::partition as p;",
            "mod inner { use super::super::partition; }",
            "macro_rules! m { () => { $crate::partition::x() } }",
        ] {
            let found = forbidden_imports(&source(replica, text));
            assert_eq!(found.len(), 1, "{text}: {found:?}");
            assert!(found[0].starts_with(&format!("{replica}:1: ")), "{found:?}");
        }
        for (name, text) in [
            ("src/core/metadata/state/topics.rs", "use super::super::image::Image;"),
            ("src/core/settings/topic.rs", "use crate::config::NodeConfig;"),
            ("src/kafka/broker/delivery/state/mod.rs", "use super::Delivery;"),
            ("src/core/base/without_a_row.rs", ""),
        ] {
            let found = forbidden_imports(&source(name, text));
            assert_eq!(found.len(), 1, "{name}: {found:?}");
        }
        for text in [
            "// crate::partition\nlet s = \"crate::partition\";",
            "use purlin_base::{types::Offset, warn};",
            "mod tests { use super::partition; }",
            "use crate::{limits::A_MAX, replica::Role};",
        ] {
            let found = forbidden_imports(&source(replica, text));
            assert!(found.is_empty(), "{text}: {found:?}");
        }
    }

    #[test]
    fn a_file_has_its_crate_and_module_path() {
        for (name, module) in [
            ("src/core/admin-api/lib.rs", "admin_api"),
            ("src/kafka/broker/kafka/mod.rs", "broker::kafka"),
            ("src/extensions/http/read/a.rs", "http::read::a"),
            ("src/node/lifecycle.rs", "node::lifecycle"),
            ("src/main.rs", "purlin"),
        ] {
            assert_eq!(source(name, "").module.join("::"), module);
        }
    }

    #[test]
    fn an_alias_is_seen() {
        let found = |text: &str| {
            let sources = [
                source("src/core/base/env/mod.rs", ""),
                source("src/node/lib.rs", "use purlin_base::env::{self, Clock};"),
                source("src/node/a.rs", text),
            ];
            uses_of_aliases(&sources).len()
        };
        assert_eq!(found("use crate::env::Clock; use super::env;"), 2);
        assert_eq!(found("use purlin_base::env::Clock; use crate::Error;"), 0);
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
    fn a_use_of_the_system_outside_env_is_seen() {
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
