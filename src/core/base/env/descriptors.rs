//! How many files and connections the process may have open, and who else has a file open.

use super::platform::{is_linux, output};
use crate::limits::{OPEN_SEGMENT_FILES_MAX, RPC_CONNECTIONS_MAX};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::fs::{self, File};
use std::os::fd::AsRawFd as _;
use std::path::Path;
use std::process::Command;

/// The most connections to the admin port.
const ADMIN_CONNECTIONS_MAX: usize = 64;

/// The most *working descriptors*, which are set aside for the metadata, segment rolls, checkpoints
/// and new partitions.
const WORKING_DESCRIPTORS_MAX: usize = 1_024;

/// How many of the working descriptors may stay open for direct writes, which bypass the page
/// cache.
const DIRECT_WRITERS_MAX: usize = 128;

/// The soft limit that is requested if the system reports no hard limit. macOS reports none, but
/// may refuse a soft limit above this.
const OPEN_MAX: u64 = 10_240;

/// Raises the process's limit of open files and connections to what the system allows it, and
/// returns the limit in force, or `None` if there is none.
///
/// Shells and service managers start processes with a soft limit of 1,024 for the sake of old
/// programs. A node that reaches it can neither take connections nor begin a segment.
pub fn raise_limit() -> Option<u64> {
    let limit = getrlimit(Resource::Nofile);
    let current = limit.maximum.or(limit.current.map(|current| current.max(OPEN_MAX)));
    match setrlimit(Resource::Nofile, Rlimit { current, ..limit }) {
        Ok(()) => current,
        Err(error) => {
            crate::warn!(%error, limit = ?limit.current, "the limit of open files stays as it is");
            limit.current
        }
    }
}

/// Whether a process has this file open for writing. The search sees only the processes that
/// `/proc` or `lsof` shows to this user.
pub fn has_writer(file: &File) -> bool {
    if !is_linux() {
        return open_modes(file)
            .is_some_and(|text| text.lines().any(|mode| mode == "aw" || mode == "au"));
    }
    let current_path = || fs::read_link(format!("/proc/self/fd/{}", file.as_raw_fd())).ok();
    let Some(path) = current_path() else { return false };
    let entries = |directory: &Path| fs::read_dir(directory).into_iter().flatten().flatten();
    let mut links =
        entries(Path::new("/proc")).flat_map(|process| entries(&process.path().join("fd")));
    // The links are not followed, which could hang on a network file system. A link's own mode
    // shows whether its descriptor is writable.
    let is_found = links.any(|link| {
        fs::read_link(link.path()).is_ok_and(|target| target == path)
            && link.metadata().is_ok_and(|metadata| !metadata.permissions().readonly())
    });
    // A rename during the search also changes the path in the writer's link, so the search could
    // miss the writer. A renamed file therefore counts as having one.
    is_found || current_path() != Some(path)
}

/// What `lsof` prints: for each descriptor of the file, a line with `a` and the access mode, which
/// is `w` for writing and `u` for reading and writing.
fn open_modes(file: &File) -> Option<String> {
    #[cfg(target_vendor = "apple")]
    let path = rustix::fs::getpath(file).ok()?.into_string().ok()?;
    #[cfg(not(target_vendor = "apple"))]
    let path = fs::canonicalize(format!("/dev/fd/{}", file.as_raw_fd())).ok()?;
    output(Command::new("lsof").args(["-w", "-F", "a", "--"]).arg(path))
}

/// How the descriptor limit is divided, so that no kind of connection can starve the storage.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Shares {
    /// The process's limit of open descriptors, which the shares divide.
    limit: usize,
    /// The descriptors for cached files of sealed segments, which are no longer written. Client
    /// connections never take these.
    pub sealed_segments: usize,
    /// Connections from other nodes. As many again are set aside for connections to them.
    pub rpc: usize,
    /// Connections to the admin port.
    pub admin: usize,
}

impl Shares {
    /// The shares of the limit that the process has now.
    pub fn current() -> Self {
        let limit = getrlimit(Resource::Nofile).current;
        Self::of(limit.and_then(|limit| limit.try_into().ok()).unwrap_or(usize::MAX))
    }

    fn of(limit: usize) -> Self {
        Self {
            limit,
            sealed_segments: (limit / 8).min(OPEN_SEGMENT_FILES_MAX),
            rpc: (limit / 16).clamp(16, RPC_CONNECTIONS_MAX),
            admin: (limit / 64).clamp(4, ADMIN_CONNECTIONS_MAX),
        }
    }

    /// The number of descriptors that log files and client connections share. Files use what the
    /// connections leave.
    pub(crate) fn files_and_clients(self) -> usize {
        self.sealed_segments + self.clients()
    }

    /// How many segments may keep a second descriptor for direct writes. These come out of the
    /// working descriptors.
    pub fn direct_writers(self) -> usize {
        (self.limit / 128).min(DIRECT_WRITERS_MAX)
    }

    /// The share of client connections, which is what the other shares leave. It does not depend on
    /// the number of partitions.
    pub fn clients(self) -> usize {
        let working = (self.limit / 6).min(WORKING_DESCRIPTORS_MAX);
        let others = self.sealed_segments + 2 * self.rpc + self.admin + working;
        self.limit.saturating_sub(others).max(self.limit / 32)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_get_what_the_other_uses_leave() {
        let shares = Shares::of(1_024);
        assert_eq!((shares.clients(), shares.files_and_clients()), (582, 710));
        assert!(Shares::of(20_000).clients() > crate::limits::CLIENT_CONNECTIONS_MAX_DEFAULT);
    }

    #[test]
    fn the_limit_is_raised_to_what_is_allowed() {
        let raised = raise_limit();
        assert_eq!(getrlimit(Resource::Nofile).current, raised);
    }

    #[test]
    fn a_rename_during_the_search_hides_no_writer() {
        let dir = tempfile::tempdir().expect("a directory");
        let name = |number: usize| dir.path().join(number.to_string());
        let writer = File::create(name(0)).expect("created");
        let reader = File::open(name(0)).expect("opened");
        std::thread::scope(|scope| {
            let searches = scope.spawn(|| (0..5).all(|_| has_writer(&reader)));
            for number in (0..).take_while(|_| !searches.is_finished()) {
                fs::rename(name(number), name(number + 1)).expect("renamed");
            }
            assert!(searches.join().expect("no panic"));
        });
        drop(writer);
        assert!(!has_writer(&reader));
    }
}
