//! Where the sources and the build's outputs are.
//!
//! Cargo gives a library neither `CARGO_BIN_EXE_purlin` nor `CARGO_TARGET_TMPDIR`. The paths are
//! still fixed at compile time, because test binaries are also copied, and run without Cargo.

use std::path::{Path, PathBuf};

/// The `tests` directory.
pub(crate) fn tests() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("this crate is in tests/")
}

/// `target/PROFILE`.
fn profile() -> &'static Path {
    let build = Path::new(env!("OUT_DIR")).ancestors().find(|path| path.ends_with("build"));
    build.and_then(Path::parent).expect("OUT_DIR is below target/PROFILE/build")
}

pub(crate) fn target() -> &'static Path {
    profile().parent().expect("a profile's directory is below target")
}

pub(crate) fn tmp() -> PathBuf {
    target().join("tmp")
}

/// The `purlin` that was built with the tests.
pub(crate) fn built_binary() -> PathBuf {
    // A recent Cargo names it at run time, which also covers a separate `build.build-dir`.
    let named = std::env::var_os("CARGO_BIN_EXE_purlin");
    named.map_or_else(|| profile().join("purlin"), PathBuf::from)
}

pub(crate) fn example(name: &str) -> PathBuf {
    built_binary().with_file_name("examples").join(name)
}
