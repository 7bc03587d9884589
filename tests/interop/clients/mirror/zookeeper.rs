//! An older Apache Kafka with its ZooKeeper.

use super::SMALL;
use crate::common::broker::start_kafka;
use crate::common::pipeline::java_in;
use crate::common::ports::Ports;
use crate::common::shell::Guard;
use crate::common::{scratch, send_signal};
use std::process::Stdio;

pub struct OldKafka {
    /// The broker comes first.
    processes: Vec<Guard>,
    /// The directory of its `pom.xml`.
    project: &'static str,
    folder: tempfile::TempDir,
    ports: Ports,
}

impl OldKafka {
    pub fn start(project: &'static str, settings: &str) -> Self {
        let (ports, folder) = (Ports::reserve(), scratch("old-kafka-"));
        let [_, zookeeper, _] = ports.addresses("127.0.0.1");
        let own = format!(
            "dataDir={}/zookeeper\nclientPortAddress={}\n",
            folder.path().display(),
            zookeeper.replace(':', "\nclientPort=")
        );
        let mut this = Self { processes: Vec::new(), project, folder, ports };
        this.launch("org.apache.zookeeper.server.ZooKeeperServerMain", &zookeeper, &own);
        this.launch_broker(settings);
        this
    }

    pub fn bootstrap(&self) -> String {
        let [kafka, ..] = self.ports.addresses("127.0.0.1");
        kafka
    }

    pub fn restart(&mut self, settings: &str) {
        let mut broker = self.processes.remove(0);
        send_signal(broker.0.id(), rustix::process::Signal::TERM);
        broker.0.wait().unwrap();
        self.launch_broker(settings);
    }

    fn launch_broker(&mut self, settings: &str) {
        let ([kafka, zookeeper, _], dir) =
            (self.ports.addresses("127.0.0.1"), self.folder.path().display());
        let settings = format!(
            "{SMALL}zookeeper.connect={zookeeper}\nlisteners=PLAINTEXT://{kafka}\nlog.dirs={dir}/data\n\
             offsets.topic.replication.factor=1\ntransaction.state.log.replication.factor=1\n\
             transaction.state.log.min.isr=1\nlog.cleaner.dedupe.buffer.size=4194304\n{settings}"
        );
        self.launch("kafka.Kafka", &kafka, &settings);
    }

    fn launch(&mut self, class: &str, address: &str, settings: &str) {
        let (file, mut java) = (self.folder.path().join(class), java_in(self.project, "400m"));
        std::fs::write(&file, settings).unwrap();
        java.args([
            "-Dzookeeper.admin.enableServer=false",
            "-Dzookeeper.jmx.log4j.disable=true",
            class,
        ])
        .arg(file);
        self.processes.insert(0, start_kafka(java.stderr(Stdio::null()), address));
    }
}
