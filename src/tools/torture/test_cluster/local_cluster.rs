//! The options of a cluster that a torture run starts itself, and the search for libfaketime.

use crate::disk::FileSystem;
use std::path::{Path, PathBuf};

/// A cluster that a run starts.
#[derive(Debug, Clone)]
pub struct LocalCluster {
    /// How many nodes.
    pub nodes: usize,
    /// Broker settings, as `KEY=VALUE`.
    pub settings: Vec<String>,
    /// A deliberate bug that is enabled in every node, to prove that the checks find it.
    pub mutant: Option<String>,
    /// Whether this process is in Linux namespaces of its own.
    pub uses_namespaces: bool,
    /// The real file system between a node and its simulated disk, if any.
    pub file_system: Option<FileSystem>,
}

/// The path of the library that sets clocks, if it is installed (Debian's `libfaketime`).
pub(crate) fn clock_library() -> Option<PathBuf> {
    let folders = ["/usr/lib/x86_64-linux-gnu/faketime", "/usr/lib/aarch64-linux-gnu/faketime"];
    let files = folders.iter().map(|folder| Path::new(folder).join("libfaketime.so.1"));
    files.into_iter().find(|file| file.exists())
}
