//! A node with seeds creates a cluster only once a majority of them say that they have none.

use crate::common::ports::Ports;
use crate::common::shell::{Guard, run};
use crate::common::wait::eventually;
use crate::common::{Node, node, purlin, scratch, try_http_get};
use std::time::Duration;

/// Machines that share one command line, as in the installation guide.
struct Machines {
    folder: tempfile::TempDir,
    ports: Vec<Ports>,
}

impl Machines {
    fn of(count: usize) -> Self {
        Self { folder: scratch("founding-"), ports: (0..count).map(|_| Ports::reserve()).collect() }
    }

    fn addresses(&self, machine: usize) -> [String; 3] {
        self.ports[machine].addresses("127.0.0.1")
    }

    fn start(&self, machine: usize, how: &str) -> Guard {
        let seeds: Vec<String> =
            (0..self.ports.len()).map(|seed| self.addresses(seed)[1].clone()).collect();
        let data = self.folder.path().join(machine.to_string());
        let mut command =
            Node::in_dir(&data).command_on(&self.ports[machine], &Vec::from_iter(how.split(' ')));
        command.args(["--seed", &seeds.join(","), "--advertise-rpc", &seeds[machine]]);
        node::spawn(&mut command, &data.with_extension("log"))
    }

    /// Returns the first line of the machine's output that has one of these texts.
    fn await_line(&self, machine: usize, texts: &[&str]) -> String {
        eventually(&format!("{texts:?} on machine {machine}"), || {
            let log =
                std::fs::read_to_string(self.folder.path().join(format!("{machine}.log"))).ok()?;
            log.lines().find(|line| texts.iter().any(|text| line.contains(text))).map(str::to_owned)
        })
    }

    fn await_cluster(&self, machine: usize) -> String {
        let ready = self.await_line(machine, &["ready kafka="]);
        ready.rsplit_once("cluster=").expect("a ready line").1.to_owned()
    }

    fn assert_waits(&self, machine: usize) {
        let line = self.await_line(machine, &["waiting for a majority", "ready kafka="]);
        assert!(line.contains("waiting"), "it has created a cluster: {line}");
        let admin = &self.addresses(machine)[2];
        let (status, reason) = try_http_get(admin, "/readyz").expect("the admin port responds");
        assert!(status == 503 && reason.contains("majority of the seeds"), "{status} {reason}");
        assert_eq!(try_http_get(admin, "/livez").expect("it responds").0, 200);
        assert!(!self.folder.path().join(machine.to_string()).exists());
    }

    fn output(&self, machine: usize, line: &str) -> String {
        let mut command = purlin();
        command.args(line.split(' ')).args(["-b", &self.addresses(machine)[0]]);
        run(&mut command, Duration::from_secs(60)).expect("it ends").text()
    }
}

const SHARED: &str = "join --or-start --or-init";

#[test]
#[ignore = "tests/tier long"]
fn a_first_node_on_a_new_disk_waits_for_its_seeds_and_joins_their_cluster() {
    let site = Machines::of(3);
    let first = site.start(0, SHARED);
    site.assert_waits(0);
    // Two of three are a majority.
    let second = site.start(1, SHARED);
    let cluster = site.await_cluster(0);
    let third = site.start(2, SHARED);
    assert_eq!([site.await_cluster(1), site.await_cluster(2)], [&*cluster; 2]);
    eventually("three voters", || {
        (site.output(0, "node list").matches(" voter ").count() == 3).then_some(())
    });
    site.output(0, "topic create orders -r 3");

    drop((first, second, third));
    std::fs::remove_dir_all(site.folder.path().join("0")).expect("the disk is lost");
    let _first = site.start(0, SHARED);
    site.assert_waits(0);
    let _others = [1, 2].map(|machine| site.start(machine, SHARED));
    assert_eq!(site.await_cluster(0), cluster);
    assert!(site.output(0, "topic list").contains("orders"));
}

#[test]
fn a_sole_seed_creates_its_cluster_at_once() {
    for how in [SHARED, "init"] {
        let site = Machines::of(1);
        let _node = site.start(0, how);
        site.await_cluster(0);
    }
}

#[test]
#[ignore = "tests/tier long"]
fn a_node_that_waits_to_join_outlasts_a_late_first_node() {
    let site = Machines::of(2);
    let _second = site.start(1, SHARED);
    assert!(site.await_line(1, &["no node admitted"]).contains("trying again"));
    // The first node has begun to join a cluster that is gone since.
    let data = site.folder.path().join("0");
    std::fs::create_dir(&data).expect("made");
    let mark = "version=1\ndirectory.id=AAAAAAAAQACAAAAAAAAAAA\nseeds=\n";
    std::fs::write(data.join("joining"), mark).expect("written");
    let _first = site.start(0, SHARED);
    assert_eq!(site.await_cluster(0), site.await_cluster(1));
}

#[test]
#[ignore = "tests/tier long"]
fn of_two_nodes_that_would_each_create_a_cluster_only_one_does() {
    let site = Machines::of(2);
    let _first = site.start(0, "init");
    site.assert_waits(0);
    let _second = site.start(1, "init");
    let ends =
        [0, 1].map(|machine| site.await_line(machine, &["ready kafka=", "purlin node join"]));
    assert_eq!(ends.iter().filter(|line| line.starts_with("ready")).count(), 1, "{ends:?}");
}
