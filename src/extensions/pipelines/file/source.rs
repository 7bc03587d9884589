//! The file source: one record for each line, group of lines or CSV row.

use super::background_opener::{self, OpenFiles};
use super::csv_scan::CsvScan;
use super::discovered::open_regular;
use super::follower::{Follower, Options};
use super::multiline::Multiline;
use super::names::{self, Glob};
use super::tail::Framing;
use super::{blocking, failure};
use crate::connector::{Batch, Context, Reply, Source, SourceConnector};
use crate::error::Error;
use crate::positions::Positions;
use crate::settings::Settings;
use futures::future::BoxFuture;
use purlin_base::env::sync::Mutex;
use purlin_records::typed::csv;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// How long a rotated or deleted file may stay unchanged before it counts as complete.
const ROTATE_WAIT_MS_DEFAULT: u64 = 10_000;

/// The parsed settings of a file source.
struct FileSource {
    globs: Arc<[Glob]>,
    /// How long a rotated or deleted file may stay unchanged before it counts as complete.
    rotate_wait: Duration,
    /// How lines are grouped into one record, if they are.
    multiline: Option<Multiline>,
    csv: Option<csv::Options>,
    /// The files that a background task keeps open for the reader.
    open_files: Arc<Mutex<OpenFiles>>,
}

/// Parses `[source]` with `type = "file"`.
pub(crate) fn parse(settings: &mut Settings<'_>) -> Result<Box<dyn SourceConnector>, Error> {
    let paths = settings.strings("paths")?;
    let rotate_wait = settings.duration("rotate_wait")?;
    let multiline = Multiline::parse(settings)?;
    let csv = super::rows::parse(settings)?;
    if csv.is_some() && multiline.is_some() {
        return Err(settings.invalid("format", "cannot be \"csv\" beside a multiline pattern"));
    }
    let mut globs = Vec::new();
    for path in paths.ok_or_else(|| settings.missing("paths", "paths = [\"logs/*.log\"]"))? {
        settings.check_path("paths", &path)?;
        if path == "-" || path == "/dev/stdin" {
            let cause =
                "cannot be standard input, which cannot be read again; use `purlin produce`";
            return Err(settings.invalid("paths", cause));
        }
        if names::is_compressed(Path::new(&path)) {
            return Err(settings.invalid("paths", "names compressed files; decompress them first"));
        }
        globs.push(Glob::parse(&path).map_err(|cause| settings.invalid("paths", cause))?);
    }
    let rotate_wait = rotate_wait.unwrap_or(Duration::from_millis(ROTATE_WAIT_MS_DEFAULT));
    Ok(Box::new(FileSource {
        globs: globs.into(),
        rotate_wait,
        multiline,
        csv,
        open_files: Arc::default(),
    }))
}

impl FileSource {
    /// Returns the CSV options, set to leave cells as text if the pipeline's encoder converts them
    /// to their types later.
    fn csv_for(&self, context: &Context) -> Option<csv::Options> {
        self.csv.clone().map(|options| csv::Options {
            is_typed_later: context.encoder_types_csv_cells,
            ..options
        })
    }
}

impl SourceConnector for FileSource {
    fn summary(&self) -> String {
        let patterns: Vec<&str> = self.globs.iter().map(|glob| glob.text.as_str()).collect();
        format!("file {}", patterns.join(","))
    }

    fn check<'a>(&'a self, context: &'a Context) -> Reply<'a, Vec<String>> {
        let globs = self.globs.clone();
        let mut scan = self.csv_for(context).map(|csv| CsvScan::new(csv, context));
        Box::pin(blocking(move || {
            let lines: Result<Vec<_>, _> =
                globs.iter().map(|glob| check_glob(glob, scan.as_mut())).collect();
            Ok([lines?, scan.map_or(Ok(Vec::new()), CsvScan::finish)?].concat())
        }))
    }

    fn open<'a>(
        &'a self,
        context: &'a Context,
        committed: watch::Receiver<Positions>,
    ) -> Reply<'a, Box<dyn Source>> {
        let bytes_max = context.record_bytes_max;
        let multiline = self.multiline.clone();
        let csv = self.csv_for(context);
        let options = Options {
            globs: self.globs.clone(),
            framing: Framing { bytes_max, multiline, csv, rotate_wait: self.rotate_wait },
        };
        let report = context.report.clone();
        let open_files = self.open_files.clone();
        Box::pin(blocking(move || {
            for glob in options.globs.iter() {
                if !list_one(glob)?.files.iter().any(is_matching_file) {
                    purlin_base::warn!("{} matches no file yet", glob.text);
                }
            }
            let follower = Follower::open(options, report, committed, open_files)?;
            let source =
                OpenFileSource { follower: Arc::new(Mutex::new(follower)), idle_until: None };
            Ok(Box::new(source) as Box<dyn Source>)
        }))
    }

    fn csv(&self) -> Option<&csv::Options> {
        self.csv.as_ref()
    }

    fn watch(&self) -> Option<BoxFuture<'static, ()>> {
        purlin_base::env::descriptors::raise_limit();
        Some(Box::pin(background_opener::keep_files_open(
            self.globs.clone(),
            self.open_files.clone(),
        )))
    }
}

/// Checks that the files of one pattern can be opened, adds them to the CSV check `scan`, and
/// returns a line that says how many match.
fn check_glob(glob: &Glob, mut scan: Option<&mut CsvScan>) -> Result<String, Error> {
    let listing = list_one(glob)?;
    if let Some((path, cause)) = listing.unreadable.first_key_value() {
        return Err(Error::Fatal(format!("cannot list {}: {cause}", path.display())));
    }
    let mut count = 0;
    for entry in listing.files.iter().filter(|entry| is_matching_file(entry)) {
        let opened = open_regular(entry.location());
        let Some((file, _)) = opened.map_err(|error| failure("open", &entry.path, &error))? else {
            continue;
        };
        count += 1;
        scan.iter_mut().for_each(|scan| scan.add(&entry.path, &file));
    }
    Ok(match count {
        0 => format!("{} matches no file yet", glob.text),
        1 => format!("{} matches 1 readable file", glob.text),
        count => format!("{} matches {count} readable files", glob.text),
    })
}

/// Lists the files for one pattern. Fails if it names something other than a regular file.
fn list_one(glob: &Glob) -> Result<names::Listing, Error> {
    if Path::new(&glob.text).metadata().is_ok_and(|metadata| !metadata.is_file()) {
        let cause = format!("{} is not a regular file; for a directory, add /*.log", glob.text);
        return Err(Error::Fatal(cause));
    }
    names::list(std::slice::from_ref(glob))
}

fn is_matching_file(entry: &names::Entry) -> bool {
    entry.is_match && entry.location().is_file()
}

struct OpenFileSource {
    /// Reads the matching files as they grow and rotate.
    follower: Arc<Mutex<Follower>>,
    /// When the files are polled again, if the last read has caught up with them.
    idle_until: Option<Instant>,
}

impl Source for OpenFileSource {
    fn read(&mut self) -> Reply<'_, Batch> {
        Box::pin(async move {
            if let Some(due) = self.idle_until.take() {
                tokio::time::sleep_until(due.into()).await;
            }
            let follower = self.follower.clone();
            let (batch, idle_until) = blocking(move || {
                let mut follower = follower.lock();
                let batch = follower.next()?;
                Ok((batch, follower.idle_until()))
            })
            .await?;
            self.idle_until = idle_until;
            Ok(batch)
        })
    }
}
