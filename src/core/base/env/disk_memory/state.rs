//! The state of the in-memory disk: its directory tree, injected faults and power.

use super::OpKind;
use super::content::Content;
use crate::env::disk::{DirEntry, DiskSpace, OpenMode};
use crate::env::rng::Seeded;
use crate::ordered::Tree as _;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;
use std::path::{Component, Path};

/// The id of the root directory.
const ROOT: u64 = 0;
/// The size that a disk without a set capacity reports.
const CAPACITY_DEFAULT: u64 = 1 << 40;

/// An injected failure. Of the operations of `kind` whose path contains `path_part`, the first
/// `skip` succeed, and the next fails with `error`.
#[derive(Debug, Clone)]
pub(super) struct Fault {
    pub(super) kind: OpKind,
    pub(super) path_part: String,
    pub(super) skip: u64,
    pub(super) error: io::ErrorKind,
}

/// What a name in a directory refers to: a file's inode, or a directory's id.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Entry {
    File(u64),
    Dir(u64),
}

/// A change to a directory's names, which a crash may lose until the directory is synced.
#[derive(Debug, Clone)]
enum NameChange {
    Set(String, Entry),
    Unset(String),
    /// A rename within the directory: both names change, or neither.
    Move(String, String, Entry),
}

/// A directory's names: those that reads see, those that survive a crash, and the unsynced changes.
#[derive(Debug, Clone, Default)]
struct Directory {
    current: BTreeMap<String, Entry>,
    durable: BTreeMap<String, Entry>,
    pending: Vec<NameChange>,
}

impl Directory {
    fn change(&mut self, change: NameChange) {
        apply(&mut self.current, &change);
        self.pending.push(change);
    }

    fn sync(&mut self) {
        for change in self.pending.drain(..) {
            apply(&mut self.durable, &change);
        }
    }

    /// Keeps a random selection of the unsynced changes, and loses the rest.
    fn crash(&mut self, rng: &mut Seeded) {
        let pending = std::mem::take(&mut self.pending);
        let kept = match rng.below(4) {
            0 => 0,
            1 => pending.len(),
            2 => rng.below(pending.len() as u64 + 1) as usize,
            _ => {
                for change in &pending {
                    if rng.chance(50) {
                        apply(&mut self.durable, change);
                    }
                }
                0
            }
        };
        for change in &pending[..kept] {
            apply(&mut self.durable, change);
        }
        self.current.clone_from(&self.durable);
    }
}

fn apply(names: &mut BTreeMap<String, Entry>, change: &NameChange) {
    match change {
        NameChange::Set(name, entry) => {
            names.insert(name.clone(), *entry);
        }
        NameChange::Unset(name) => {
            names.remove(name);
        }
        NameChange::Move(from, to, entry) => {
            names.remove(from);
            names.insert(to.clone(), *entry);
        }
    }
}

#[derive(Debug, Clone)]
pub(super) struct State {
    files: BTreeMap<u64, Content>,
    dirs: BTreeMap<u64, Directory>,
    /// The next unused inode or directory id.
    next_id: u64,
    /// The number of crashes. A file that was opened before the last one cannot be used.
    pub(super) boot: u64,
    /// The number of operations so far that change the disk, syncs included.
    pub(super) changes: u64,
    /// The value of `changes` at which the power is cut.
    pub(super) cut_at: Option<u64>,
    power_off: bool,
    pub(super) faults: Vec<Fault>,
    /// Inodes and positions of bytes that fail every read, until they are overwritten.
    pub(super) unreadable: BTreeSet<(u64, u64)>,
    /// Opens that succeed before descriptors run out.
    pub(super) opens_left: Option<u64>,
    /// The disk's size in bytes. Without one, writes never run out of space.
    pub(super) capacity: Option<u64>,
    /// The ranges that `preallocate` was called with.
    pub(super) preallocate: Vec<Range<u64>>,
    /// By inode: the position up to which `reserve` has taken space.
    reserved: BTreeMap<u64, u64>,
    /// The ranges that `write_direct_at` wrote.
    pub(super) direct_writes: Vec<Range<u64>>,
    /// The ranges that `release_pages` was called with.
    pub(super) released_ranges: Vec<Range<u64>>,
}

impl Default for State {
    fn default() -> Self {
        Self {
            files: BTreeMap::new(),
            dirs: BTreeMap::of([(ROOT, Directory::default())]),
            next_id: ROOT + 1,
            boot: 0,
            changes: 0,
            cut_at: None,
            power_off: false,
            faults: Vec::new(),
            unreadable: BTreeSet::new(),
            opens_left: None,
            capacity: None,
            preallocate: Vec::new(),
            reserved: BTreeMap::new(),
            direct_writes: Vec::new(),
            released_ranges: Vec::new(),
        }
    }
}

fn power_cut_error() -> io::Error {
    io::Error::other("the power is cut")
}

fn not_found(path: &Path) -> io::Error {
    io::Error::new(io::ErrorKind::NotFound, format!("{} is not there", path.display()))
}

fn parts(path: &Path) -> impl Iterator<Item = &str> {
    path.components().filter_map(|component| match component {
        Component::Normal(name) => name.to_str(),
        _ => None,
    })
}

/// What happens to a change, given the injected faults and the power.
enum FaultOutcome {
    Proceed,
    /// The change happens but stays unsynced, and the call reports a power cut.
    PowerCut,
    Fail(io::Error),
}

impl State {
    fn check_power(&self) -> io::Result<()> {
        if self.power_off { Err(power_cut_error()) } else { Ok(()) }
    }

    /// Counts one call against `opens_left`, and fails with `EMFILE` if none is left.
    pub(super) fn take_descriptor(&mut self) -> io::Result<&mut Self> {
        if let Some(left) = &mut self.opens_left {
            *left = left.checked_sub(1).ok_or(rustix::io::Errno::MFILE)?;
        }
        Ok(self)
    }

    /// Counts an operation against the injected faults. If it triggers one, this removes that fault
    /// and returns its error.
    fn take_fault(&mut self, kind: OpKind, path: &Path) -> Option<io::Error> {
        if self.faults.is_empty() {
            return None;
        }
        let text = path.to_string_lossy();
        let is_change = !matches!(kind, OpKind::Open | OpKind::Read);
        let mut triggered = None;
        for (index, fault) in self.faults.iter_mut().enumerate() {
            let fits = fault.kind == kind || (fault.kind == OpKind::AnyChange && is_change);
            if !fits || !text.contains(&fault.path_part) {
                continue;
            }
            if fault.skip == 0 {
                triggered = Some(index);
                break;
            }
            fault.skip -= 1;
        }
        let fault = self.faults.remove(triggered?);
        Some(io::Error::new(fault.error, format!("injected fault at {}", path.display())))
    }

    /// Counts one change of the disk, and decides whether it succeeds, fails or meets the power
    /// cut.
    fn begin_change(&mut self, kind: OpKind, path: &Path) -> io::Result<FaultOutcome> {
        self.check_power()?;
        let number = self.changes;
        self.changes += 1;
        if self.cut_at.is_some_and(|cut| number >= cut) {
            self.power_off = true;
            return Ok(FaultOutcome::PowerCut);
        }
        Ok(match self.take_fault(kind, path) {
            Some(error) => FaultOutcome::Fail(error),
            None => FaultOutcome::Proceed,
        })
    }

    /// Checks for a fault before a change of a name or a length. After an error, the change must
    /// not be made. `false` means that it is made, but the power is cut meanwhile.
    fn begin_metadata_change(&mut self, kind: OpKind, path: &Path) -> io::Result<bool> {
        match self.begin_change(kind, path)? {
            FaultOutcome::Proceed => Ok(true),
            FaultOutcome::PowerCut => Ok(false),
            FaultOutcome::Fail(error) => Err(error),
        }
    }

    /// The content of the file with this inode.
    pub(super) fn inode(&mut self, inode: u64) -> &mut Content {
        self.files.entry(inode).or_default()
    }

    fn dir_at(&self, path: &Path) -> io::Result<u64> {
        let mut at = ROOT;
        for name in parts(path) {
            match self.dirs.get(&at).and_then(|dir| dir.current.get(name)) {
                Some(Entry::Dir(id)) => at = *id,
                _ => return Err(not_found(path)),
            }
        }
        Ok(at)
    }

    fn parent_and_name<'p>(&self, path: &'p Path) -> io::Result<(u64, &'p str)> {
        let name = parts(path).last().ok_or_else(|| not_found(path))?;
        Ok((self.dir_at(path.parent().unwrap_or(Path::new("")))?, name))
    }

    fn entry_at(&self, path: &Path) -> io::Result<Option<Entry>> {
        let (parent, name) = self.parent_and_name(path)?;
        Ok(self.dirs.get(&parent).and_then(|dir| dir.current.get(name)).copied())
    }

    pub(super) fn file_at(&self, path: &Path) -> io::Result<u64> {
        match self.entry_at(path)? {
            Some(Entry::File(inode)) => Ok(inode),
            _ => Err(not_found(path)),
        }
    }

    fn change_names(&mut self, dir: u64, change: NameChange) {
        self.dirs.entry(dir).or_default().change(change);
    }

    fn new_id(&mut self) -> u64 {
        self.next_id += 1;
        self.next_id - 1
    }

    pub(super) fn open(&mut self, path: &Path, mode: OpenMode) -> io::Result<u64> {
        self.check_power()?;
        if let Some(error) = self.take_fault(OpKind::Open, path) {
            return Err(error);
        }
        let (parent, name) = self.parent_and_name(path)?;
        let existing = self.dirs.get(&parent).and_then(|dir| dir.current.get(name)).copied();
        match (existing, mode) {
            (Some(Entry::Dir(_)), _) => Err(io::ErrorKind::IsADirectory.into()),
            (Some(Entry::File(_)), OpenMode::CreateNew) => Err(io::ErrorKind::AlreadyExists.into()),
            (Some(Entry::File(inode)), OpenMode::CreateOrTruncate) => {
                self.set_len(inode, path, 0)?;
                Ok(inode)
            }
            (Some(Entry::File(inode)), _) => Ok(inode),
            (None, OpenMode::Read | OpenMode::Write) => Err(not_found(path)),
            (None, _) => {
                let name = name.to_owned();
                let has_power = self.begin_metadata_change(OpKind::CreateFile, path)?;
                let inode = self.new_id();
                self.files.insert(inode, Content::default());
                self.change_names(parent, NameChange::Set(name, Entry::File(inode)));
                if has_power { Ok(inode) } else { Err(power_cut_error()) }
            }
        }
    }

    pub(super) fn create_dir_all(&mut self, path: &Path) -> io::Result<()> {
        self.check_power()?;
        let mut at = ROOT;
        for name in parts(path) {
            match self.dirs.get(&at).and_then(|dir| dir.current.get(name)).copied() {
                Some(Entry::Dir(id)) => at = id,
                Some(Entry::File(_)) => return Err(io::ErrorKind::NotADirectory.into()),
                None => {
                    let has_power = self.begin_metadata_change(OpKind::CreateDir, path)?;
                    let id = self.new_id();
                    self.dirs.insert(id, Directory::default());
                    self.change_names(at, NameChange::Set(name.to_owned(), Entry::Dir(id)));
                    if !has_power {
                        return Err(power_cut_error());
                    }
                    at = id;
                }
            }
        }
        Ok(())
    }

    pub(super) fn list(&mut self, path: &Path) -> io::Result<Vec<DirEntry>> {
        self.check_power()?;
        let id = self.dir_at(path)?;
        let dir = self.dirs.get(&id).ok_or_else(|| not_found(path))?;
        Ok(dir
            .current
            .iter()
            .map(|(name, entry)| DirEntry {
                name: name.clone(),
                is_dir: matches!(entry, Entry::Dir(_)),
            })
            .collect())
    }

    pub(super) fn exists(&mut self, path: &Path) -> io::Result<bool> {
        self.check_power()?;
        match self.entry_at(path) {
            Ok(entry) => Ok(entry.is_some()),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                Ok(parts(path).next().is_none())
            }
            Err(error) => Err(error),
        }
    }

    pub(super) fn rename(&mut self, from: &Path, to: &Path) -> io::Result<()> {
        self.check_power()?;
        let (from_dir, from_name) = self.parent_and_name(from)?;
        let (to_dir, to_name) = self.parent_and_name(to)?;
        let from_name = from_name.to_owned();
        let to_name = to_name.to_owned();
        let entry = self.entry_at(from)?.ok_or_else(|| not_found(from))?;
        if let (Entry::Dir(_), Some(Entry::File(_))) | (Entry::File(_), Some(Entry::Dir(_))) =
            (entry, self.entry_at(to)?)
        {
            return Err(io::ErrorKind::NotADirectory.into());
        }
        if let Some(Entry::Dir(target)) = self.entry_at(to)?
            && self.dirs.get(&target).is_some_and(|dir| !dir.current.is_empty())
        {
            return Err(io::ErrorKind::DirectoryNotEmpty.into());
        }
        let has_power = self.begin_metadata_change(OpKind::Rename, from)?;
        if from_dir == to_dir {
            self.change_names(from_dir, NameChange::Move(from_name, to_name, entry));
        } else {
            self.change_names(from_dir, NameChange::Unset(from_name));
            self.change_names(to_dir, NameChange::Set(to_name, entry));
        }
        if has_power { Ok(()) } else { Err(power_cut_error()) }
    }

    pub(super) fn remove_file(&mut self, path: &Path) -> io::Result<()> {
        self.check_power()?;
        self.file_at(path)?;
        let (parent, name) = self.parent_and_name(path)?;
        let name = name.to_owned();
        let has_power = self.begin_metadata_change(OpKind::Remove, path)?;
        self.change_names(parent, NameChange::Unset(name));
        if has_power { Ok(()) } else { Err(power_cut_error()) }
    }

    /// Removes the entries one by one, as a real file system does, each in its own step.
    pub(super) fn remove_dir_all(&mut self, path: &Path) -> io::Result<()> {
        self.check_power()?;
        for entry in self.list(path)? {
            let inner = path.join(&entry.name);
            if entry.is_dir {
                self.remove_dir_all(&inner)?;
            } else {
                self.remove_file(&inner)?;
            }
        }
        let (parent, name) = self.parent_and_name(path)?;
        let name = name.to_owned();
        let has_power = self.begin_metadata_change(OpKind::Remove, path)?;
        self.change_names(parent, NameChange::Unset(name));
        if has_power { Ok(()) } else { Err(power_cut_error()) }
    }

    pub(super) fn sync_dir(&mut self, path: &Path) -> io::Result<()> {
        self.check_power()?;
        let id = self.dir_at(path)?;
        match self.begin_change(OpKind::SyncDir, path)? {
            FaultOutcome::Proceed => {
                self.dirs.entry(id).or_default().sync();
                Ok(())
            }
            FaultOutcome::PowerCut => Err(power_cut_error()),
            FaultOutcome::Fail(error) => {
                self.dirs.entry(id).or_default().pending.clear();
                Err(error)
            }
        }
    }

    /// The inodes of the files that have a name in some directory.
    pub(super) fn linked_inodes(&self) -> BTreeSet<u64> {
        let mut linked_inodes = BTreeSet::new();
        for dir in self.dirs.values() {
            linked_inodes.extend(dir.current.values().filter_map(|entry| match entry {
                Entry::File(inode) => Some(*inode),
                Entry::Dir(_) => None,
            }));
        }
        linked_inodes
    }

    fn used_bytes(&self) -> u64 {
        self.linked_inodes().iter().map(|inode| self.allocated_bytes(*inode)).sum()
    }

    fn allocated_bytes(&self, inode: u64) -> u64 {
        let length = self.files.get(&inode).map_or(0, |file| file.bytes().len() as u64);
        length.max(self.reserved.get(&inode).copied().unwrap_or(0))
    }

    /// Takes space for the file up to the position `end`, without changing its length.
    pub(super) fn reserve(&mut self, inode: u64, end: u64) -> io::Result<()> {
        let extra_bytes = end.saturating_sub(self.allocated_bytes(inode));
        if extra_bytes > self.space()?.available_bytes {
            return Err(io::ErrorKind::StorageFull.into());
        }
        self.reserved.insert(inode, end);
        Ok(())
    }

    pub(super) fn space(&self) -> io::Result<DiskSpace> {
        self.check_power()?;
        let total_bytes = self.capacity.unwrap_or(CAPACITY_DEFAULT);
        let available_bytes = total_bytes.saturating_sub(self.used_bytes());
        Ok(DiskSpace { total_bytes, available_bytes })
    }

    pub(super) fn read_at(
        &mut self,
        inode: u64,
        path: &Path,
        buffer: &mut [u8],
        position: u64,
    ) -> io::Result<usize> {
        self.check_power()?;
        if let Some(error) = self.take_fault(OpKind::Read, path) {
            return Err(error);
        }
        let read_range = (inode, position)..(inode, position.saturating_add(buffer.len() as u64));
        if self.unreadable.range(read_range).next().is_some() {
            return Err(rustix::io::Errno::IO.into());
        }
        let bytes = self.inode(inode).bytes();
        let from = usize::try_from(position).unwrap_or(usize::MAX).min(bytes.len());
        let count = buffer.len().min(bytes.len() - from);
        buffer[..count].copy_from_slice(&bytes[from..from + count]);
        Ok(count)
    }

    pub(super) fn write_at(
        &mut self,
        inode: u64,
        path: &Path,
        bytes: &[u8],
        position: u64,
    ) -> io::Result<()> {
        let outcome = self.begin_change(OpKind::Write, path)?;
        let at = usize::try_from(position).map_err(io::Error::other)?;
        match outcome {
            FaultOutcome::PowerCut => {
                self.inode(inode).write(at, bytes);
                return Err(power_cut_error());
            }
            FaultOutcome::Fail(error) => {
                self.inode(inode).write(at, &bytes[..bytes.len() / 2]);
                return Err(error);
            }
            FaultOutcome::Proceed => {}
        }
        if let Some(capacity) = self.capacity {
            let growth_bytes =
                (position + bytes.len() as u64).saturating_sub(self.allocated_bytes(inode));
            let free_bytes = capacity.saturating_sub(self.used_bytes());
            if growth_bytes > free_bytes {
                // Nothing fits if the write begins beyond the remaining capacity.
                let fits = bytes.len().saturating_sub(
                    usize::try_from(growth_bytes - free_bytes).unwrap_or(usize::MAX),
                );
                if fits > 0 {
                    self.inode(inode).write(at, &bytes[..fits]);
                }
                return Err(io::ErrorKind::StorageFull.into());
            }
        }
        self.inode(inode).write(at, bytes);
        let written = position..position + bytes.len() as u64;
        self.unreadable.retain(|(file, byte)| *file != inode || !written.contains(byte));
        Ok(())
    }

    pub(super) fn len(&mut self, inode: u64) -> io::Result<u64> {
        self.check_power()?;
        Ok(self.inode(inode).bytes().len() as u64)
    }

    pub(super) fn set_len(&mut self, inode: u64, path: &Path, length: u64) -> io::Result<()> {
        let has_power = self.begin_metadata_change(OpKind::SetLen, path)?;
        self.inode(inode).set_len(usize::try_from(length).map_err(io::Error::other)?);
        self.reserved.remove(&inode);
        self.unreadable.retain(|(file, byte)| *file != inode || *byte < length);
        if has_power { Ok(()) } else { Err(power_cut_error()) }
    }

    pub(super) fn sync_data(&mut self, inode: u64, path: &Path) -> io::Result<()> {
        self.write_back(inode, path)?;
        self.inode(inode).sync();
        Ok(())
    }

    /// Fails as a sync would, but makes nothing durable if it succeeds.
    pub(super) fn write_back(&mut self, inode: u64, path: &Path) -> io::Result<()> {
        match self.begin_change(OpKind::SyncData, path)? {
            FaultOutcome::Proceed => Ok(()),
            FaultOutcome::PowerCut => Err(power_cut_error()),
            FaultOutcome::Fail(error) => {
                self.inode(inode).simulate_failed_sync();
                Err(error)
            }
        }
    }

    /// Simulates a crash and a reboot. `seed` decides which unsynced changes survive.
    pub(super) fn crash(&mut self, seed: u64) {
        let mut rng = Seeded::new(seed);
        for dir in self.dirs.values_mut() {
            dir.crash(&mut rng);
        }
        for file in self.files.values_mut() {
            file.crash(&mut rng);
        }
        self.forget_unreachable();
        self.reserved.clear();
        self.boot += 1;
        self.cut_at = None;
        self.power_off = false;
        self.faults.clear();
    }

    /// Drops the files and directories that no path leads to.
    fn forget_unreachable(&mut self) {
        let mut files = BTreeSet::new();
        let mut dirs = BTreeSet::of([ROOT]);
        let mut open = vec![ROOT];
        while let Some(id) = open.pop() {
            for entry in self.dirs.get(&id).into_iter().flat_map(|dir| dir.current.values()) {
                match entry {
                    Entry::File(inode) => {
                        files.insert(*inode);
                    }
                    Entry::Dir(inner) => {
                        if dirs.insert(*inner) {
                            open.push(*inner);
                        }
                    }
                }
            }
        }
        self.files.retain(|id, _| files.contains(id));
        self.dirs.retain(|id, _| dirs.contains(id));
    }
}
