//! Build script: finds the commit that `--version`, the start-up log and the console show.

use std::env;
use std::path::Path;
use std::process::Command;

fn main() {
    println!("cargo::rerun-if-env-changed=PURLIN_COMMIT");
    // Only a release build asks git for the commit. Otherwise each commit would make a development
    // build compile the crate again.
    let is_optimised = env::var("PROFILE").is_ok_and(|profile| profile == "release");
    let full_commit = env::var("PURLIN_COMMIT").ok().filter(|commit| !commit.is_empty());
    let full_commit =
        full_commit.or_else(|| is_optimised.then(|| packaged().or_else(checked_out)).flatten());
    let commit: String = full_commit.unwrap_or_default().chars().take(7).collect();
    assert!(
        commit.chars().all(|character| character.is_ascii_hexdigit()),
        "PURLIN_COMMIT is no commit id"
    );
    let suffix = if commit.is_empty() { String::new() } else { format!(" ({commit})") };
    // These names lack the prefix `PURLIN_`, because `cargo run` passes them on to the node, which
    // rejects unknown variables with that prefix.
    println!("cargo::rustc-env=BUILD_COMMIT={commit}");
    println!("cargo::rustc-env=BUILD_VERSION={}{suffix}", env!("CARGO_PKG_VERSION"));
}

/// The commit that `cargo package` recorded.
fn packaged() -> Option<String> {
    let text = std::fs::read_to_string(".cargo_vcs_info.json").ok()?;
    Some(text.split_once("\"sha1\"")?.1.split('"').nth(1)?.to_owned())
}

/// The commit that is checked out. Returns `None` if Purlin's sources have no `.git` of their own,
/// because git could then report the commit of an enclosing repository.
fn checked_out() -> Option<String> {
    Path::new("../../.git").exists().then_some(())?;
    let branch = git(&["symbolic-ref", "--quiet", "HEAD"]);
    for name in ["HEAD", "logs/HEAD"].into_iter().chain(branch.as_deref()) {
        // Cargo would run the script on every build for a path that does not exist.
        let path = git(&["rev-parse", "--git-path", name]).filter(|path| Path::new(path).exists());
        if let Some(path) = path {
            println!("cargo::rerun-if-changed={path}");
        }
    }
    git(&["rev-parse", "HEAD"])
}

fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").args(arguments).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
