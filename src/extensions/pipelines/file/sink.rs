//! The file sink: appends each record's value as a line.
//!
//! Lines are synced first. Then the file's length and the offsets are stored together, in a hidden
//! file beside it. On opening, the file is truncated to the stored length.

use super::position::{FileId, Mark};
use super::{blocking, directory_of, failure};
use crate::connector::{
    Advance, Basis, Bookmark, Context, Partition, Reply, Sink, SinkConnector, StoredTopics,
    WriteError,
};
use crate::error::Error;
use crate::record::Record;
use crate::settings::Settings;
use futures::future::BoxFuture;
use purlin_base::env::sync::Mutex;
use purlin_base::types::{Offset, TopicId};
use rustix::fs::{Access, FlockOperation};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirEntryExt as _, FileExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

const STATE_VERSION: u32 = 1;

/// The committed state, which is stored in the hidden file `.NAME.purlin-offsets`.
#[derive(Debug, Clone, Serialize, Deserialize)]
struct State {
    version: u32,
    /// The name of the pipeline that owns the output.
    pipeline: String,
    /// The output file's inode, by which it is found again after a rotation.
    inode: u64,
    /// The end of the committed lines: a byte offset, with a checksum that identifies the file's
    /// content.
    #[serde(flatten)]
    end: Mark,
    /// The next offset, by `TOPIC_ID/PARTITION`.
    offsets: BTreeMap<String, i64>,
    /// What was known of each partition's log when its offset was stored, such as the leader epoch.
    /// The keys are those of `offsets`. A release before 0.1.3 drops this map when it commits.
    #[serde(default)]
    bases: BTreeMap<String, Basis>,
}

#[derive(Debug, Clone)]
struct FileSink {
    path: PathBuf,
}

/// Parses `[sink]` with `type = "file"`.
pub(crate) fn parse(settings: &mut Settings<'_>) -> Result<Box<dyn SinkConnector>, Error> {
    let path = settings.path("path")?;
    let path = path.ok_or_else(|| settings.missing("path", "path = \"out.jsonl\""))?;
    let text = path.to_string_lossy();
    if path.file_name().is_none()
        || text.ends_with('/')
        || text == "-"
        || text.starts_with("/dev/std")
    {
        let cause = "must name a regular file; for standard output, use `purlin consume`";
        return Err(settings.invalid("path", cause));
    }
    Ok(Box::new(FileSink { path }))
}

impl SinkConnector for FileSink {
    fn summary(&self) -> String {
        format!("file {}", self.path.display())
    }

    fn is_shared(&self) -> bool {
        false
    }

    fn check<'a>(&'a self, context: &'a Context) -> Reply<'a, Vec<String>> {
        let sink = self.clone();
        let pipeline = context.pipeline.clone();
        Box::pin(blocking(move || {
            sink.load(&pipeline)?;
            let exists = sink.exists()?;
            let mut directories = sink.path.ancestors().skip(1);
            let directory = directories.find(|path| path.exists()).unwrap_or(Path::new("."));
            for path in [directory].into_iter().chain(exists.then_some(sink.path.as_path())) {
                rustix::fs::access(path, Access::WRITE_OK)
                    .map_err(|error| failure("write to", path, &error.into()))?;
            }
            let action = if exists { "appended to" } else { "created" };
            Ok(vec![format!("{} will be {action}", sink.path.display())])
        }))
    }

    fn open<'a>(&'a self, context: &'a Context) -> Reply<'a, Box<dyn Sink>> {
        let sink = self.clone();
        let pipeline = context.pipeline.clone();
        Box::pin(blocking(move || {
            let directory = directory_of(&sink.path);
            sink.exists()?;
            fs::create_dir_all(directory).map_err(|error| failure("create", directory, &error))?;
            let lock = sink.lock()?;
            let (file, state) = sink.recover(&pipeline, sink.load(&pipeline)?)?;
            let output = Output { sink, file, state, _lock: lock };
            Ok(Box::new(Appender { output: Arc::new(Mutex::new(output)), lines: Vec::new() })
                as Box<dyn Sink>)
        }))
    }

    fn external_state(&self, _context: &Context) -> Option<String> {
        Some(format!("the offsets in {}", self.sidecar_path("offsets").display()))
    }

    fn delete<'a>(&'a self, context: &'a Context) -> Reply<'a, ()> {
        let sink = self.clone();
        let pipeline = context.pipeline.clone();
        Box::pin(blocking(move || {
            let Some(state) = sink.load(&pipeline)? else { return Ok(()) };
            let _lock = sink.lock()?;
            // Uncommitted lines are removed if possible. A file that another program has changed
            // since the last commit is left as it is.
            let _ = sink.truncate(&sink.path, &state);
            ["offsets", "lock"].into_iter().map(|kind| sink.sidecar_path(kind)).try_for_each(
                |path| fs::remove_file(&path).map_err(|error| failure("remove", &path, &error)),
            )
        }))
    }
}

impl FileSink {
    /// Returns the path of a hidden file beside the output. Patterns such as `*` do not match it.
    fn sidecar_path(&self, kind: &str) -> PathBuf {
        let name = self.path.file_name().unwrap_or_default().to_string_lossy();
        self.path.with_file_name(format!(".{name}.purlin-{kind}"))
    }

    fn exists(&self) -> Result<bool, Error> {
        match fs::metadata(&self.path) {
            Ok(metadata) if metadata.is_file() => Ok(true),
            Ok(_) => Err(Error::Fatal(format!("{} is not a regular file", self.path.display()))),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
            Err(error) => Err(failure("open", &self.path, &error)),
        }
    }

    /// Takes the output's lock. A second instance keeps retrying, and takes over when the first
    /// ends.
    fn lock(&self) -> Result<File, Error> {
        let path = self.sidecar_path("lock");
        let file = File::create(&path).map_err(|error| failure("create", &path, &error))?;
        match rustix::fs::flock(&file, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => Ok(file),
            Err(rustix::io::Errno::WOULDBLOCK) => {
                Err(Error::Outage(format!("another process is writing {}", self.path.display())))
            }
            Err(error) => Err(failure("lock", &path, &error.into())),
        }
    }

    /// Reads the hidden file, if it exists. Fails if it is corrupt, too new or of another pipeline.
    fn load(&self, pipeline: &str) -> Result<Option<State>, Error> {
        let path = self.sidecar_path("offsets");
        let json = match fs::read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            json => json.map_err(|error| failure("read", &path, &error))?,
        };
        let cause = match serde_json::from_slice::<State>(&json) {
            Ok(state) if state.version > STATE_VERSION => "is from a later release".to_owned(),
            Ok(state) if state.pipeline != pipeline => {
                format!("belongs to pipeline {}", state.pipeline)
            }
            Ok(state) => return Ok(Some(state)),
            Err(error) => format!("is corrupt ({error})"),
        };
        Err(Error::Fatal(format!(
            "{} {cause}; choose another path, or remove that file to read the topic from its start",
            path.display()
        )))
    }

    /// Replaces the hidden file atomically and durably.
    fn store(&self, state: &State) -> Result<(), Error> {
        let next = self.sidecar_path("next");
        let path = self.sidecar_path("offsets");
        let replace = || {
            let mut file = File::create(&next)?;
            file.write_all(&serde_json::to_vec(state)?)?;
            file.sync_data()?;
            fs::rename(&next, &path)?;
            File::open(directory_of(&path))?.sync_all()
        };
        replace().map_err(|error| failure("write", &path, &error))
    }

    /// Opens the file at its committed end. After a rotation, it continues in the new, empty file.
    fn recover(&self, pipeline: &str, stored: Option<State>) -> Result<(File, State), Error> {
        let fail = |error| failure("open", &self.path, &error);
        let mut options = File::options();
        let file = options.read(true).write(true).create(true).open(&self.path).map_err(fail)?;
        if let Some(state) = &stored
            && !self.truncate(&self.path, state).map_err(fail)?
        {
            if file.metadata().map_err(fail)?.len() > 0 {
                return Err(Error::Fatal(format!(
                    "{} was changed by another program; move it away to continue in a new file",
                    self.path.display()
                )));
            }
            let entries = fs::read_dir(directory_of(&self.path)).map_err(fail)?.flatten();
            // The output was rotated, so uncommitted lines are removed from the renamed file. That
            // is skipped if nothing was committed, because no checksum could then tell it from an
            // unrelated file with a reused inode.
            for rotated in
                entries.filter(|entry| entry.ino() == state.inode && state.end.offset > 0)
            {
                self.truncate(&rotated.path(), state).map_err(fail)?;
            }
        }
        let metadata = file.metadata().map_err(fail)?;
        let mut length = metadata.len();
        if stored.is_none() && length > 0 && !ends_with_newline(&file, length).map_err(fail)? {
            file.write_all_at(b"\n", length).map_err(fail)?;
            length += 1;
        }
        file.sync_data().map_err(fail)?;
        let (offsets, bases) = stored.map(|state| (state.offsets, state.bases)).unwrap_or_default();
        let state = State {
            version: STATE_VERSION,
            pipeline: pipeline.to_owned(),
            inode: FileId::of(&metadata).inode,
            end: Mark::at(&file, length).map_err(fail)?.unwrap_or_default(),
            offsets,
            bases,
        };
        self.store(&state)?;
        Ok((file, state))
    }

    /// Removes uncommitted lines. Returns false if `path` is not the file that `state` describes.
    fn truncate(&self, path: &Path, state: &State) -> io::Result<bool> {
        if !path.is_file() {
            return Ok(false);
        }
        let file = File::options().read(true).write(true).open(path)?;
        let metadata = file.metadata()?;
        let is_same = match state.end.offset {
            0 => FileId::of(&metadata).inode == state.inode,
            _ => state.end.is_present_in(&file)?,
        };
        if is_same && metadata.len() > state.end.offset {
            let bytes = metadata.len() - state.end.offset;
            purlin_base::warn!(
                "removing {bytes} uncommitted bytes from the end of {}",
                path.display()
            );
            file.set_len(state.end.offset)?;
            file.sync_data()?;
        }
        Ok(is_same)
    }
}

fn ends_with_newline(file: &File, length: u64) -> io::Result<bool> {
    Ok(super::position::read(file, length - 1, 1)? == b"\n")
}

/// The open and locked output file, with its committed state.
struct Output {
    sink: FileSink,
    file: File,
    state: State,
    _lock: File,
}

impl Output {
    /// Appends and syncs `lines`, and then stores `advances`, the new offsets of the partitions.
    fn append(&mut self, lines: &[u8], advances: &[Advance]) -> Result<(), Error> {
        let path = self.sink.path.clone();
        let fail = |error| failure("write", &path, &error);
        let actual = fs::metadata(&path).ok().map(|at| (FileId::of(&at).inode, at.len()));
        match actual {
            Some((inode, length))
                if inode == self.state.inode && length > self.state.end.offset =>
            {
                return Err(Error::Fatal(format!(
                    "another program appends to {}; move the file away to keep those lines",
                    path.display()
                )));
            }
            Some(actual) if actual == (self.state.inode, self.state.end.offset) => {}
            _ => {
                (self.file, self.state) =
                    self.sink.recover(&self.state.pipeline, Some(self.state.clone()))?
            }
        }
        if !lines.is_empty() {
            self.file.write_all_at(lines, self.state.end.offset).map_err(fail)?;
            self.file.sync_data().map_err(fail)?;
            let end =
                Mark::at(&self.file, self.state.end.offset + lines.len() as u64).map_err(fail)?;
            let truncated =
                || Error::Outage(format!("{} was truncated during a write", path.display()));
            self.state.end = end.ok_or_else(truncated)?;
        }
        for advance in advances {
            let key = key_of(&advance.partition);
            self.state.bases.remove(&key);
            self.state.bases.extend(advance.basis.map(|basis| (key.clone(), basis)));
            self.state.offsets.insert(key, advance.to.0);
        }
        self.sink.store(&self.state)
    }
}

fn key_of(partition: &Partition) -> String {
    format!("{}/{}", partition.topic_id, partition.index)
}

/// The open file sink. Its lock makes it the only writer, so a commit need not check that the
/// stored offset is still [`Advance::from`].
struct Appender {
    output: Arc<Mutex<Output>>,
    /// The lines that the next commit appends.
    lines: Vec<u8>,
}

impl Sink for Appender {
    fn topics(&mut self) -> Reply<'_, StoredTopics> {
        let topic = |key: &String| Some((TopicId::parse(key.split_once('/')?.0)?, None));
        let topics = self.output.lock().state.offsets.keys().filter_map(topic).collect();
        Box::pin(std::future::ready(Ok(topics)))
    }

    fn bookmark<'a>(&'a mut self, partition: &'a Partition) -> Reply<'a, Option<Bookmark>> {
        let state = &self.output.lock().state;
        let key = key_of(partition);
        let basis = state.bases.get(&key).copied();
        let stored = state.offsets.get(&key).map(|at| Bookmark { offset: Offset(*at), basis });
        Box::pin(std::future::ready(Ok(stored)))
    }

    fn write<'a>(
        &'a mut self,
        records: &'a [Record],
        _advances: &'a [Advance],
    ) -> BoxFuture<'a, Result<(), WriteError>> {
        let values = || records.iter().map(|record| record.value.as_deref().unwrap_or_default());
        self.lines.reserve(values().map(|value| value.len() + 1).sum());
        for value in values() {
            self.lines.extend_from_slice(value);
            self.lines.push(b'\n');
        }
        Box::pin(std::future::ready(Ok(())))
    }

    fn wants_commit(&self) -> bool {
        true
    }

    fn commit<'a>(&'a mut self, advances: &'a [Advance]) -> Reply<'a, ()> {
        let output = self.output.clone();
        let advances = advances.to_vec();
        let lines = std::mem::take(&mut self.lines);
        Box::pin(blocking(move || output.lock().append(&lines, &advances)))
    }
}
