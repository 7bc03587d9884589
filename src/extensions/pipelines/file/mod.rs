//! Files: a source that follows lines through rotation, and a sink that appends lines.

mod archive;
mod background_opener;
mod copy_detection;
mod csv_scan;
mod discovered;
mod follower;
mod multiline;
mod names;
mod position;
mod rewrites;
mod rows;
mod sink;
mod source;
mod tail;

pub(super) use sink::parse as sink;
pub(super) use source::parse as source;

use super::error::Error;
use purlin_base::env::spawn;
use std::io;
use std::path::Path;

/// The error for a failed file operation. A full or failing disk may recover, so its error is an
/// outage, which is retried. A wrong path, permission or content is fatal.
fn failure(action: &str, path: &Path, error: &io::Error) -> Error {
    use io::ErrorKind::{
        InvalidData, InvalidFilename, InvalidInput, IsADirectory, NotADirectory, PermissionDenied,
    };
    let text = format!("cannot {action} {}: {error}", path.display());
    match error.kind() {
        InvalidData | InvalidFilename | InvalidInput | IsADirectory | NotADirectory
        | PermissionDenied => Error::Fatal(text),
        _ => Error::Outage(text),
    }
}

/// Runs file operations off the async threads.
async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Error> + Send + 'static,
) -> Result<T, Error> {
    let panicked = || Err(Error::Fatal("a file operation panicked; see the log".to_owned()));
    spawn::blocking("connect-file", work).await.unwrap_or_else(panicked)
}

/// The directory that holds `path`.
fn directory_of(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}
