//! Isolates a minority of the nodes, while clients can reach both sides.

use super::FaultKind;
use super::testbed::Testbed;
use crate::check::CAVEAT;
use crate::random_choice::remove_random;
use crate::test_cluster::Error;
use crate::workload::minority::{ClientGoal, PinnedClient, Probe, REACH_MAJORITY_MAX, join_late};
use futures::future::join_all;
use purlin_base::types::NodeId;
use purlin_client_core::Address;
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// How long the scenario waits before it starts new clients on the isolated nodes. A node is in
/// read-only mode within 5 s of losing the quorum.
const READ_ONLY_AFTER: Duration = Duration::from_secs(6);

/// The isolated nodes, and the clients that began on them.
pub(super) struct IsolatedMinority {
    pub(super) nodes: Vec<usize>,
    addresses: Vec<Address>,
    /// What each client must achieve to count as having reached the majority.
    goal: ClientGoal,
    /// The clients that connected to an isolated node before the isolation, and must find the
    /// majority.
    clients: Vec<PinnedClient>,
    /// One reader for each isolated node, which keeps fetching from that node.
    probes: Vec<Probe>,
}

impl IsolatedMinority {
    /// Connects clients to the largest possible minority, and cuts it off from the other nodes.
    pub(super) async fn start(testbed: &mut Testbed) -> Result<Self, Error> {
        let mut majority = testbed.test_cluster.numbers();
        let count = (majority.len() - 1) / 2;
        let (first, _) = testbed.targets(FaultKind::PartitionOne).await;
        let mut nodes: Vec<usize> = first.into_iter().take(1).collect();
        majority.retain(|node| !nodes.contains(node));
        // The rest of the minority is drawn from the Raft learners, unless all nodes are voters.
        // The isolated side must lose the metadata quorum, but in a cluster with only three voters,
        // a minority of the nodes could include two of them and so keep the quorum.
        let voters = testbed.voters().await;
        let mut learners = majority.clone();
        learners.retain(|node| !voters.is_empty() && !voters.contains(node));
        let mut candidates = if voters.len() == testbed.test_cluster.nodes.len() {
            majority.clone()
        } else {
            learners
        };
        while nodes.len() < count && !candidates.is_empty() {
            nodes.push(remove_random(&mut candidates, &mut testbed.rng));
        }
        majority.retain(|node| !nodes.contains(node));

        let isolated =
            testbed.test_cluster.nodes.iter().filter(|node| nodes.contains(&node.number));
        let addresses: Vec<Address> =
            isolated.clone().filter_map(|node| Address::parse(node.kafka()).ok()).collect();
        let ids: Vec<NodeId> = isolated.map(|node| NodeId(node.id)).collect();
        let goal = ClientGoal::new(&testbed.world, &ids).await;
        let mut clients = Vec::new();
        for address in &addresses {
            match PinnedClient::connect(&testbed.world, address, &goal).await {
                Ok(client) => clients.push(client),
                Err(error) => {
                    let what = format!("no client could start before the isolation: {error}");
                    testbed.recorder.fault(CAVEAT, what, true);
                }
            }
        }
        let probes =
            addresses.iter().map(|address| Probe::new(&testbed.world, address.clone())).collect();
        for node in &nodes {
            majority.iter().try_for_each(|other| testbed.test_cluster.links.cut(*node, *other))?;
        }
        Ok(Self { nodes, addresses, goal, clients, probes })
    }

    /// Holds the isolation until all clients have found the majority, with a restart of one isolated
    /// node in half of the cases. Returns how many fetches the minority served.
    pub(super) async fn watch(self, testbed: &mut Testbed) -> Result<u64, Error> {
        let Self { nodes, addresses, goal, clients, mut probes } = self;
        let world = testbed.world.clone();
        let restarted = nodes.first().copied().filter(|_| testbed.rng.chance(50));
        let until = Instant::now() + REACH_MAJORITY_MAX;
        let late_clients = || {
            let until = Instant::now() + REACH_MAJORITY_MAX;
            let world = &world;
            let goal = &goal;
            join_all(addresses.iter().map(move |address| join_late(world, address, goal, until)))
        };
        let watching = async {
            let early =
                join_all(clients.into_iter().map(|client| client.reach_majority(&world, until)));
            tokio::join!(early, async {
                sleep(READ_ONLY_AFTER).await;
                late_clients().await
            });
            if let Some(node) = restarted {
                testbed.test_cluster.kill(&[node]).await?;
                testbed.launch(&[node]).await?;
                sleep(READ_ONLY_AFTER).await;
                late_clients().await;
            }
            Ok::<(), Error>(())
        };
        tokio::select! {
            result = watching => result?,
            _ = join_all(probes.iter_mut().map(|probe| probe.run(&world))), if !addresses.is_empty() => {}
        }
        Ok(probes.iter().map(|probe| probe.served).sum())
    }
}
