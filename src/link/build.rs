//! Build script: passes the linker options that lower a node's resident memory, if the linker has them.

use std::env;
use std::path::Path;
use std::process::{Command, Stdio};

fn main() {
    println!("cargo::rerun-if-changed=src/link");
    let var = |name: &str| env::var(name).unwrap_or_default();
    if var("PROFILE") != "release" || var("CARGO_CFG_TARGET_OS") != "linux" {
        return;
    }
    let layout = format!("-T{}/src/link/layout.ld", var("CARGO_MANIFEST_DIR"));
    // The loader reads all relocations, which take 1 MB unless they are packed.
    for option in [&layout, "-Wl,-z,pack-relative-relocs"] {
        if links_with(option, var) {
            println!("cargo::rustc-link-arg-bins={option}");
        }
    }
}

/// Whether an empty program links with this option. mold and gold, for example, reject the layout.
fn links_with(option: &str, var: impl Fn(&str) -> String) -> bool {
    let source = Path::new(&var("OUT_DIR")).join("probe.rs");
    let mut rustc = Command::new(var("RUSTC"));
    rustc.arg(&source).args(["--out-dir", &var("OUT_DIR"), "--target", &var("TARGET")]);
    rustc.args(var("CARGO_ENCODED_RUSTFLAGS").split('\x1f').filter(|flag| !flag.is_empty()));
    if !var("RUSTC_LINKER").is_empty() {
        rustc.arg(format!("-Clinker={}", var("RUSTC_LINKER")));
    }
    rustc.arg(format!("-Clink-arg={option}")).stdout(Stdio::null()).stderr(Stdio::null());
    std::fs::write(&source, "fn main() {}").is_ok() && rustc.status().is_ok_and(|it| it.success())
}
