//! Progress reports on stderr: a status line that is redrawn on a terminal, and plain notes.

use super::text::bytes_for_people;
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use std::io::{IsTerminal as _, Write as _};
use std::time::{Duration, Instant};

/// How often the status line is redrawn.
const DRAW_EVERY: Duration = Duration::from_millis(100);

/// For how many seconds no request to the object storage bucket may complete before a command says
/// that it is waiting.
const BUCKET_SILENCE_S: u64 = 3;
/// The seconds between repetitions of that message.
const BUCKET_REMINDER_S: u64 = 30;

/// Runs `work`, and says on stderr when its requests to a bucket get no response.
pub async fn noting_bucket_waits<T>(work: impl Future<Output = T>) -> T {
    let mut work = Box::pin(work);
    let mut last = None;
    let mut silent_s = 0;
    loop {
        if let Ok(done) = tokio::time::timeout(Duration::from_secs(1), &mut work).await {
            return done;
        }
        let now = purlin_bucket::waits::progress();
        silent_s = if now.is_some() && now == last { silent_s + 1 } else { 0 };
        last = now;
        if silent_s % BUCKET_REMINDER_S == BUCKET_SILENCE_S {
            let _ = writeln!(
                std::io::stderr(),
                "waiting for the bucket, which has completed no request for {silent_s} s"
            );
        }
    }
}

/// Counts records and bytes, and shows the totals in a status line.
#[derive(Debug)]
pub struct Progress {
    pub line: StatusLine,
    /// When the counting began.
    begun: Instant,
    /// When the status line was last redrawn.
    drawn: Instant,
    pub records: u64,
    pub bytes: u64,
}

impl Progress {
    /// Starts counting. The status line is shown only if `wanted` is set and stderr is a terminal.
    pub fn new(wanted: bool) -> Self {
        let line = if wanted { StatusLine::new() } else { StatusLine(None) };
        let now = Instant::now();
        Self { line, begun: now, drawn: now, records: 0, bytes: 0 }
    }

    pub fn add(&mut self, records: u64, bytes: u64) {
        self.records += records;
        self.bytes += bytes;
        if self.line.0.is_some() && self.drawn.elapsed() >= DRAW_EVERY {
            self.line.show(&self.text());
            self.drawn = Instant::now();
        }
    }

    /// Formats the totals, as in `12 records, 1.2 kB in 0.3 s (40 records/s, 4.0 kB/s)`.
    pub fn text(&self) -> String {
        let seconds = self.begun.elapsed().as_secs_f64().max(0.001);
        let plural = if self.records == 1 { "" } else { "s" };
        format!(
            "{} record{plural}, {} in {seconds:.1} s ({:.0} records/s, {}/s)",
            self.records,
            bytes_for_people(self.bytes),
            self.records as f64 / seconds,
            bytes_for_people((self.bytes as f64 / seconds) as u64),
        )
    }
}

/// A line on stderr that is redrawn in place to show progress.
#[derive(Debug)]
pub struct StatusLine(Option<ProgressBar>);

impl Default for StatusLine {
    fn default() -> Self {
        Self::new()
    }
}

impl StatusLine {
    /// Creates a line that is shown only if stderr is a terminal.
    pub fn new() -> Self {
        Self(std::io::stderr().is_terminal().then(|| {
            let bar = ProgressBar::with_draw_target(None, ProgressDrawTarget::stderr());
            let plain = ProgressStyle::default_spinner();
            bar.set_style(ProgressStyle::with_template("{spinner} {msg}").unwrap_or(plain));
            bar
        }))
    }

    /// Hides the line while `print` writes to the terminal.
    pub fn suspend<T>(&self, print: impl FnOnce() -> T) -> T {
        match &self.0 {
            Some(bar) => bar.suspend(print),
            None => print(),
        }
    }

    /// Replaces the line.
    pub fn show(&self, text: &str) {
        if let Some(bar) = &self.0 {
            bar.set_message(text.to_owned());
            bar.tick();
        }
    }

    /// Clears the line.
    pub fn finish(&self) {
        if let Some(bar) = &self.0 {
            bar.finish_and_clear();
        }
    }
}

/// Prints an informational line on stderr.
pub fn note(text: &str) {
    // A closed stderr is no reason to fail the command.
    let _ = writeln!(std::io::stderr(), "{text}");
}
