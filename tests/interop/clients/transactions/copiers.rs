//! Read-process-write with each client library.
//!
//! A copier takes `BOOTSTRAP GROUP TRANSACTIONAL_ID INPUT OUTPUT`. It writes each record with its
//! value in upper case, and commits the input offsets in the same transaction. It aborts every
//! fifth transaction after writing, and exits on a fatal error, which fails the test.

use super::brokers::Brokers;
use super::harness::{INPUT, OUTPUT, Pipeline, Table, key, line};
use crate::common::tools;
use purlin_base::protocol::messages::find_coordinator::FindCoordinatorRequest;
use purlin_base::protocol::messages::metadata::MetadataRequest;
use purlin_base::protocol::{ErrorCode, Str};
use std::process::Command;

const GROUP: &str = "copiers";
const IDS: [&str; 2] = ["copier-a", "copier-b"];

/// `Copier.java`, which uses the transaction protocol of KIP-890.
pub fn java(arguments: &[&str]) -> Command {
    let path =
        tools::java_program("transactions/Copier.java").unwrap_or_else(|error| panic!("{error}"));
    let mut command = tools::java();
    command.args(["-Xmx96m", "-cp", &path, "Copier"]).args(arguments);
    command
}

/// `librdkafka.rs`, which uses the original protocol, in a new process of this test binary.
pub fn librdkafka(arguments: &[&str]) -> Command {
    let mut command = Command::new(std::env::current_exe().expect("the test binary"));
    command.args(["--exact", "transactions::librdkafka_copies_each_record_once", "--nocapture"]);
    command.env(super::librdkafka::ARGUMENTS, arguments.join(" "));
    command
}

/// `copier.go`.
pub fn franz_go(arguments: &[&str]) -> Command {
    let program = tools::franz_go_program("copier", "transactions/copier.go");
    let mut command = Command::new(program.unwrap_or_else(|error| panic!("{error}")));
    command.args(arguments);
    command
}

fn copies(lines: usize) -> Table {
    let mut table = Table::new();
    for number in 0..lines {
        table.entry(key(number)).or_default().push(line(number).to_uppercase());
    }
    table
}

fn transaction_coordinator(site: &Brokers, id: &str) -> i32 {
    let request = FindCoordinatorRequest {
        key_type: 1,
        coordinator_keys: vec![Str::from(id)],
        ..Default::default()
    };
    site.request_until("a transaction coordinator", &request, 4, |response| {
        let found = response.coordinators.first()?;
        (found.error_code == ErrorCode::None).then_some(found.node_id.0)
    })
}

fn output_leader(site: &Brokers) -> i32 {
    site.request_until("a leader of the output", &MetadataRequest::default(), 12, |response| {
        let topic = response.topics.iter().find(|topic| topic.name.as_deref() == Some(OUTPUT))?;
        Some(topic.partitions.first()?.leader_id.0).filter(|id| *id >= 0)
    })
}

/// What a node is to the copiers. With four partitions, each node also leads some of the output.
#[derive(Debug, Clone, Copy)]
pub enum Role {
    TransactionCoordinator,
    GroupCoordinator,
    OutputLeader,
}

impl Role {
    const ALL: [Self; 3] =
        [Self::TransactionCoordinator, Self::GroupCoordinator, Self::OutputLeader];

    fn node(self, site: &Brokers) -> i32 {
        match self {
            Self::TransactionCoordinator => transaction_coordinator(site, IDS[1]),
            Self::GroupCoordinator => site.coordinator(&[GROUP.to_owned()]),
            Self::OutputLeader => output_leader(site),
        }
    }
}

/// Two copiers in one group outlive the node in the role of `victim`, and a kill of their own.
pub fn copy_through_kills(copier: fn(&[&str]) -> Command, victim: Role) {
    let mut pipeline = Pipeline::start(4, copies);
    let bootstrap = pipeline.site.bootstrap();
    let mut commands = IDS.map(|id| copier(&[&bootstrap, GROUP, id, INPUT, OUTPUT]));
    for (id, command) in IDS.iter().zip(&mut commands) {
        pipeline.spawn(id, command);
    }
    pipeline.feed_topic();
    pipeline.wait_for_progress("the start");

    let victims = if crate::runs_every_combination() { &Role::ALL[..] } else { &[victim] };
    for role in victims {
        pipeline.kill_node(&format!("{role:?}"), role.node(&pipeline.site));
    }
    pipeline.restart_program(IDS[0], &mut commands[0]);

    let committed = pipeline.finish().records.len();
    let written = pipeline.read_output("read_uncommitted").records.len();
    assert!(written > committed, "no aborted record among {written}: nothing had to be hidden");
}
