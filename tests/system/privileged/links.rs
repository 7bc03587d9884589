//! Broken links under a client with its default timeouts, in network namespaces.

use crate::common::cluster::Cluster;
use crate::common::load::{Plan, Run};
use crate::common::network::{Network, in_own_network};
use crate::common::scratch;
use crate::common::wait::Wait;
use std::process::Command;
use std::sync::Mutex;
use std::time::{Duration, Instant};

const TOPIC: &str = "ledger";
const PARTITIONS: i32 = 12;
const TIMEOUT: Duration = Duration::from_secs(90);

/// Below the 30 s after which the lag limit or the client's timeout would end a stall.
const RESUMES_WITHIN: Duration = Duration::from_secs(25);

/// Each test keeps two cores busy.
static ONE_AT_A_TIME: Mutex<()> = Mutex::new(());

/// Node ids are the numbers of their namespaces.
struct NamespacedCluster {
    network: Network,
    cluster: Cluster,
    run: Run,
}

fn with_cluster(nodes: usize, body: impl FnOnce(&NamespacedCluster)) {
    let _alone = ONE_AT_A_TIME.lock();
    in_own_network(|| {
        let folder = scratch("links-");
        let network = Network::new(nodes);
        let location =
            |node: usize| network.location(node, &folder.path().join(format!("node-{node}")));
        let locations = (1..=nodes).map(location).collect();
        let cluster = Cluster::at(locations).start_cluster();
        assert_eq!(cluster.ids(), (1..=nodes as i32).collect::<Vec<_>>());
        cluster.create_topic(TOPIC, PARTITIONS, 3, &[("min.insync.replicas", "2")]);
        #[cfg(feature = "librdkafka")]
        let load = Plan::new(TOPIC, PARTITIONS).lingering(200);
        #[cfg(not(feature = "librdkafka"))]
        let load = Plan::native(TOPIC, PARTITIONS);
        let run = Run::start(&cluster.clients(), Plan { rate: 200, ..load });
        run.load.wait_for_more(100, TIMEOUT);
        let site = NamespacedCluster { network, cluster, run };
        body(&site);
        let NamespacedCluster { network, mut cluster, run } = site;
        network.heal();
        let errors = run.load.errors();
        run.finish(false).assert_faultless("links");
        assert!(errors.is_empty(), "the client gave up on records: {errors:?}");
        cluster.assert_alive();
    });
}

impl NamespacedCluster {
    fn controller(&self) -> usize {
        self.cluster.controller().expect("a controller") as usize
    }

    /// Starts a fault, and waits until every partition has acknowledged a later write.
    fn survive(&self, name: &str, fault: impl FnOnce(&Network)) {
        fault(&self.network);
        let began = Instant::now();
        self.run.load.wait_for_each(self.run.start.us(), TIMEOUT);
        println!("{name}: writes after {:?}", began.elapsed());
        assert!(began.elapsed() < RESUMES_WITHIN, "{name}:\n{}", self.cluster.logs());
    }

    fn await_health(&self, wanted: &[&str]) {
        let deadline = Wait::up_to(TIMEOUT).every_ms(200).start();
        loop {
            let said = self.cluster.command(&["cluster", "health"]).unwrap_or_else(|said| said);
            if wanted.iter().all(|part| said.contains(part)) {
                return;
            }
            deadline.pause(|| format!("never {wanted:?}:\n{said}"));
        }
    }

    fn heal(&self) {
        self.network.heal();
        self.cluster.wait_in_sync(TIMEOUT);
        self.await_health(&["healthy"]);
        self.cluster.elect_preferred(TIMEOUT);
    }

    /// Adds a firewall rule for what other nodes send to this one's rpc port.
    fn firewall(&self, node: usize, from: &str, action: &str) {
        let rpc = &self.cluster.nodes()[node - 1].ready().rpc;
        let port = rpc.rsplit(':').next().unwrap();
        let rule = format!("add rule inet faults in ip saddr {from} tcp dport {port} {action}");
        let mut nft = Command::new("nsenter");
        nft.args([&format!("--net=/run/netns/n{node}"), "nft", &rule]);
        assert!(nft.status().unwrap().success());
    }
}

#[test]
fn writes_go_around_a_broken_link_and_health_names_it() {
    with_cluster(3, |site| {
        let controller = site.controller();
        let (one, other) = (controller % 3 + 1, (controller + 1) % 3 + 1);
        site.survive("between two nodes", |network| network.cut(one, other));
        let link = format!("node {one} to node {other}");
        site.await_health(&["degraded", &link, &format!("through node {controller}")]);
        site.cluster.wait_in_sync(RESUMES_WITHIN);
        site.cluster.nodes()[one - 1].wait_for_code("link_broken");
        site.heal();

        site.survive("refused between a node and the controller", |_| {
            site.firewall(one, &format!("10.77.0.{controller}"), "reject with tcp reset");
            site.firewall(controller, &format!("10.77.0.{one}"), "reject with tcp reset");
        });
        site.await_health(&[&format!("node {one} to node {controller}")]);
        site.cluster.wait_in_sync(TIMEOUT);
    });
}

#[test]
fn a_leader_without_its_followers_hands_over_and_stays_away() {
    with_cluster(4, |site| {
        let controller = site.controller() as i32;
        let view = site.cluster.view().unwrap();
        let (name, partition) =
            view.iter().find(|(_, one)| !one.replicas.contains(&controller)).unwrap();
        let leader = partition.leader.unwrap();
        let began = Instant::now();
        site.survive("a leader from its followers", |network| {
            let followers = partition.replicas.iter().filter(|id| **id != leader);
            followers.for_each(|id| network.cut(leader as usize, *id as usize));
        });
        let has_moved = |view: &crate::common::cluster::View| {
            view[name].is_whole() && view[name].leader != Some(leader)
        };
        site.cluster.wait_until("another leader", RESUMES_WITHIN, has_moved);
        println!("another leader after {:?}", began.elapsed());
        site.run.load.wait_for_more(600, TIMEOUT);
        site.cluster.wait_until("still another leader", RESUMES_WITHIN, has_moved);
    });
}

fn isolate(site: &NamespacedCluster, node: usize) {
    site.survive(&format!("node {node} isolated"), |network| {
        (1..=3).filter(|other| *other != node).for_each(|other| network.cut(node, other));
    });
    site.heal();
}

fn close_port(site: &NamespacedCluster, node: usize, new_topic: &str) {
    site.cluster.create_topic(new_topic, 3, 3, &[("min.insync.replicas", "1")]);
    site.survive(&format!("port of node {node} closed"), |_| {
        site.firewall(node, "!= 10.77.0.254", "drop");
    });
    site.await_health(&[&format!("node {node}: nodes that respond to this one cannot")]);
    site.cluster.nodes()[node - 1].wait_for_code("rpc_unreachable");
    let others = site.cluster.bootstrap_without(&[node as i32]);
    site.cluster.wait_until_at(&others, "the others in sync", RESUMES_WITHIN, |view| {
        view.values().all(|one| one.leader.is_some() && one.isr.len() == 2)
    });
    site.heal();
}

#[test]
fn clients_leave_a_node_that_is_isolated_or_accepts_no_peers() {
    with_cluster(3, |site| {
        let other = || site.controller() % 3 + 1;
        isolate(site, other());
        close_port(site, site.controller(), "first");
        if crate::runs_every_combination() {
            isolate(site, site.controller());
            close_port(site, other(), "second");
        }
    });
}
