//! The state of the simulated disk: its files, and its directories' current and durable names.
//!
//! A directory has two lists of names: the current one, and the durable one that a power cut
//! restores. It also keeps the unsynced changes that turn the durable list into the current one. A
//! file or directory lives as long as one of the two lists, or an open handle, leads to it.

use super::PowerCut;
use super::content::{Content, SurvivalPicker};
use purlin_base::env::clock::{Clock as _, SystemClock};
use purlin_base::env::rng::Seeded;
use purlin_base::ordered::Tree as _;
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::{OsStr, OsString};
use std::fs::OpenOptions;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// `errno` values that this disk answers with.
pub(super) mod errno {
    /// No such file or directory.
    pub(super) const NOT_FOUND: i32 = 2;
    /// Input/output error.
    pub(super) const IO: i32 = 5;
    /// The name exists already.
    pub(super) const ALREADY_EXISTS: i32 = 17;
    /// Not a directory.
    pub(super) const NOT_A_DIRECTORY: i32 = 20;
    /// Is a directory.
    pub(super) const IS_A_DIRECTORY: i32 = 21;
    /// No space left.
    pub(super) const NO_SPACE: i32 = 28;
    /// The directory is not empty.
    pub(super) const NOT_EMPTY: i32 = 39;
}

/// The number of a file or directory.
pub(super) type Ino = u64;

/// The top directory.
pub(super) const ROOT: Ino = 1;

/// What kind of request a fault is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RequestKind {
    /// Writing to a file, and changing its length.
    Write,
    /// Reading from a file.
    Read,
    /// Syncing a file.
    Sync,
    /// Syncing a directory.
    SyncDir,
    /// Making, moving or removing a name.
    Name,
}

/// Requests that are to fail.
#[derive(Debug, Clone)]
pub struct Fault {
    /// The kind of request that fails.
    pub on: RequestKind,
    /// Part of the path below the mount; empty for every path.
    pub path_part: String,
    /// How many matching requests succeed before the first one fails.
    pub skip: u64,
    /// How many requests fail.
    pub times: u64,
    /// The `errno` that they fail with, such as 5 (EIO) or 28 (ENOSPC).
    pub errno: i32,
}

/// Counts what a power cut lost.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Losses {
    /// Unsynced writes and changes of length that were lost, whole or in part.
    pub writes: u64,
    /// All writes and changes of length that were unsynced at the cut.
    pub unsynced_writes: u64,
    /// Unsynced names that were lost.
    pub names: u64,
    /// All changes of names that were unsynced at the cut.
    pub unsynced_names: u64,
}

/// A change of names that is not synced.
#[derive(Debug, Clone)]
enum Change {
    Add {
        name: OsString,
        ino: Ino,
    },
    Remove {
        name: OsString,
        ino: Ino,
    },
    Rename {
        from: OsString,
        to: OsString,
        ino: Ino,
    },
    /// The source directory's half of a move between directories. The directory `other` has the
    /// `MoveIn` with the same `id`.
    MoveOut {
        name: OsString,
        ino: Ino,
        other: Ino,
        id: u64,
    },
    /// The target directory's half of a move. The directory `other` has the `MoveOut`.
    MoveIn {
        name: OsString,
        ino: Ino,
        other: Ino,
        id: u64,
    },
}

#[derive(Debug, Default)]
struct Dir {
    current_names: BTreeMap<OsString, Ino>,
    /// The names as of the last sync, from which a power cut starts.
    durable: BTreeMap<OsString, Ino>,
    /// The changes since the last sync, oldest first.
    unsynced: Vec<Change>,
}

#[derive(Debug)]
enum Kind {
    File(Content),
    Dir(Dir),
}

#[derive(Debug)]
struct Inode {
    kind: Kind,
    mode: u16,
    changed_ms: i64,
    /// The directory that held it last, from which the path for matching faults is built.
    parent: Ino,
    name: OsString,
    /// The number of open handles.
    open: u64,
    /// The position up to which space is reserved.
    reserved: u64,
}

/// The attributes of a file or directory, as reported to the kernel.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Attributes {
    /// Its number.
    pub(super) ino: Ino,
    /// Whether it is a directory.
    pub(super) is_dir: bool,
    /// Bytes of a file.
    pub(super) length: u64,
    /// Permissions.
    pub(super) mode: u16,
    /// Last change, in ms since 1970 UTC.
    pub(super) changed_ms: i64,
}

/// The default unit of atomic writes.
pub(super) const SECTOR_BYTES: u64 = 512;

/// The state of a simulated disk. `store` is the real directory that holds the files' bytes.
#[derive(Debug)]
pub(super) struct Volume {
    store: PathBuf,
    inodes: BTreeMap<Ino, Inode>,
    /// The number for the next new inode.
    next_ino: Ino,
    /// The number of moves between directories so far, which gives each its id.
    moves: u64,
    is_powered_off: bool,
    /// Whether syncs report success but make nothing durable.
    pub(super) ignore_syncs: bool,
    /// How long each sync takes.
    pub(super) sync_delay: Duration,
    /// Syncs block until this is cleared.
    pub(super) syncs_hang: bool,
    /// Requests that are to fail.
    pub(super) faults: Vec<Fault>,
    /// The most bytes in all files together.
    pub(super) bytes_max: Option<u64>,
    /// Syncs that succeeded.
    pub(super) syncs: u64,
    /// The unit of atomic writes.
    pub(super) sector_bytes: u64,
}

fn failed<T>(errno: i32) -> io::Result<T> {
    Err(io::Error::from_raw_os_error(errno))
}

impl Volume {
    /// An empty disk with its bytes in files below `store`.
    ///
    /// # Errors
    /// When the store is not an empty directory.
    pub(super) fn new(store: &Path) -> io::Result<Self> {
        if std::fs::read_dir(store)?.next().is_some() {
            return failed(errno::NOT_EMPTY);
        }
        let mut volume = Self {
            store: store.to_owned(),
            inodes: BTreeMap::new(),
            next_ino: ROOT,
            moves: 0,
            is_powered_off: false,
            ignore_syncs: false,
            sync_delay: Duration::ZERO,
            syncs_hang: false,
            faults: Vec::new(),
            bytes_max: None,
            syncs: 0,
            sector_bytes: SECTOR_BYTES,
        };
        volume.add_inode(Kind::Dir(Dir::default()), 0o755);
        Ok(volume)
    }

    fn add_inode(&mut self, kind: Kind, mode: u16) -> Ino {
        let ino = self.next_ino;
        self.next_ino += 1;
        let changed_ms = now_ms();
        let name = OsString::new();
        self.inodes.insert(
            ino,
            Inode { kind, mode, changed_ms, parent: ROOT, name, open: 0, reserved: 0 },
        );
        ino
    }

    fn inode(&mut self, ino: Ino) -> io::Result<&mut Inode> {
        if self.is_powered_off {
            return failed(errno::IO);
        }
        self.inodes.get_mut(&ino).ok_or_else(|| io::Error::from_raw_os_error(errno::NOT_FOUND))
    }

    fn dir(&mut self, ino: Ino) -> io::Result<&mut Dir> {
        match &mut self.inode(ino)?.kind {
            Kind::Dir(dir) => Ok(dir),
            Kind::File(_) => failed(errno::NOT_A_DIRECTORY),
        }
    }

    fn content(&mut self, ino: Ino) -> io::Result<&mut Content> {
        match &mut self.inode(ino)?.kind {
            Kind::File(content) => Ok(content),
            Kind::Dir(_) => failed(errno::IS_A_DIRECTORY),
        }
    }

    /// The last path that the inode had below the mount point, even if it has been removed since.
    fn path(&self, mut ino: Ino) -> PathBuf {
        let mut names = Vec::new();
        while let Some(inode) = self.inodes.get(&ino).filter(|_| ino != ROOT) {
            names.push(inode.name.clone());
            ino = inode.parent;
        }
        names.iter().rev().collect()
    }

    /// Fails if an injected fault matches this request.
    fn check_injected_fault(&mut self, on: RequestKind, ino: Ino) -> io::Result<()> {
        if self.faults.is_empty() {
            return Ok(());
        }
        let path = self.path(ino).to_string_lossy().into_owned();
        for fault in &mut self.faults {
            if fault.on != on || fault.times == 0 || !path.contains(&fault.path_part) {
                continue;
            }
            if fault.skip > 0 {
                fault.skip -= 1;
                continue;
            }
            fault.times -= 1;
            return failed(fault.errno);
        }
        Ok(())
    }

    /// From now on every request fails.
    pub(super) fn power_off(&mut self) {
        self.is_powered_off = true;
        self.syncs_hang = false;
    }

    /// Returns the attributes of a file or directory.
    ///
    /// # Errors
    /// When the inode does not exist, or the power is off. The same holds for the methods below.
    pub(super) fn attributes(&mut self, ino: Ino) -> io::Result<Attributes> {
        let inode = self.inode(ino)?;
        let (is_dir, length) = match &inode.kind {
            Kind::File(content) => (false, content.len()),
            Kind::Dir(_) => (true, 4096),
        };
        Ok(Attributes { ino, is_dir, length, mode: inode.mode, changed_ms: inode.changed_ms })
    }

    /// Finds a name.
    ///
    /// # Errors
    /// `ENOENT`, and as above.
    pub(super) fn lookup(&mut self, parent: Ino, name: &OsStr) -> io::Result<Attributes> {
        let found = self.dir(parent)?.current_names.get(name).copied();
        self.attributes(found.ok_or_else(|| io::Error::from_raw_os_error(errno::NOT_FOUND))?)
    }

    /// The names in a directory, each with its number and whether it is a directory.
    ///
    /// # Errors
    /// As above.
    pub(super) fn list(&mut self, ino: Ino) -> io::Result<Vec<(OsString, Ino, bool)>> {
        let names = self.dir(ino)?.current_names.clone();
        let is_dir =
            |ino| self.inodes.get(&ino).is_some_and(|inode| matches!(inode.kind, Kind::Dir(_)));
        Ok(names.into_iter().map(|(name, ino)| (name, ino, is_dir(ino))).collect())
    }

    /// Makes a file or directory.
    ///
    /// # Errors
    /// `EEXIST`, I/O errors of the backing files, and as above.
    pub(super) fn make(
        &mut self,
        parent: Ino,
        name: &OsStr,
        mode: u16,
        is_dir: bool,
    ) -> io::Result<Attributes> {
        if self.dir(parent)?.current_names.contains_key(name) {
            return failed(errno::ALREADY_EXISTS);
        }
        self.check_injected_fault(RequestKind::Name, parent)?;
        let kind = if is_dir {
            Kind::Dir(Dir::default())
        } else {
            let path = self.store.join(self.next_ino.to_string());
            let mut options = OpenOptions::new();
            let file = options.read(true).write(true).create(true).truncate(true).open(path)?;
            Kind::File(Content::new(file))
        };
        let ino = self.add_inode(kind, mode);
        self.set_parent(ino, parent, name);
        let dir = self.dir(parent)?;
        dir.current_names.insert(name.to_owned(), ino);
        dir.unsynced.push(Change::Add { name: name.to_owned(), ino });
        self.attributes(ino)
    }

    fn set_parent(&mut self, ino: Ino, parent: Ino, name: &OsStr) {
        if let Some(inode) = self.inodes.get_mut(&ino) {
            inode.parent = parent;
            inode.name = name.to_owned();
        }
    }

    /// Removes a name: of a file, or of an empty directory.
    ///
    /// # Errors
    /// `ENOENT`, `ENOTEMPTY` and the like, and as above.
    pub(super) fn remove(&mut self, parent: Ino, name: &OsStr, is_dir: bool) -> io::Result<()> {
        let ino = self.lookup(parent, name)?.ino;
        match &self.inode(ino)?.kind {
            Kind::Dir(_) if !is_dir => return failed(errno::IS_A_DIRECTORY),
            Kind::File(_) if is_dir => return failed(errno::NOT_A_DIRECTORY),
            Kind::Dir(dir) if !dir.current_names.is_empty() => return failed(errno::NOT_EMPTY),
            _ => {}
        }
        self.check_injected_fault(RequestKind::Name, ino)?;
        let dir = self.dir(parent)?;
        dir.current_names.remove(name);
        dir.unsynced.push(Change::Remove { name: name.to_owned(), ino });
        Ok(())
    }

    /// Renames an entry, and replaces any entry with the new name.
    ///
    /// # Errors
    /// `ENOENT`, `ENOTEMPTY` and the like, and as above.
    pub(super) fn rename(&mut self, from: (Ino, &OsStr), to: (Ino, &OsStr)) -> io::Result<()> {
        let ino = self.lookup(from.0, from.1)?.ino;
        if let Some(target) = self.dir(to.0)?.current_names.get(to.1).copied() {
            if target == ino {
                return Ok(());
            }
            if matches!(&self.inode(target)?.kind, Kind::Dir(dir) if !dir.current_names.is_empty())
            {
                return failed(errno::NOT_EMPTY);
            }
        }
        self.check_injected_fault(RequestKind::Name, ino)?;
        let name_from = from.1.to_owned();
        let name_to = to.1.to_owned();
        if from.0 == to.0 {
            let dir = self.dir(from.0)?;
            dir.current_names.remove(from.1);
            dir.current_names.insert(to.1.to_owned(), ino);
            dir.unsynced.push(Change::Rename { from: name_from, to: name_to, ino });
        } else {
            self.moves += 1;
            let id = self.moves;
            let source = self.dir(from.0)?;
            source.current_names.remove(from.1);
            source.unsynced.push(Change::MoveOut { name: name_from, ino, other: to.0, id });
            let target = self.dir(to.0)?;
            target.current_names.insert(to.1.to_owned(), ino);
            target.unsynced.push(Change::MoveIn { name: name_to, ino, other: from.0, id });
        }
        self.set_parent(ino, to.0, to.1);
        Ok(())
    }

    /// Counts an open handle.
    ///
    /// # Errors
    /// As above.
    pub(super) fn open(&mut self, ino: Ino) -> io::Result<()> {
        self.inode(ino)?.open += 1;
        Ok(())
    }

    /// Releases an open handle.
    pub(super) fn close(&mut self, ino: Ino) {
        if let Some(inode) = self.inodes.get_mut(&ino) {
            inode.open = inode.open.saturating_sub(1);
        }
    }

    /// Reads from a file.
    ///
    /// # Errors
    /// Faults, and as above.
    pub(super) fn read(&mut self, ino: Ino, position: u64, count: usize) -> io::Result<Vec<u8>> {
        self.check_injected_fault(RequestKind::Read, ino)?;
        self.content(ino)?.read(position, count)
    }

    /// Writes to a file.
    ///
    /// # Errors
    /// Faults, `ENOSPC`, and as above.
    pub(super) fn write(&mut self, ino: Ino, position: u64, bytes: &[u8]) -> io::Result<()> {
        let end = position + bytes.len() as u64;
        let is_reserved = end <= self.inode(ino)?.reserved;
        match self.check_injected_fault(RequestKind::Write, ino) {
            Err(error) if is_reserved && error.kind() == io::ErrorKind::StorageFull => {}
            result => result?,
        }
        self.check_space(ino, end)?;
        self.content(ino)?.write(position, bytes)?;
        self.inode(ino)?.changed_ms = now_ms();
        Ok(())
    }

    /// Changes the length of a file.
    ///
    /// # Errors
    /// Faults, `ENOSPC`, and as above.
    pub(super) fn set_len(&mut self, ino: Ino, length: u64) -> io::Result<()> {
        self.check_injected_fault(RequestKind::Write, ino)?;
        self.check_space(ino, length)?;
        self.content(ino)?.set_len(length)?;
        self.inode(ino)?.reserved = 0;
        self.inode(ino)?.changed_ms = now_ms();
        Ok(())
    }

    /// Reserves space for a file up to `end`, and leaves its length.
    ///
    /// # Errors
    /// Faults, `ENOSPC`, and as above.
    pub(super) fn reserve(&mut self, ino: Ino, end: u64) -> io::Result<()> {
        self.check_injected_fault(RequestKind::Write, ino)?;
        self.check_space(ino, end)?;
        let inode = self.inode(ino)?;
        inode.reserved = inode.reserved.max(end);
        Ok(())
    }

    /// Changes permissions.
    ///
    /// # Errors
    /// As above.
    pub(super) fn set_mode(&mut self, ino: Ino, mode: u16) -> io::Result<()> {
        self.inode(ino)?.mode = mode;
        Ok(())
    }

    /// Fails with `ENOSPC` if growing the file to `end` would exceed `bytes_max`. It changes
    /// nothing.
    fn check_space(&mut self, ino: Ino, end: u64) -> io::Result<()> {
        let Some(bytes_max) = self.bytes_max else { return Ok(()) };
        let more = end.saturating_sub(self.content(ino)?.len().max(self.inode(ino)?.reserved));
        if more > 0 && self.bytes_used() + more > bytes_max {
            failed(errno::NO_SPACE)
        } else {
            Ok(())
        }
    }

    /// Bytes in all files together.
    pub(super) fn bytes_used(&self) -> u64 {
        let length = |inode: &Inode| match &inode.kind {
            Kind::File(content) => content.len().max(inode.reserved),
            Kind::Dir(_) => 0,
        };
        self.inodes.values().map(length).sum()
    }

    /// Makes a file's bytes durable.
    ///
    /// # Errors
    /// Faults, which lose the bytes, and as above.
    pub(super) fn sync(&mut self, ino: Ino) -> io::Result<()> {
        self.content(ino)?;
        if let Err(error) = self.check_injected_fault(RequestKind::Sync, ino) {
            self.content(ino)?.fail_sync();
            return Err(error);
        }
        if !self.ignore_syncs {
            self.content(ino)?.sync();
        }
        self.syncs += 1;
        Ok(())
    }

    /// Makes a directory's names durable.
    ///
    /// # Errors
    /// Faults, and as above.
    pub(super) fn sync_dir(&mut self, ino: Ino) -> io::Result<()> {
        self.dir(ino)?;
        self.check_injected_fault(RequestKind::SyncDir, ino)?;
        self.syncs += 1;
        if self.ignore_syncs {
            return Ok(());
        }
        let changes = std::mem::take(&mut self.dir(ino)?.unsynced);
        for change in changes {
            if let Change::MoveOut { other, id, .. } | Change::MoveIn { other, id, .. } = &change {
                self.sync_other_half_of_move(*other, *id);
            }
            self.dir(ino)?.apply(&change);
        }
        self.forget_unreachable()
    }

    /// When one directory of a move is synced, makes the half in the directory `other` durable too.
    /// `wanted` is the move's id.
    fn sync_other_half_of_move(&mut self, other: Ino, wanted: u64) {
        let Ok(dir) = self.dir(other) else { return };
        let is_other_half = |change: &Change| matches!(change, Change::MoveOut { id, .. } | Change::MoveIn { id, .. } if *id == wanted);
        if let Some(index) = dir.unsynced.iter().position(is_other_half) {
            let change = dir.unsynced.remove(index);
            dir.apply(&change);
        }
    }

    /// Powers the disk on. Unsynced changes are lost as `cut` says, the rest become durable, and
    /// all handles are closed.
    ///
    /// # Errors
    /// When I/O on the backing files fails.
    pub(super) fn boot(&mut self, cut: PowerCut) -> io::Result<Losses> {
        self.is_powered_off = false;
        let mut rng = match cut {
            PowerCut::Everything => None,
            PowerCut::Seeded(seed) => Some(Seeded::new(seed)),
        };
        let mut losses = Losses::default();
        let mut moves: BTreeMap<u64, bool> = BTreeMap::new();
        for inode in self.inodes.values_mut() {
            inode.open = 0;
            match &mut inode.kind {
                Kind::File(content) => {
                    losses.unsynced_writes += content.unsynced() as u64;
                    losses.writes += content.crash(rng.as_mut(), self.sector_bytes)?;
                }
                Kind::Dir(dir) => {
                    losses.unsynced_names += dir.unsynced.len() as u64;
                    losses.names += dir.crash(rng.as_mut(), &mut moves);
                }
            }
        }
        self.forget_unreachable()?;
        self.recompute_parents();
        Ok(losses)
    }

    /// Moves each backing file out of the store, to its path below `at`.
    ///
    /// # Errors
    /// When I/O on the backing files fails.
    pub(super) fn export_files(&self, at: &Path) -> io::Result<()> {
        let mut open = vec![(ROOT, at.to_owned())];
        while let Some((ino, path)) = open.pop() {
            match self.inodes.get(&ino).map(|inode| &inode.kind) {
                Some(Kind::Dir(dir)) => {
                    std::fs::create_dir_all(&path)?;
                    open.extend(
                        dir.current_names.iter().map(|(name, ino)| (*ino, path.join(name))),
                    );
                }
                Some(Kind::File(_)) => std::fs::rename(self.store.join(ino.to_string()), path)?,
                None => {}
            }
        }
        std::fs::remove_dir_all(&self.store)
    }

    /// Drops the inodes that no name and no open handle refers to.
    fn forget_unreachable(&mut self) -> io::Result<()> {
        let mut found = BTreeSet::of([ROOT]);
        let mut open: Vec<Ino> = vec![ROOT];
        for (ino, inode) in self.inodes.iter().filter(|(_, inode)| inode.open > 0) {
            open.push(*ino);
            found.insert(*ino);
            purlin_base::dev_assert!(inode.open > 0, "filtered above");
        }
        while let Some(ino) = open.pop() {
            let Some(Kind::Dir(dir)) = self.inodes.get(&ino).map(|inode| &inode.kind) else {
                continue;
            };
            // An inode that an unsynced change refers to may come back, so it stays too.
            let pending = dir.unsynced.iter().map(Change::ino);
            for child in
                dir.current_names.values().chain(dir.durable.values()).copied().chain(pending)
            {
                if found.insert(child) {
                    open.push(child);
                }
            }
        }
        let unreachable_inodes: Vec<Ino> =
            self.inodes.keys().filter(|ino| !found.contains(ino)).copied().collect();
        for ino in unreachable_inodes {
            if let Some(Inode { kind: Kind::File(_), .. }) = self.inodes.remove(&ino) {
                std::fs::remove_file(self.store.join(ino.to_string()))?;
            }
        }
        Ok(())
    }

    /// Recomputes each inode's name and parent after a power cut has undone changes.
    fn recompute_parents(&mut self) {
        let mut links = Vec::new();
        for (parent, inode) in &self.inodes {
            if let Kind::Dir(dir) = &inode.kind {
                links.extend(
                    dir.current_names.iter().map(|(name, ino)| (*ino, *parent, name.clone())),
                );
            }
        }
        for (ino, parent, name) in links {
            self.set_parent(ino, parent, &name);
        }
    }
}

impl Change {
    fn ino(&self) -> Ino {
        match self {
            Self::Add { ino, .. }
            | Self::Remove { ino, .. }
            | Self::Rename { ino, .. }
            | Self::MoveOut { ino, .. }
            | Self::MoveIn { ino, .. } => *ino,
        }
    }
}

impl Dir {
    /// Applies a change to the durable names.
    fn apply(&mut self, change: &Change) {
        let mut drop_name = |name: &OsString, ino: Ino| {
            if self.durable.get(name) == Some(&ino) {
                self.durable.remove(name);
            }
        };
        match change {
            Change::Remove { name, ino } | Change::MoveOut { name, ino, .. } => {
                drop_name(name, *ino)
            }
            Change::Rename { from, to, ino } => {
                drop_name(from, *ino);
                self.durable.insert(to.clone(), *ino);
            }
            Change::Add { name, ino } | Change::MoveIn { name, ino, .. } => {
                self.durable.insert(name.clone(), *ino);
            }
        }
    }

    /// Applies a power cut, and returns the number of lost changes. `moves` records whether each
    /// move survived, so that both of its halves agree.
    fn crash(&mut self, rng: Option<&mut Seeded>, moves: &mut BTreeMap<u64, bool>) -> u64 {
        let changes = std::mem::take(&mut self.unsynced);
        let mut survival = SurvivalPicker::new(rng, changes.len());
        let mut lost = 0;
        for change in &changes {
            let mut survives = survival.next();
            if let Change::MoveOut { id, .. } | Change::MoveIn { id, .. } = change {
                survives = *moves.entry(*id).or_insert(survives);
            }
            if survives {
                self.apply(change);
            } else {
                lost += 1;
            }
        }
        self.current_names = self.durable.clone();
        lost
    }
}

fn now_ms() -> i64 {
    SystemClock.now().0
}
