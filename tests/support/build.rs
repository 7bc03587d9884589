//! Exists so that Cargo sets `OUT_DIR`, from which `paths.rs` finds the target directory.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
}
