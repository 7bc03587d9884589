//! Keeps other users of the machine from reading the objects of a `file://` bucket. To *close* a
//! directory is to remove those users' permissions on it.
//!
//! The URL may name a directory that holds other things too, such as a mount. That directory
//! therefore keeps its permissions. Only the subdirectories that hold objects are closed, and each
//! of them belongs to one cluster.

use purlin_base::env::{privacy, spawn};
use std::path::{Path, PathBuf};

/// The directory that a `file://` URL names.
#[derive(Clone)]
pub(super) struct PrivateRoot(PathBuf);

impl PrivateRoot {
    pub(super) fn new(directory: PathBuf) -> Self {
        Self(directory)
    }

    /// Closes the subdirectory `name`.
    pub(super) async fn close(&self, name: &str) {
        let directory = self.0.join(name);
        spawn::blocking("closing a directory", move || privacy::close(&directory)).await;
    }

    /// Creates and closes the subdirectory for `object`. The write that follows reports any failure.
    pub(super) async fn prepare(&self, object: &Path) {
        let relative = object.parent().and_then(|parent| parent.strip_prefix(&self.0).ok());
        let Some(first) = relative.and_then(|path| path.iter().next()) else { return };
        let root = self.0.clone();
        let directory = root.join(first);
        let create = move || {
            if privacy::create_dir(&root).and_then(|()| privacy::create_dir(&directory)).is_ok() {
                privacy::close(&directory);
            }
        };
        spawn::blocking("creating a directory", create).await;
    }
}
