//! Pipeline files and their processes, and the topics between them.

use super::{LIMIT, WAIT};
use crate::common::commands::{purlin_at, well, well_text};
use crate::common::shell::{Guard, Output, run};
use crate::common::{scratch, send_signal};
use rustix::process::Signal;
use serde_json::Value;
use std::fs;
use std::process::Command;
use std::rc::Rc;

pub(super) struct Pipeline {
    folder: Rc<tempfile::TempDir>,
    bootstrap: String,
}

impl Pipeline {
    pub(super) fn new(bootstrap: &str, text: &str) -> Self {
        let pipeline =
            Self { folder: Rc::new(scratch("pipeline-")), bootstrap: bootstrap.to_owned() };
        pipeline.write_file("pipeline.toml", text);
        pipeline
    }

    /// The pipeline `out`, from a database to `topic`. `settings` continue the `[source]` table.
    pub(super) fn source(bootstrap: &str, url: &str, topic: &str, settings: &str) -> Self {
        let text = format!(
            "name = 'out'\n[sink]\ntype = 'topic'\ntopic = '{topic}'\n\
             [source]\ntype = 'postgres'\nurl = '{url}'\n{settings}\n"
        );
        Self::new(bootstrap, &text)
    }

    /// The pipeline `in`, from `topics` to a database. `settings` continue the `[sink]` table.
    pub(super) fn sink(bootstrap: &str, topics: &[&str], url: &str, settings: &str) -> Self {
        let text = format!(
            "name = 'in'\n[source]\ntype = 'topic'\ntopics = {topics:?}\n\
             [sink]\ntype = 'postgres'\nurl = '{url}'\n{settings}\n"
        );
        Self::new(bootstrap, &text)
    }

    /// Writes a file in the pipeline's working directory.
    pub(super) fn write_file(&self, name: &str, content: &str) {
        fs::write(self.folder.path().join(name), content).unwrap();
    }

    /// `purlin connect VERB pipeline.toml`.
    pub(super) fn command(&self, verb: &str) -> Command {
        let mut command = purlin_at(&self.bootstrap, &["connect", verb, "pipeline.toml"]);
        command.current_dir(self.folder.path());
        command
    }

    /// Runs until it has caught up.
    #[track_caller]
    pub(super) fn catch_up(&self) {
        well(self.command("run").arg("--exit-at-end"));
    }

    /// The output of a command that must fail with exit code 1.
    #[track_caller]
    pub(super) fn failure(&self, verb: &str) -> String {
        let output: Output = run(&mut self.command(verb), LIMIT).unwrap();
        assert_eq!(output.code, 1, "{}", output.all());
        output.all()
    }

    pub(super) fn start(&self) -> Running {
        self.start_with(&[])
    }

    pub(super) fn start_with(&self, words: &[&str]) -> Running {
        let log = tempfile::NamedTempFile::new_in(self.folder.path()).unwrap();
        let output = || fs::File::options().append(true).open(log.path()).unwrap();
        let child = self.command("run").args(words).stdout(output()).stderr(output()).spawn();
        Running { process: Guard(child.unwrap()), log, _folder: self.folder.clone() }
    }
}

/// A pipeline's process. Dropping it is a kill -9.
pub(super) struct Running {
    process: Guard,
    log: tempfile::NamedTempFile,
    _folder: Rc<tempfile::TempDir>,
}

impl Running {
    pub(super) fn log(&self) -> String {
        fs::read_to_string(self.log.path()).unwrap_or_default()
    }

    /// Polls until `done` holds, and fails if the process ends first.
    #[track_caller]
    pub(super) fn wait_until(&mut self, what: &str, mut done: impl FnMut() -> bool) {
        WAIT.until(what, || {
            assert_eq!(self.process.0.try_wait().unwrap(), None, "the pipeline has ended");
            done()
        });
    }

    #[track_caller]
    pub(super) fn exit_code(&mut self) -> Option<i32> {
        WAIT.until("the pipeline ends", || self.process.0.try_wait().unwrap().is_some());
        self.process.0.wait().unwrap().code()
    }

    #[track_caller]
    pub(super) fn terminate(mut self) {
        send_signal(self.process.0.id(), Signal::TERM);
        assert_eq!(self.exit_code(), Some(0));
    }

    pub(super) fn pid(&self) -> u32 {
        self.process.0.id()
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("pipeline:\n{}", self.log());
        }
    }
}

/// A topic, through the command line.
pub(super) struct Topic {
    bootstrap: String,
    name: String,
}

impl Topic {
    pub(super) fn create(bootstrap: &str, name: &str, options: &[&str]) -> Self {
        well(purlin_at(bootstrap, &["topic", "create", name]).args(options));
        Self { bootstrap: bootstrap.to_owned(), name: name.to_owned() }
    }

    /// Each line is a value, or a key and a value with a tab between; an empty value is a tombstone.
    pub(super) fn produce(&self, lines: &[&str]) {
        let file = tempfile::NamedTempFile::new().unwrap();
        let records = lines.iter().map(|line| {
            let (key, value) = line.split_once('\t').map_or((None, *line), |(k, v)| (Some(k), v));
            let value = Some(value).filter(|value| !value.is_empty());
            format!("{}\n", serde_json::json!({ "key": key, "value": value }))
        });
        fs::write(&file, records.collect::<String>()).unwrap();
        well(purlin_at(&self.bootstrap, &["produce", &self.name, "-i", "jsonl"]).arg(file.path()));
    }

    /// The committed records, in a format of `purlin consume`.
    pub(super) fn text(&self, format: &str) -> String {
        well_text(&mut purlin_at(&self.bootstrap, &["consume", &self.name, "-e", "-f", format]))
    }

    pub(super) fn count(&self) -> usize {
        self.text(".").len()
    }

    /// Keys and values; a tombstone's value is null.
    pub(super) fn records(&self) -> Vec<(Value, Value)> {
        let parse = |text: &str| match text {
            "" => Value::Null,
            text => serde_json::from_str(text).unwrap_or_else(|error| panic!("{error}: {text}")),
        };
        let text = self.text(r"%k\t%s\n");
        let pairs = text.split_terminator('\n').map(|line| line.split_once('\t').unwrap());
        pairs.map(|(key, value)| (parse(key), parse(value))).collect()
    }

    /// Each record as its `op`, or `-` for a tombstone, and the `id` in its key: `c1 d1 -1`.
    pub(super) fn outline(&self) -> String {
        let word = |(key, event): (Value, Value)| {
            let id = key.get("id").map(Value::to_string).unwrap_or_default();
            format!("{}{id}", event["op"].as_str().unwrap_or("-"))
        };
        self.records().into_iter().map(word).collect::<Vec<_>>().join(" ")
    }
}
