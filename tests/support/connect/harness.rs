//! A working directory with pipeline files, and the processes that run them.

use crate::commands::{LIMIT, finish, purlin_at, well, well_text};
use crate::shell::{Guard, Output};
use crate::wait::Wait;
use crate::{scratch, send_signal};
use rustix::process::Signal;
use serde_json::Value;
use std::fs::{self, File};
use std::io::Write as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicUsize, Ordering};

pub const WAIT: Wait = Wait::up_to(LIMIT).every_ms(100);

/// A name for failures, and a scenario. Its pipelines and topics need names of their own.
pub type Scenario = (&'static str, fn(&PipelineDir));

/// Runs scenarios against one broker, a few at a time.
pub fn scenarios(bootstrap: &str, all: &[Scenario]) {
    let (next, failed) = (AtomicUsize::new(0), std::sync::Mutex::new(Vec::new()));
    std::thread::scope(|scope| {
        for _ in 0..6 {
            scope.spawn(|| {
                while let Some((name, scenario)) = all.get(next.fetch_add(1, Ordering::Relaxed)) {
                    if std::panic::catch_unwind(|| scenario(&PipelineDir::new(bootstrap))).is_err()
                    {
                        failed.lock().unwrap().push(*name);
                    }
                }
            });
        }
    });
    assert_eq!(*failed.lock().unwrap(), [""; 0], "these scenarios failed");
}

pub struct PipelineDir {
    pub bootstrap: String,
    folder: tempfile::TempDir,
    runs: AtomicUsize,
}

impl PipelineDir {
    pub fn new(bootstrap: &str) -> Self {
        let folder = scratch("connect-");
        fs::create_dir(folder.path().join("logs")).unwrap();
        Self { bootstrap: bootstrap.to_owned(), folder, runs: AtomicUsize::new(0) }
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    pub fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        fs::write(self.path(name), content).unwrap();
    }

    pub fn open(&self, name: &str) -> File {
        File::options().append(true).create(true).open(self.path(name)).unwrap()
    }

    pub fn append(&self, name: &str, content: impl AsRef<[u8]>) {
        self.open(name).write_all(content.as_ref()).unwrap();
    }

    pub fn rename(&self, from: &str, to: &str) {
        fs::rename(self.path(from), self.path(to)).unwrap();
    }

    pub fn read(&self, name: &str) -> String {
        String::from_utf8_lossy(&fs::read(self.path(name)).unwrap_or_default()).into_owned()
    }

    /// Writes `NAME.toml`.
    pub fn pipeline(&self, name: &str, body: &str) {
        self.write(&format!("{name}.toml"), format!("name = \"{name}\"\n{body}\n"));
    }

    /// A pipeline from `logs/*.log` to the topic of its own name.
    pub fn file_pipeline(&self, name: &str, top: &str, rest: &str) {
        let source = "[source]\ntype = 'file'\npaths = ['logs/*.log']\nrotate_wait = '1s'";
        self.pipeline(name, &format!("{top}\n{source}\n{}\n{rest}", topic("sink", name)));
    }

    /// `purlin LINE`, split at spaces.
    pub fn command(&self, line: &str) -> Command {
        let mut command = purlin_at(&self.bootstrap, &line.split(' ').collect::<Vec<_>>());
        command.args(["--connect-timeout", "60"]).current_dir(self.folder.path());
        command
    }

    pub fn output(&self, line: &str) -> String {
        well_text(&mut self.command(line))
    }

    pub fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.output(&format!("{line} -o json"))).unwrap()
    }

    /// Runs a command that must exit with `code`, and say all of `words`.
    pub fn fails(&self, line: &str, code: i32, words: &[&str]) -> Output {
        let output = finish(&mut self.command(line));
        let said = output.all();
        assert_eq!(output.code, code, "{line}: {said}");
        assert!(words.iter().all(|word| said.contains(word)), "{line}: no {words:?} in: {said}");
        output
    }

    /// Runs a pipeline to the end of its source.
    pub fn drain(&self, name: &str) {
        self.output(&format!("connect run {name}.toml --exit-at-end"));
    }

    /// Starts `purlin connect run ARGUMENTS`, without waiting for it.
    pub fn spawn(&self, arguments: &str) -> Running {
        self.spawn_command(&mut self.command(&format!("connect run {arguments}")))
    }

    pub fn spawn_command(&self, command: &mut Command) -> Running {
        let log = format!("run-{}.txt", self.runs.fetch_add(1, Ordering::Relaxed));
        let child = command.stdout(self.open(&log)).stderr(self.open(&log)).spawn().unwrap();
        Running { process: Guard(child), log: self.path(&log) }
    }

    /// Starts a pipeline, and waits until it is ready.
    pub fn start(&self, name: &str) -> Running {
        let mut running = self.spawn(&format!("{name}.toml"));
        running.wait_for("ready ");
        running
    }

    /// `purlin produce ARGUMENTS`, with `input` on stdin.
    pub fn produce(&self, arguments: &str, input: impl AsRef<[u8]>) {
        self.write("input", input);
        well(&mut self.command(&format!("produce {arguments} input")));
    }

    /// The committed records of a topic, in a template of `consume -f`.
    pub fn consume(&self, topic: &str, template: &str) -> Vec<u8> {
        well(self.command(&format!("consume {topic} --from-beginning -e")).args(["-f", template]))
    }

    /// Waits until a topic holds exactly `expected`.
    #[track_caller]
    pub fn expect_as(&self, topic: &str, template: &str, expected: impl AsRef<[u8]>) {
        let expected = expected.as_ref();
        let found =
            WAIT.last(|| self.consume(topic, template), |found| found.len() >= expected.len());
        assert_same(&found, expected);
    }

    /// Waits until a topic holds exactly these lines.
    #[track_caller]
    pub fn expect(&self, topic: &str, expected: impl AsRef<[u8]>) {
        self.expect_as(topic, "%s\\n", expected);
    }

    /// Waits until a file holds exactly `expected`.
    #[track_caller]
    pub fn expect_file(&self, name: &str, expected: &str) {
        let found = WAIT.last(|| self.read(name), |found| found.len() >= expected.len());
        assert_same(found.as_bytes(), expected.as_bytes());
    }

    /// Waits until `connect describe` satisfies `wanted`.
    #[track_caller]
    pub fn described(&self, name: &str, wanted: impl Fn(&Value) -> bool) -> Value {
        let describe = || {
            let output = finish(&mut self.command(&format!("connect describe {name} -o json")));
            serde_json::from_slice(&output.stdout).unwrap_or_default()
        };
        let found = WAIT.last(describe, &wanted);
        assert!(wanted(&found), "{found:#}");
        found
    }
}

/// A `[source]` or `[sink]` of type `topic`.
pub fn topic(section: &str, name: &str) -> String {
    format!("[{section}]\ntype = 'topic'\ntopic = '{name}'\n")
}

/// A `[sink]` of type `file`.
pub fn file_sink(path: &str) -> String {
    format!("[sink]\ntype = 'file'\npath = '{path}'\n")
}

/// Shows the first difference only.
#[track_caller]
pub fn assert_same(found: &[u8], expected: &[u8]) {
    let same = found.iter().zip(expected).take_while(|(a, b)| a == b).count();
    let near = |bytes: &[u8]| {
        bytes[same.saturating_sub(80)..bytes.len().min(same + 160)].escape_ascii().to_string()
    };
    assert!(
        found == expected,
        "at byte {same}\n   found {}\nexpected {}",
        near(found),
        near(expected)
    );
}

/// A running pipeline. Dropping it is `kill -9`.
pub struct Running {
    process: Guard,
    log: PathBuf,
}

impl Running {
    pub fn log(&self) -> String {
        fs::read_to_string(&self.log).unwrap_or_default()
    }

    #[track_caller]
    pub fn assert_alive(&mut self) {
        assert_eq!(self.process.0.try_wait().unwrap(), None, "{}", self.log());
    }

    /// Waits until the process has printed `text`.
    #[track_caller]
    pub fn wait_for(&mut self, text: &str) {
        let is_over = || self.process.0.try_wait().unwrap().is_some() || self.log().contains(text);
        WAIT.last(is_over, |is_over| *is_over);
        assert!(self.log().contains(text), "no `{text}` in: {}", self.log());
    }

    /// Whether the process has this file open.
    pub fn has_open(&self, path: &Path) -> bool {
        let id = |path: &Path| fs::metadata(path).ok().map(|file| (file.dev(), file.ino()));
        let wanted = id(path);
        let open = fs::read_dir(format!("/proc/{}/fd", self.process.0.id())).unwrap();
        wanted.is_some() && open.flatten().any(|descriptor| id(&descriptor.path()) == wanted)
    }

    #[track_caller]
    pub fn wait_until_open(&mut self, path: &Path) {
        assert!(WAIT.last(|| self.has_open(path), |is_open| *is_open), "{path:?} is not open");
        self.assert_alive();
    }

    pub fn signal(&self, signal: Signal) {
        send_signal(self.process.0.id(), signal);
    }

    /// Waits for the process to exit with `code`, and returns its output.
    #[track_caller]
    pub fn exits(mut self, code: i32) -> String {
        let status = WAIT.last(|| self.process.0.try_wait().unwrap(), Option::is_some);
        assert_eq!(status.and_then(|status| status.code()), Some(code), "{}", self.log());
        self.log()
    }

    /// SIGTERM, which must end it cleanly.
    #[track_caller]
    pub fn stop(self) -> String {
        self.signal(Signal::TERM);
        self.exits(0)
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}:\n{}", self.log.display(), self.log());
        }
    }
}
