//! `purlin dev --chaos`: injects faults while the user's application runs. It kills a node, stops a
//! node or moves all leaders, one fault at a time, in an order that a random seed decides.
//! Meanwhile the nodes lose responses ([`tap`]) and groups are rebalanced ([`groups`]).

mod fault_tracker;
mod groups;
mod tap;

pub(super) use fault_tracker::{Event, FaultTracker};
pub(super) use tap::NodeTap;

use super::nodes::Nodes;
use purlin_base::env::rng::Seeded;
use purlin_client_core::Error;
use purlin_client_core::admin::{Admin, Move};
use purlin_terminal::failure::Failure;
use std::convert::Infallible;
use std::io::Write as _;
use std::time::Duration;
use tokio::time::sleep;

/// The client id that distinguishes the requests of `dev` itself from the application's.
pub(super) const CLIENT_ID: &str = "purlin-dev";

/// How long replicas may take to catch up after a fault before a notice is printed. The wait then
/// continues.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(60);
const RECOVERY_POLL: Duration = Duration::from_millis(200);

#[derive(Clone, Copy)]
enum Fault {
    /// A node is killed, and then restarted.
    Kill,
    /// A node is stopped cleanly, and then restarted.
    Stop,
    MoveLeaders,
}

pub(super) fn report(text: &str) {
    let _ = std::io::stderr().write_all(format!("chaos: {text}\n").as_bytes());
}

/// Reports a fault that depends on what the application does. Another run with the same seed may
/// have such faults in a different order.
fn report_client_fault(text: &str) {
    let _ = std::io::stderr().write_all(format!("chaos (clients): {text}\n").as_bytes());
}

/// Injects faults into nodes and groups. It returns only with an error.
pub(super) async fn run(
    nodes: &mut Nodes,
    tracker: &FaultTracker,
    seed: u64,
) -> Result<Infallible, Failure> {
    let cluster = nodes.connect().await?;
    let admin = Admin::new(nodes.connect().await?);
    tokio::select! {
        failed = fail_nodes(nodes, &admin, tracker, seed) => failed,
        never = groups::run(&cluster, tracker, !seed) => match never {},
    }
}

/// Injects one node fault after another, and waits for the replicas to catch up after each.
async fn fail_nodes(
    nodes: &mut Nodes,
    admin: &Admin,
    tracker: &FaultTracker,
    seed: u64,
) -> Result<Infallible, Failure> {
    let mut random = Seeded::new(seed);
    let count = nodes.started().len();
    let announce = |text: &str| {
        report(text);
        tracker.mark_fault_announced();
    };
    let mut round = Vec::new();
    let mut is_in_use = false;
    loop {
        // Faults are drawn in rounds without repeats, so that a short run meets each kind.
        if round.is_empty() {
            round.extend(
                [Fault::Kill, Fault::Stop]
                    .into_iter()
                    .chain((count > 1).then_some(Fault::MoveLeaders)),
            );
        }
        let fault = round.swap_remove(random.below(round.len() as u64) as usize);
        let index = random.below(count as u64) as usize;
        let [pause, downtime] =
            [1_000, 500].map(|min_ms| Duration::from_millis(min_ms + random.below(2_000)));
        tokio::select! {
            () = sleep(pause) => {}
            // The application's first use of the cluster ends the pause early, because a short
            // command would otherwise finish before any fault.
            () = tracker.wait_for_first_use(), if !is_in_use => is_in_use = true,
            failed = nodes.watch() => return failed,
        }
        match fault {
            Fault::MoveLeaders => {
                announce("moving all leaders");
                // This can fail harmlessly, as when the application is deleting a topic.
                if let Err(error) = move_leaders(admin).await {
                    report(&format!("some leaders stayed: {error}"));
                }
            }
            Fault::Kill | Fault::Stop => {
                let is_clean = matches!(fault, Fault::Stop);
                announce(&format!(
                    "{} node {} for {downtime:.1?}",
                    if is_clean { "stopping" } else { "killing" },
                    index + 1
                ));
                nodes.restart(index, is_clean, downtime).await?;
            }
        }
        loop {
            tokio::select! {
                () = wait_for_recovery(admin) => break,
                failed = nodes.watch() => return failed,
                () = sleep(RECOVERY_TIMEOUT) => report("waiting for replicas to catch up"),
            }
        }
    }
}

/// Moves each partition's leadership to its next replica.
async fn move_leaders(admin: &Admin) -> Result<(), Error> {
    let mut moves = Vec::new();
    for topic in admin.all_topics().await?.topics.values() {
        for (partition, state) in (0..).zip(&topic.partitions) {
            let Some(leader) =
                state.replicas.iter().position(|replica| Some(*replica) == state.leader)
            else {
                continue;
            };
            let mut replicas = state.replicas.clone();
            replicas.rotate_left(leader + 1);
            moves.push(Move { topic: topic.name.clone(), partition, replicas: Some(replicas) });
        }
    }
    let results = admin.reassign(&moves).await?;
    admin.elect_preferred(None).await?;
    results.into_iter().collect()
}

/// Waits until every replica of every partition is in sync.
async fn wait_for_recovery(admin: &Admin) {
    while !admin.all_topics().await.is_ok_and(|all| {
        all.topics
            .values()
            .flat_map(|topic| &topic.partitions)
            .all(|partition| partition.isr.len() == partition.replicas.len())
    }) {
        sleep(RECOVERY_POLL).await;
    }
}
