//! Members of groups: the clients of others, each in a process of its own.
//!
//! Every member subscribes to one topic, handles what comes, commits soon after, leaves on SIGTERM,
//! and prints what it does, with the time in milliseconds since 1970: see [`Event`].

use super::journal::{Event, Journal, Line};
use super::librdkafka;
use crate::common::shell::Guard;
use crate::common::wait::Wait;
use crate::common::{now_ms, tools};
use std::io::{BufRead as _, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

/// How long a member may take to leave after SIGTERM.
const LEAVE_LIMIT: Duration = Duration::from_secs(120);

/// The programs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Program {
    /// Current librdkafka, through the rdkafka crate.
    Librdkafka,
    /// Apache Kafka's own consumer.
    Java,
    /// kafka-python.
    Python,
    /// kafkajs.
    Node,
    /// franz-go.
    Go,
}

/// A client with a way to be in a group.
#[derive(Debug, Clone, Copy)]
pub struct Kind {
    /// For the group's name and reports.
    pub name: &'static str,
    /// Who does it.
    pub program: Program,
    /// Settings by the client's own names.
    pub settings: &'static [&'static str],
    /// Whether the coordinator assigns (KIP-848), and has the session's length.
    pub is_new: bool,
}

const fn classic(name: &'static str, program: Program, settings: &'static [&'static str]) -> Kind {
    Kind { name, program, settings, is_new: false }
}

/// All of them.
pub const KINDS: [Kind; 10] = [
    classic("librdkafka-range", Program::Librdkafka, &["partition.assignment.strategy=range"]),
    classic(
        "librdkafka-roundrobin",
        Program::Librdkafka,
        &["partition.assignment.strategy=roundrobin"],
    ),
    classic(
        "librdkafka-cooperative",
        Program::Librdkafka,
        &["partition.assignment.strategy=cooperative-sticky"],
    ),
    Kind {
        name: "librdkafka-consumer",
        program: Program::Librdkafka,
        settings: &["group.protocol=consumer"],
        is_new: true,
    },
    classic("java-classic", Program::Java, &["group.protocol=classic"]),
    Kind {
        name: "java-consumer",
        program: Program::Java,
        settings: &["group.protocol=consumer"],
        is_new: true,
    },
    classic("kafka-python", Program::Python, &[]),
    classic("kafkajs", Program::Node, &[]),
    classic("franz-go-classic", Program::Go, &["group_protocol=classic"]),
    Kind {
        name: "franz-go-consumer",
        program: Program::Go,
        settings: &["group_protocol=consumer"],
        is_new: true,
    },
];

impl Program {
    /// Settings against long waits for brokers that are gone.
    fn quick(self) -> &'static [&'static str] {
        match self {
            Self::Librdkafka => &[
                "reconnect.backoff.ms=20",
                "reconnect.backoff.max.ms=200",
                "fetch.wait.max.ms=200",
            ],
            Self::Java => &["reconnect.backoff.max.ms=200", "fetch.max.wait.ms=200"],
            Self::Python => &["reconnect_backoff_max_ms=200", "fetch_max_wait_ms=200"],
            Self::Node => &["maxWaitTimeInMs=200"],
            Self::Go => &["fetch_max_wait_ms=200"],
        }
    }

    /// Settings by which a member that was killed is missed after ten seconds. kafkajs's come back
    /// under new names after each change of coordinator, and have to wait until the old ones are
    /// missed: theirs is the shortest that Kafka allows.
    fn short_session(self) -> &'static [&'static str] {
        match self {
            Self::Librdkafka | Self::Java => {
                &["session.timeout.ms=10000", "heartbeat.interval.ms=1000"]
            }
            Self::Python | Self::Go => &["session_timeout_ms=10000", "heartbeat_interval_ms=1000"],
            Self::Node => &["sessionTimeout=6000", "heartbeatInterval=1000"],
        }
    }

    /// The program, ready for arguments; what is missing is installed.
    ///
    /// # Errors
    /// Names what can't be had.
    pub fn command(self) -> Result<Command, String> {
        let script = |name: &str| {
            Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/interop/clients/groups").join(name)
        };
        match self {
            Self::Librdkafka => {
                let binary = std::env::current_exe().map_err(|error| error.to_string())?;
                let mut command = Command::new(binary);
                command.args(["--exact", "groups::librdkafka_takes_the_settings", "--nocapture"]);
                Ok(command)
            }
            Self::Java => {
                let path = tools::java_program("groups/Member.java")?;
                let mut command = tools::java();
                command.args(["-Xmx96m", "-cp", &path, "Member"]);
                Ok(command)
            }
            Self::Python => {
                let mut command = Command::new(tools::kafka_python()?);
                command.arg(script("member.py"));
                Ok(command)
            }
            Self::Node => {
                let mut command = Command::new("node");
                command.env("CONFORMANCE_NODE", tools::kafkajs()?).arg(script("member.js"));
                Ok(command)
            }
            Self::Go => tools::franz_go().map(Command::new),
        }
    }
}

impl Kind {
    /// All settings, by the client's own names.
    pub fn all_settings(&self, short_session: bool) -> Vec<&'static str> {
        let mut all = [self.settings, self.program.quick()].concat();
        if short_session && !self.is_new {
            all.extend(self.program.short_session());
        }
        all
    }
}

/// A group of one kind of members, and what they say.
pub struct Group {
    /// The kind of all members.
    pub kind: Kind,
    /// The group's id.
    pub name: String,
    /// What the members say.
    pub journal: Arc<Journal>,
    members: Vec<Member>,
    /// How many members there were so far.
    started: usize,
    setup: GroupSetup,
}

/// What all members of a run have in common.
#[derive(Clone)]
pub struct GroupSetup {
    /// `HOST:PORT,…`.
    pub bootstrap: String,
    /// What they consume.
    pub topic: String,
    /// For what they say on standard error.
    pub folder: PathBuf,
    /// Whether a killed member is missed after ten seconds.
    pub short_session: bool,
}

/// One process.
struct Member {
    number: usize,
    process: Guard,
    reader: Option<JoinHandle<()>>,
}

impl Group {
    /// A group without members.
    pub fn new(kind: Kind, name: String, setup: &GroupSetup) -> Self {
        let journal = Arc::default();
        Self { kind, name, journal, members: Vec::new(), started: 0, setup: setup.clone() }
    }

    /// Starts one more member.
    pub fn add(&mut self) {
        let program = self.kind.program;
        let mut command = program.command().unwrap_or_else(|error| panic!("{error}"));
        let settings = self.kind.all_settings(self.setup.short_session);
        let orders =
            [&[self.setup.bootstrap.as_str(), &self.name, &self.setup.topic], &settings[..]];
        if program == Program::Librdkafka {
            command.env(librdkafka::ORDERS, orders.concat().join(" "));
        } else {
            command.args(orders.concat());
        }
        let number = self.started;
        self.started += 1;
        let errors = std::fs::File::create(self.errors(number)).expect("a file for errors");
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(errors);
        let mut process = Guard(command.spawn().expect("the member starts"));
        let lines = BufReader::new(process.0.stdout.take().expect("stdout is piped")).lines();
        let journal = Arc::clone(&self.journal);
        let reader = std::thread::spawn(move || {
            for text in lines.map_while(Result::ok) {
                if let Some(line) = Line::parse(number, &text) {
                    journal.push(line);
                }
            }
            journal.push(Line { at_ms: now_ms(), member: number, event: Event::Gone });
        });
        self.members.push(Member { number, process, reader: Some(reader) });
    }

    fn errors(&self, number: usize) -> PathBuf {
        self.setup.folder.join(format!("{}-{number}.err", self.name))
    }

    /// Kills the member that has been there for longest, with SIGKILL.
    pub fn kill_oldest(&mut self) {
        let mut member = self.members.remove(0);
        member.process.0.kill().expect("the member can be killed");
        member.wait();
    }

    /// Fails when a member has ended by itself.
    pub fn assert_alive(&mut self) {
        for member in &mut self.members {
            let ended = member.process.0.try_wait().expect("the member can be waited for");
            if let Some(status) = ended {
                let number = member.number;
                panic!("member {number} ended by itself ({status})\n{}", self.report());
            }
        }
    }

    /// Tells all members to leave, and waits until they have.
    pub fn leave(&mut self) {
        for member in &self.members {
            let pid = i32::try_from(member.process.0.id()).ok();
            let pid = pid.and_then(rustix::process::Pid::from_raw).expect("a pid");
            rustix::process::kill_process(pid, rustix::process::Signal::TERM).expect("SIGTERM");
        }
        let deadline = Wait::up_to(LEAVE_LIMIT).start();
        for mut member in std::mem::take(&mut self.members) {
            while member.process.0.try_wait().expect("it can be waited for").is_none() {
                deadline.pause(|| {
                    format!("member {} does not leave\n{}", member.number, self.report())
                });
            }
            member.wait();
        }
    }

    /// What is known of the group, for a failure's report.
    pub fn report(&self) -> String {
        let state = self.journal.state();
        let mut text = format!(
            "{}: owned {:?}, last commit at {}, {} lines\n",
            self.name,
            state.owned,
            state.committed_ms,
            state.lines.len()
        );
        let quiet =
            |line: &&Line| !matches!(line.event, Event::Handled { .. } | Event::Committed { .. });
        let changes: Vec<&Line> = state.lines.iter().filter(quiet).collect();
        for line in &changes[changes.len().saturating_sub(30)..] {
            text += &format!("  {} member {}: {:?}\n", line.at_ms, line.member, line.event);
        }
        for number in 0..self.started {
            let said = std::fs::read_to_string(self.errors(number)).unwrap_or_default();
            let said: Vec<&str> = said.lines().filter(|line| !is_noise(line)).collect();
            for line in &said[said.len().saturating_sub(8)..] {
                text += &format!("  stderr of {number}: {line}\n");
            }
        }
        text
    }
}

/// Lines of standard error that say nothing: where Java was, and that nobody takes its log.
fn is_noise(line: &str) -> bool {
    line.starts_with("SLF4J") || line.starts_with("\tat ")
}

impl Member {
    /// Waits for the end of the process and of what it said.
    fn wait(&mut self) {
        self.process.0.wait().expect("the member can be waited for");
        self.reader.take().expect("waited for once").join().expect("its lines were read");
    }
}
