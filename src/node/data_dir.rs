//! The data directory: its layout, the node's identity, and the lock that admits one process.
//!
//! ```text
//! DIR/lock              held by the process that serves the directory
//! DIR/meta.properties   cluster, node and directory ids, in Kafka's format
//! DIR/node.toml         the settings that `node init` or `node join` was given
//! DIR/initialising      there from `node init` until the metadata group exists
//! DIR/joining           there from `node join` until the node is registered: its directory id and
//!                       the seeds, so that a join that was interrupted goes on as the same node
//! DIR/address           the rpc address at which the node last registered
//! DIR/barred            there once the node, at another address, has seen that it may be a copy
//! DIR/cluster-defaults  the cluster's defaults that the node's settings last declared
//! DIR/pod               the pod of the Helm chart in which the node last served
//! DIR/reserve           zeros that make way for the metadata when the disk is full
//! DIR/logs/             one directory `topic-partition` each, and Kafka's checkpoint files
//! DIR/metadata/raft/    Raft log, votes, snapshots
//! DIR/metadata/state/   applied metadata, which can be rebuilt
//! DIR/*.next            the next generation's files, while `node recover` switches to them
//! DIR/metadata.previous the metadata from before the last `node recover`
//! ```
//!
//! The *metadata group* is the Raft group that replicates the cluster's metadata. *Seeds* are the
//! existing nodes that a new node asks to *admit* it, that is, to give it a node id. A *generation*
//! is the identity and metadata that `node recover` gives a cluster. A *barred* directory may be a
//! copy of another node's, and must not start.

pub(super) mod address;
pub(super) mod generation;
pub(super) mod reserve;

use super::Error;
use purlin_base::env::disk::{Disk, OpenMode, RealDisk};
use purlin_base::env::lock::{self, FileLock, LockOutcome};
use purlin_base::env::{privacy, rng};
use purlin_base::types::version::VersionGate;
use purlin_base::types::{ClusterId, DirectoryId, NodeId};
use purlin_settings::config::{
    HostPort, NODE_ID_DEFAULT, NodeConfig, SAVED_SETTINGS_FILE, StartMode,
};
use purlin_storage::checkpoint::MetaProperties;
use purlin_storage::{read_small, replace_small};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// How long a start waits for the lock of its data directory, in milliseconds.
const DIR_LOCK_MS_MAX: u64 = 2_000;

/// Kafka's name for the identity file.
const META_PROPERTIES: &str = "meta.properties";
const LOCK_FILE: &str = "lock";
/// A start waits for the lock because the system takes a moment to clean up a killed process.
const LOCK_WAIT: Duration = Duration::from_millis(DIR_LOCK_MS_MAX);
const INITIALISING_FILE: &str = "initialising";
const JOINING_FILE: &str = "joining";
/// The temporary file that remains if the process is killed while it writes `joining`.
const JOINING_TEMPORARY_FILE: &str = "joining.tmp";
const METADATA_DIR: &str = "metadata";
/// The entries that a new node's directory may have: its own lock, a half-written `joining`, and
/// what `mkfs` leaves.
const IGNORED_ENTRIES: [&str; 3] = [LOCK_FILE, JOINING_TEMPORARY_FILE, "lost+found"];

/// A data directory that this process holds.
#[derive(Debug)]
pub(super) struct DataDir {
    root: PathBuf,
    /// The node's ids. `None` only until a joining node is admitted.
    identity: Option<MetaProperties>,
    /// Whether the metadata group is still to be formed.
    initialising: bool,
    /// Set until the node has finished joining its cluster.
    joining: Option<Joining>,
    disk: Arc<dyn Disk>,
    /// Says which file formats may be written here.
    version: VersionGate,
    _lock: FileLock,
}

/// An unfinished join.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Joining {
    /// The id by which the cluster knows this directory. A repeated request gets the same node id.
    pub(super) directory_id: DirectoryId,
    /// The nodes to ask for admission.
    pub(super) seeds: Vec<HostPort>,
}

impl DataDir {
    /// Locks the directory that `config` names, and creates a new node's identity or reads the
    /// stored one.
    pub(super) fn take(config: &NodeConfig, disk: Arc<dyn Disk>) -> Result<Self, Error> {
        let root = config.data_dir.clone();
        let unusable = |error: io::Error| Error::DirNotUsable { dir: root.clone(), error };
        let starting = config.mode == StartMode::Start;
        if starting && !disk.exists(&root).map_err(unusable)? {
            return Err(Error::NotInitialised { dir: root });
        }
        disk.create_dir_all(&root).map_err(unusable)?;
        let has_node = disk.exists(&root.join(META_PROPERTIES)).map_err(unusable)?;
        if starting && !has_node {
            return Err(match disk.exists(&root.join(JOINING_FILE)).map_err(unusable)? {
                true => Error::JoinUnfinished { dir: root },
                false => Error::NotInitialised { dir: root },
            });
        }
        let lock = match lock::hold_within(&root.join(LOCK_FILE), LOCK_WAIT).map_err(unusable)? {
            LockOutcome::Held(lock) => lock,
            LockOutcome::HeldByOther(holder) => return Err(Error::Locked { dir: root, holder }),
        };
        if has_node && let Err(error) = reserve::release(&*disk, &root, 0) {
            purlin_base::debug!(%error, "no reserved space was released");
        }
        generation::finish(&*disk, &root).map_err(unusable)?;
        let (identity, joining) = match config.mode {
            StartMode::Init => (Some(Self::initialise(config, &disk)?), None),
            StartMode::Join => Self::begin_join(config, &disk)?,
            StartMode::Start => {
                (Some(Self::verify_identity(config, &disk)?), read_joining(&disk, &root)?)
            }
        };
        let initialising = disk.exists(&root.join(INITIALISING_FILE)).map_err(unusable)?;
        let stored = MetaProperties::read_versioned(&disk, &root);
        let stored = stored.map_err(|error| bad_identity(&root, &error))?;
        // A new directory starts at the oldest supported version.
        let version = stored.map(|(_, version)| VersionGate::new(version)).unwrap_or_default();
        let dir = Self {
            root: root.clone(),
            identity,
            initialising,
            joining,
            disk,
            version,
            _lock: lock,
        };
        let is_new = initialising || dir.joining.is_some();
        let exists = |path: PathBuf| dir.disk.exists(&path).map_err(unusable);
        if !is_new && !exists(dir.raft_dir())? && !exists(dir.state_dir())? {
            return Err(Error::NoMetadata { dir: root });
        }
        dir.create_and_sync_dirs().map_err(unusable)?;
        // The directory's entries are closed to other users, except `tls`: clients need the CA's
        // certificate in it, and the node's key has a file mode of its own.
        privacy::close_with_entries(&root, &["tls"]);
        Ok(dir)
    }

    /// Creates `logs`, and syncs it, the data directory and its parent. This runs at each start,
    /// because an earlier process may have been killed before it synced them.
    fn create_and_sync_dirs(&self) -> io::Result<()> {
        let logs = self.logs_dir();
        self.disk.create_dir_all(&logs)?;
        self.disk.sync_dir(&logs)?;
        self.disk.sync_dir(&self.root)?;
        // A relative path of one part lies in the working directory.
        let parent = self.root.parent().filter(|parent| !parent.as_os_str().is_empty());
        match self.disk.sync_dir(parent.unwrap_or(Path::new("."))) {
            // This user may not open the parent, so the error is ignored. The sync is left to
            // whoever created the data directory there.
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => Ok(()),
            other => other,
        }
    }

    fn initialise(config: &NodeConfig, disk: &Arc<dyn Disk>) -> Result<MetaProperties, Error> {
        let root = &config.data_dir;
        let unusable = |error: io::Error| Error::DirNotUsable { dir: root.clone(), error };
        // A node with seeds gets here if they have said that they have no cluster, so that it must
        // form one. If an earlier start began a join that no seed admitted, the `joining` file
        // becomes `initialising`. Otherwise the directory would be refused as not empty.
        if !config.seeds.is_empty()
            && read_joining(disk, root)?.is_some()
            && read_identity(disk, root)?.is_none()
        {
            disk.rename(&root.join(JOINING_FILE), &root.join(INITIALISING_FILE))
                .map_err(unusable)?;
        }
        if disk.exists(&root.join(INITIALISING_FILE)).map_err(unusable)? {
            // An earlier `node init` was interrupted. That node never served, so its metadata can
            // go.
            let metadata = root.join(METADATA_DIR);
            if disk.exists(&metadata).map_err(unusable)? {
                disk.remove_dir_all(&metadata).map_err(unusable)?;
            }
        } else {
            Self::require_empty(disk, root)?;
        }
        let identity = MetaProperties {
            node_id: config.node_id.unwrap_or(NODE_ID_DEFAULT),
            cluster_id: ClusterId(rng::id_bytes()),
            directory_id: DirectoryId(rng::id_bytes()),
        };
        // The `initialising` file comes first, so that an interrupted init can be repeated.
        write_and_sync(disk, &root.join(INITIALISING_FILE), b"").map_err(unusable)?;
        disk.sync_dir(root).map_err(unusable)?;
        write_and_sync(
            disk,
            &root.join(SAVED_SETTINGS_FILE),
            config.render_saved_settings().as_bytes(),
        )
        .map_err(unusable)?;
        disk.sync_dir(root).map_err(unusable)?;
        identity.write(disk, root).map_err(|error| bad_identity(root, &error))?;
        Ok(identity)
    }

    /// Refuses a directory that holds a node, or anything else that is not ours.
    fn require_empty(disk: &Arc<dyn Disk>, root: &Path) -> Result<(), Error> {
        if let Some(identity) = read_identity(disk, root)? {
            return Err(Error::AlreadyInitialised {
                dir: root.to_owned(),
                node_id: identity.node_id.to_string(),
                cluster_id: identity.cluster_id.to_string(),
            });
        }
        let entries =
            disk.list(root).map_err(|error| Error::DirNotUsable { dir: root.to_owned(), error })?;
        match entries.into_iter().find(|entry| !IGNORED_ENTRIES.contains(&entry.name.as_str())) {
            Some(entry) => Err(Error::NotEmpty { dir: root.to_owned(), found: entry.name }),
            None => Ok(()),
        }
    }

    /// Begins a join, or resumes an interrupted one with the ids that it already has.
    fn begin_join(
        config: &NodeConfig,
        disk: &Arc<dyn Disk>,
    ) -> Result<(Option<MetaProperties>, Option<Joining>), Error> {
        let root = &config.data_dir;
        let unusable = |error: io::Error| Error::DirNotUsable { dir: root.clone(), error };
        let joining = match read_joining(disk, root)? {
            Some(unfinished) => Joining { seeds: config.seeds.clone(), ..unfinished },
            None => {
                Self::require_empty(disk, root)?;
                let directory_id = DirectoryId(rng::id_bytes());
                Joining { directory_id, seeds: config.seeds.clone() }
            }
        };
        replace_small(&**disk, &root.join(JOINING_FILE), joining.to_text().as_bytes())
            .map_err(unusable)?;
        write_and_sync(
            disk,
            &root.join(SAVED_SETTINGS_FILE),
            config.render_saved_settings().as_bytes(),
        )
        .map_err(unusable)?;
        disk.sync_dir(root).map_err(unusable)?;
        Ok((Self::verify_identity_if_present(config, disk)?, Some(joining)))
    }

    fn verify_identity_if_present(
        config: &NodeConfig,
        disk: &Arc<dyn Disk>,
    ) -> Result<Option<MetaProperties>, Error> {
        match read_identity(disk, &config.data_dir)? {
            Some(_) => Self::verify_identity(config, disk).map(Some),
            None => Ok(None),
        }
    }

    fn verify_identity(config: &NodeConfig, disk: &Arc<dyn Disk>) -> Result<MetaProperties, Error> {
        let root = &config.data_dir;
        let Some(identity) = read_identity(disk, root)? else {
            return Err(Error::NotInitialised { dir: root.clone() });
        };
        match config.node_id {
            Some(wanted) if wanted != identity.node_id => Err(Error::WrongIdentity {
                dir: root.clone(),
                found: format!("node {} of cluster {}", identity.node_id, identity.cluster_id),
                wanted: format!("node {wanted}"),
            }),
            _ => Ok(identity),
        }
    }

    /// The ids of the node, its cluster and this directory.
    ///
    /// # Panics
    /// Before a joining node was admitted.
    pub(super) fn identity(&self) -> &MetaProperties {
        self.identity.as_ref().expect("invariant: a joining node is admitted before all else")
    }

    /// Whether the directory's node has its ids: false while it asks to be admitted.
    pub(super) fn has_identity(&self) -> bool {
        self.identity.is_some()
    }

    /// The unfinished join, if there is one.
    pub(super) fn joining(&self) -> Option<&Joining> {
        self.joining.as_ref()
    }

    /// Durably stores the ids that the cluster assigned. The directory keeps this node id from now
    /// on.
    pub(super) fn admitted(&mut self, node_id: NodeId, cluster_id: ClusterId) -> Result<(), Error> {
        let joining = self.joining.as_ref().expect("invariant: only a joining node is admitted");
        let identity = MetaProperties { node_id, cluster_id, directory_id: joining.directory_id };
        identity
            .write_versioned(&self.disk, &self.root, self.version.version())
            .map_err(|error| bad_identity(&self.root, &error))?;
        self.identity = Some(identity);
        Ok(())
    }

    /// Durably records that the join is complete. From now on, a start without a metadata directory
    /// fails, because the metadata must have been lost.
    pub(super) fn mark_joined(&mut self) -> Result<(), Error> {
        if self.joining.take().is_none() {
            return Ok(());
        }
        let remove = || -> io::Result<()> {
            self.disk.remove_file(&self.root.join(JOINING_FILE))?;
            self.disk.sync_dir(&self.root)
        };
        remove().map_err(|error| Error::DirNotUsable { dir: self.root.clone(), error })
    }

    /// Whether the metadata group is still to be formed.
    pub(super) fn is_initialising(&self) -> bool {
        self.initialising
    }

    /// Durably records that the metadata Raft group exists. From now on, a start without a metadata
    /// directory fails, because the metadata must have been lost.
    pub(super) fn mark_initialised(&self) -> Result<(), Error> {
        if !self.initialising {
            return Ok(());
        }
        let remove = || -> io::Result<()> {
            self.disk.remove_file(&self.root.join(INITIALISING_FILE))?;
            self.disk.sync_dir(&self.root)
        };
        remove().map_err(|error| Error::DirNotUsable { dir: self.root.clone(), error })
    }

    /// Says which file formats may be written here.
    pub(super) fn version_gate(&self) -> VersionGate {
        self.version.clone()
    }

    /// The directory itself.
    pub(super) fn root(&self) -> &Path {
        &self.root
    }

    /// Where the partitions are.
    pub(super) fn logs_dir(&self) -> PathBuf {
        logs_dir(&self.root)
    }

    /// Where the Raft log is.
    pub(super) fn raft_dir(&self) -> PathBuf {
        raft_dir(&self.root)
    }

    /// Where the applied metadata is.
    pub(super) fn state_dir(&self) -> PathBuf {
        state_dir(&self.root)
    }
}

pub(super) fn logs_dir(root: &Path) -> PathBuf {
    root.join("logs")
}

pub(super) fn raft_dir(root: &Path) -> PathBuf {
    root.join(METADATA_DIR).join("raft")
}

pub(super) fn state_dir(root: &Path) -> PathBuf {
    root.join(METADATA_DIR).join("state")
}

/// Whether a directory holds a node whose `node init` or `node join` has completed.
pub(super) fn holds_node(root: &Path) -> Result<bool, Error> {
    let exists = |name: &str| {
        RealDisk
            .exists(&root.join(name))
            .map_err(|error| Error::DirNotUsable { dir: root.to_owned(), error })
    };
    Ok(exists(META_PROPERTIES)? && !exists(INITIALISING_FILE)? && !exists(JOINING_FILE)?)
}

/// Whether a directory has an identity file. If that cannot be determined, the answer is true.
pub(super) fn has_identity(root: &Path) -> bool {
    RealDisk.exists(&root.join(META_PROPERTIES)).unwrap_or(true)
}

/// Whether a directory holds a node, or the beginnings of one.
pub(super) fn has_begun(root: &Path) -> bool {
    [META_PROPERTIES, INITIALISING_FILE, JOINING_FILE]
        .iter()
        .any(|name| RealDisk.exists(&root.join(name)).unwrap_or(true))
}

/// Renames a directory to `NAME.MARK.SUFFIX` beside it, and returns the new path. Long names are
/// cut, as file systems allow 255 bytes. The caller must sync the parent directory to make the
/// rename durable, so that one sync can serve many renames.
pub(super) fn rename_aside(
    disk: &Arc<dyn Disk>,
    dir: &Path,
    mark: &str,
    suffix: &str,
) -> io::Result<PathBuf> {
    const NAME_BYTES_MAX: usize = 200;
    let name = dir.file_name().map(|name| name.to_string_lossy()).unwrap_or_default();
    // Directory names are ASCII, so every byte is a boundary.
    let kept = name.get(..NAME_BYTES_MAX).unwrap_or(&name);
    let parent = dir.parent().unwrap_or(Path::new("."));
    let candidate_path = |round: u32| {
        let extra = if round == 0 { String::new() } else { format!("-{round}") };
        parent.join(format!("{kept}.{mark}{extra}.{suffix}"))
    };
    let mut new_path = candidate_path(0);
    for round in 1.. {
        if !disk.exists(&new_path)? {
            break;
        }
        new_path = candidate_path(round);
    }
    disk.rename(dir, &new_path)?;
    Ok(new_path)
}

fn read_identity(disk: &Arc<dyn Disk>, root: &Path) -> Result<Option<MetaProperties>, Error> {
    MetaProperties::read(disk, root).map_err(|error| bad_identity(root, &error))
}

/// Reads the `joining` file of an unfinished join.
fn read_joining(disk: &Arc<dyn Disk>, root: &Path) -> Result<Option<Joining>, Error> {
    let path = root.join(JOINING_FILE);
    let bytes = read_small(&**disk, &path)
        .map_err(|error| Error::BadIdentity { path: path.clone(), reason: error.to_string() })?;
    let Some(bytes) = bytes else { return Ok(None) };
    let joining = String::from_utf8(bytes).ok().and_then(|text| Joining::parse(&text));
    joining.map(Some).ok_or_else(|| Error::BadIdentity {
        path,
        reason: "it does not say which directory joins; remove the directory and join again"
            .to_owned(),
    })
}

impl Joining {
    fn to_text(&self) -> String {
        let seeds: Vec<String> = self.seeds.iter().map(ToString::to_string).collect();
        format!("version=1\ndirectory.id={}\nseeds={}\n", self.directory_id, seeds.join(","))
    }

    fn parse(text: &str) -> Option<Self> {
        let value = |key: &str| {
            text.lines()
                .filter_map(|line| line.split_once('='))
                .find(|(name, _)| *name == key)
                .map(|(_, text)| text)
        };
        if value("version")? != "1" {
            return None;
        }
        let seeds = value("seeds")?.split(',').filter(|seed| !seed.is_empty());
        Some(Self {
            directory_id: DirectoryId::parse(value("directory.id")?)?,
            seeds: seeds.map(HostPort::parse).collect::<Option<_>>()?,
        })
    }
}

fn bad_identity(root: &Path, error: &purlin_storage::Error) -> Error {
    Error::BadIdentity { path: root.join(META_PROPERTIES), reason: error.to_string() }
}

/// Writes a whole file in place, and syncs its data.
fn write_and_sync(disk: &Arc<dyn Disk>, path: &Path, bytes: &[u8]) -> io::Result<()> {
    let file = disk.open(path, OpenMode::CreateOrTruncate)?;
    file.write_all_at(bytes, 0)?;
    file.sync_data()
}

#[cfg(test)]
mod tests {
    use super::*;
    use purlin_base::types::version::MetadataVersion;

    fn take(mode: StartMode, root: &Path, node: Option<i32>) -> Result<DataDir, Error> {
        let mut config = NodeConfig::new(mode, root.to_owned());
        config.node_id = node.map(NodeId);
        DataDir::take(&config, Arc::new(RealDisk))
    }

    #[test]
    fn init_makes_an_identity_once_and_start_finds_it() {
        let temporary = tempfile::tempdir().expect("temporary directory");
        let root = temporary.path().join("data");
        let error = take(StartMode::Start, &root, None).expect_err("nothing is there");
        assert!(error.to_string().contains("purlin node init"), "{error}");
        assert_eq!(error.exit_code(), 2);

        let dir = take(StartMode::Init, &root, Some(7)).expect("made");
        assert!(dir.is_initialising());
        let identity = dir.identity().clone();
        assert_eq!(identity.node_id, NodeId(7));
        let error = take(StartMode::Start, &root, None).expect_err("it is held");
        assert!(error.to_string().contains("in use by process"), "{error}");
        std::fs::create_dir_all(dir.raft_dir()).expect("made");
        dir.mark_initialised().expect("noted");
        drop(dir);

        let error = take(StartMode::Init, &root, None).expect_err("there already");
        assert!(error.to_string().contains("purlin node start"), "{error}");
        assert_eq!(error.exit_code(), 2);
        let error = take(StartMode::Start, &root, Some(8)).expect_err("another node");
        assert!(error.to_string().contains("node 7"), "{error}");
        let dir = take(StartMode::Start, &root, None).expect("starts");
        assert!(!dir.is_initialising());
        assert_eq!(dir.version_gate().version(), MetadataVersion::PREVIOUS);
        assert_eq!(*dir.identity(), identity);
    }

    #[test]
    fn a_join_that_is_interrupted_goes_on_as_the_same_directory_and_node() {
        let temporary = tempfile::tempdir().expect("temporary directory");
        let root = temporary.path().join("data");
        let join = |seed: &str| {
            let mut config = NodeConfig::new(StartMode::Join, root.clone());
            config.seeds = vec![HostPort::parse(seed).expect("valid")];
            DataDir::take(&config, Arc::new(RealDisk))
        };
        let dir = join("a:1").expect("begun");
        assert!(!dir.has_identity());
        let begun = dir.joining().expect("joining").clone();
        drop(dir);
        let error = take(StartMode::Start, &root, None).expect_err("it has no id yet");
        assert!(error.to_string().contains("purlin node join"), "{error}");
        assert!(!holds_node(&root).expect("looked"));

        let mut dir = join("b:2").expect("taken up");
        let now = dir.joining().expect("joining");
        assert_eq!(now.directory_id, begun.directory_id, "the cluster knows it by this");
        assert_eq!(now.seeds, [HostPort::parse("b:2").expect("valid")], "the newer list counts");
        dir.admitted(NodeId(4), ClusterId([7; 16])).expect("written");
        drop(dir);
        let mut dir = take(StartMode::Start, &root, None).expect("a start goes on as well");
        assert_eq!(dir.identity().node_id, NodeId(4));
        assert_eq!(dir.version_gate().version(), MetadataVersion::PREVIOUS);
        assert_eq!(dir.identity().directory_id, begun.directory_id);
        assert_eq!(dir.joining().expect("still").seeds.len(), 1);
        std::fs::create_dir_all(dir.raft_dir()).expect("made");
        dir.mark_joined().expect("noted");
        drop(dir);
        assert!(holds_node(&root).expect("looked"));
        let error = join("a:1").expect_err("it is a node now");
        assert_eq!(error.exit_code(), 2);
        assert!(error.to_string().contains("purlin node start"), "{error}");
    }

    #[test]
    fn a_foreign_or_gutted_directory_is_refused() {
        let temporary = tempfile::tempdir().expect("temporary directory");
        let root = temporary.path();
        std::fs::write(root.join("thesis.tex"), "…").expect("written");
        let error = take(StartMode::Init, root, None).expect_err("not ours");
        assert!(error.to_string().contains("thesis.tex"), "{error}");
        std::fs::remove_file(root.join("thesis.tex")).expect("removed");
        let dir = take(StartMode::Init, root, None).expect("made");
        dir.mark_initialised().expect("noted");
        drop(dir);
        // The metadata was there once; without it this must not begin anew.
        let error = take(StartMode::Start, root, None).expect_err("gutted");
        assert!(matches!(error, Error::NoMetadata { .. }), "{error}");
    }

    #[test]
    fn a_directory_that_cannot_be_made_is_named_with_the_cause() {
        let temporary = tempfile::tempdir().expect("temporary directory");
        let file = temporary.path().join("file");
        std::fs::write(&file, "").expect("written");
        let error = take(StartMode::Init, &file.join("data"), None).expect_err("not a directory");
        assert!(error.to_string().contains("--data-dir"), "{error}");
        assert_eq!(error.exit_code(), 1);
    }
}
