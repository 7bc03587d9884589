//! The file source: one record for each line.

use super::follower::{Follower, OpenFiles};
use super::names::{self, Glob};
use super::{blocking, failure};
use crate::connect::connector::{Batch, Context, Positions, Reply, Source, SourceConnector};
use crate::connect::error::Error;
use crate::connect::report::lock;
use crate::connect::settings::Settings;
use crate::limits::connect as limits;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::sync::watch;

struct FileSource {
    globs: Vec<Glob>,
    rotate_wait: Duration,
    open_files: OpenFiles,
}

/// Parses `[source]` with `type = "file"`.
pub(in crate::connect) fn parse(
    settings: &mut Settings<'_>,
) -> Result<Box<dyn SourceConnector>, Error> {
    let paths = settings.strings("paths")?;
    let rotate_wait = settings.duration("rotate_wait")?;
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
    let rotate_wait = rotate_wait.unwrap_or(Duration::from_millis(limits::ROTATE_WAIT_MS_DEFAULT));
    Ok(Box::new(FileSource { globs, rotate_wait, open_files: OpenFiles::default() }))
}

impl SourceConnector for FileSource {
    fn summary(&self) -> String {
        let patterns: Vec<&str> = self.globs.iter().map(|glob| glob.text.as_str()).collect();
        format!("file {}", patterns.join(","))
    }

    fn check<'a>(&'a self, _context: &'a Context) -> Reply<'a, Vec<String>> {
        let globs = self.globs.clone();
        Box::pin(blocking(move || globs.iter().map(check_glob).collect()))
    }

    fn open<'a>(
        &'a self,
        context: &'a Context,
        committed: watch::Receiver<Positions>,
    ) -> Reply<'a, Box<dyn Source>> {
        let (globs, context) = (self.globs.clone(), context.clone());
        let (rotate_wait, open_files) = (self.rotate_wait, self.open_files.clone());
        Box::pin(blocking(move || {
            crate::env::descriptors::raise_limit();
            for glob in &globs {
                if count_files(glob)? == 0 {
                    tracing::warn!("{} matches no file yet", glob.text);
                }
            }
            let follower = Follower::open(globs, rotate_wait, context, committed, open_files)?;
            let source = Lines { follower: Arc::new(Mutex::new(follower)), idle_until: None };
            Ok(Box::new(source) as Box<dyn Source>)
        }))
    }
}

fn check_glob(glob: &Glob) -> Result<String, Error> {
    Ok(match count_files(glob)? {
        0 => format!("{} matches no file yet", glob.text),
        1 => format!("{} matches 1 readable file", glob.text),
        count => format!("{} matches {count} readable files", glob.text),
    })
}

fn count_files(glob: &Glob) -> Result<usize, Error> {
    let named = Path::new(&glob.text);
    if named.metadata().is_ok_and(|metadata| !metadata.is_file()) {
        let cause = format!("{} is not a regular file; for a directory, add /*.log", glob.text);
        return Err(Error::Fatal(cause));
    }
    let mut count = 0;
    for (path, is_match) in names::list(std::slice::from_ref(glob))? {
        match (is_match && path.is_file()).then(|| std::fs::File::open(&path)) {
            Some(Ok(_)) => count += 1,
            Some(Err(error)) if error.kind() != std::io::ErrorKind::NotFound => {
                return Err(failure("open", &path, &error));
            }
            _ => {}
        }
    }
    Ok(count)
}

struct Lines {
    follower: Arc<Mutex<Follower>>,
    idle_until: Option<Instant>,
}

impl Source for Lines {
    fn read(&mut self) -> Reply<'_, Batch> {
        Box::pin(async move {
            if let Some(due) = self.idle_until.take() {
                tokio::time::sleep_until(due.into()).await;
            }
            let follower = self.follower.clone();
            let (batch, idle_until) = blocking(move || {
                let mut follower = lock(&follower);
                let batch = follower.next()?;
                Ok((batch, follower.idle_until()))
            })
            .await?;
            self.idle_until = idle_until;
            Ok(batch)
        })
    }
}
