//! Third-party share consumers, each in a process of its own.
//!
//! A job's key is its id, and its value says what to do: `accept`, `reject`, `retry` (release the
//! first delivery) or `hang` (never acknowledge the first). A worker prints `got ID COUNT` for each
//! delivery, and `confirmed ID` for the accepts of a commit that succeeded.

use crate::common::shell::Guard;
use crate::common::tools;
use std::collections::BTreeMap;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// The name of each client, which is also that of its group.
pub const CLIENTS: [&str; 3] = ["java", "franz-go", "librdkafka"];

/// The program, ready for arguments; what is missing is installed.
pub fn command(client: &str) -> Command {
    let command = match client {
        "java" => tools::java_program("share_clients/Worker.java").map(|path| {
            let mut command = tools::java();
            command.args(["-Xmx96m", "-cp", &path, "Worker"]);
            command
        }),
        "franz-go" => {
            tools::franz_go_program("worker", "share_clients/worker.go").map(Command::new)
        }
        _ => tools::kafka_python().map(|python| {
            let mut command = Command::new(python);
            let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/interop/clients");
            command.arg(folder.join("share_clients/worker.py"));
            command
        }),
    };
    command.unwrap_or_else(|error| panic!("{client}: {error}"))
}

struct Worker {
    process: Option<Guard>,
    /// Has what it printed; with the extension `err`, its standard error.
    output: PathBuf,
}

impl Worker {
    /// The words after `verb` in its complete lines.
    fn said(&self, verb: &str) -> Vec<Vec<u32>> {
        let text = std::fs::read_to_string(&self.output).expect("its output");
        let lines = text.split_inclusive('\n').filter(|line| line.ends_with('\n'));
        let numbers = |rest: &str| rest.split_whitespace().flat_map(str::parse).collect();
        lines.filter_map(|line| line.strip_prefix(verb)).map(numbers).collect()
    }
}

/// The members of one client's group.
pub struct Group {
    pub name: &'static str,
    /// The bootstrap addresses and the topic.
    target_args: [String; 2],
    folder: PathBuf,
    workers: Vec<Worker>,
}

impl Group {
    /// Starts two members.
    pub fn start(name: &'static str, bootstrap: &str, topic: &str, folder: &Path) -> Self {
        let target_args = [bootstrap, topic].map(str::to_owned);
        let mut group = Self { name, target_args, folder: folder.to_owned(), workers: Vec::new() };
        group.add();
        group.add();
        group
    }

    fn add(&mut self) {
        let output = self.folder.join(format!("{}-{}.out", self.name, self.workers.len()));
        let file = |path: &Path| File::create(path).expect("a file");
        let mut command = command(self.name);
        command
            .args([self.target_args[0].as_str(), self.name, &self.target_args[1]])
            .stdin(Stdio::null());
        command.stdout(file(&output)).stderr(file(&output.with_extension("err")));
        let process = Some(Guard(command.spawn().expect("the worker starts")));
        self.workers.push(Worker { process, output });
    }

    /// The delivery counts that each job came with.
    pub fn deliveries(&self) -> BTreeMap<u32, Vec<u32>> {
        let mut all: BTreeMap<u32, Vec<u32>> = BTreeMap::new();
        for words in self.workers.iter().flat_map(|worker| worker.said("got")) {
            all.entry(words[0]).or_default().push(words[1]);
        }
        all.values_mut().for_each(|counts| counts.sort_unstable());
        all
    }

    pub fn confirmed(&self) -> Vec<u32> {
        self.workers.iter().flat_map(|worker| worker.said("confirmed")).flatten().collect()
    }

    /// Kills a member that got a job with count 1, which a failover can repeat. The last member is replaced.
    pub fn kill_owner(&mut self, id: u32) {
        let mut running = self.workers.iter_mut().filter(|worker| worker.process.is_some());
        if let Some(owner) = running.find(|worker| worker.said("got").contains(&vec![id, 1])) {
            owner.process = None;
        }
        if self.workers.iter().all(|worker| worker.process.is_none()) {
            self.add();
        }
    }

    pub fn assert_alive(&mut self) {
        let mut running = self.workers.iter_mut().filter_map(|worker| worker.process.as_mut());
        let ended = running.find_map(|process| process.0.try_wait().expect("it can be waited for"));
        assert!(ended.is_none(), "a member ended with {ended:?}\n{}", self.report());
    }

    /// The end of each member's standard error.
    pub fn report(&self) -> String {
        let mut report = format!("{}:\n", self.name);
        for worker in &self.workers {
            let said = std::fs::read_to_string(worker.output.with_extension("err"));
            let said = said.unwrap_or_default();
            let lines: Vec<&str> = said.lines().collect();
            report += &(lines[lines.len().saturating_sub(15)..].join("\n") + "\n");
        }
        report
    }
}
