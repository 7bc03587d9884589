//! A second cluster that mirrors the workload, while its own nodes are killed and the mirror is paused.
//!
//! Its replicas are checked as followers of the first cluster. After the last write it is promoted,
//! and must hold everything.

use super::backups::{Failure, connect_to_target};
use super::commands::Tools;
use super::readers::bounds;
use super::scan::Replica;
use super::{PARTITIONS, Run};
use crate::check::{BAD_MIRROR, Event, Reading, Source};
use crate::child::Running;
use crate::workload::patiently;
use purlin_client_core::{Address, Admin, Cluster, Error};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

const NODES: u64 = 3;

#[derive(Debug)]
pub(super) struct Standby {
    tools: Tools,
    settings: Vec<String>,
    nodes: BTreeMap<u64, (Running, [Address; 2])>,
    /// Since when all its nodes have known that the copy of the unlimited topic is protected.
    pub(super) protected_since: Option<i64>,
}

impl Standby {
    pub(super) async fn connect(&self) -> Result<Arc<Cluster>, Error> {
        connect_to_target(self.nodes[&0].1[0].clone()).await
    }

    /// Starts a node on new ports, after killing it if it runs.
    async fn start(&mut self, number: u64) -> Result<(), Failure> {
        let has_run = self.nodes.remove(&number).is_some();
        let name = format!("standby-{number}");
        let data = self.tools.data_dir(&name);
        let any = "127.0.0.1:0";
        let seeds = self.addresses(1);
        let mut words = if self.nodes.is_empty() {
            vec!["node", "init"]
        } else {
            vec!["node", if has_run { "start" } else { "join" }, "--seed", &seeds]
        };
        words.extend(["--data-dir", &data, "--kafka", any, "--rpc", any, "--admin", any]);
        words.extend(self.settings.iter().flat_map(|setting| ["--set", setting]));
        if has_run {
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        self.nodes.insert(number, self.tools.start_node(&name, &words).await?);
        Ok(())
    }

    fn addresses(&self, port: usize) -> String {
        Vec::from_iter(self.nodes.values().map(|node| node.1[port].to_string())).join(",")
    }

    async fn mirror(&self, verb: &str, flags: &[&str]) -> Result<(), Failure> {
        let done = self
            .tools
            .run(
                "mirror",
                &[&["mirror", verb, "standby", "-b", &self.addresses(0)], flags].concat(),
            )
            .await;
        if done.code == Some(0) {
            Ok(())
        } else {
            Err(format!("mirror {verb}: {}", done.said()).into())
        }
    }

    pub(super) async fn mirror_until(
        &self,
        verb: &str,
        flags: &[&str],
        until: Instant,
    ) -> Result<(), Failure> {
        patiently(until, Duration::from_secs(1), || self.mirror(verb, flags)).await
    }
}

impl Run {
    pub(super) async fn keep_standby(self) {
        let mut standby = Standby {
            tools: self.state.tools.clone(),
            settings: self.state.swarm.node_settings(),
            nodes: BTreeMap::new(),
            protected_since: None,
        };
        if let Err(error) = self.disturb(&mut standby).await {
            return self.world.recorder.fault(BAD_MIRROR, error.to_string(), true);
        }
        self.known().standby = Some(standby);
    }

    async fn disturb(&self, standby: &mut Standby) -> Result<(), Failure> {
        for number in 0..NODES {
            standby.start(number).await?;
        }
        let tools = &self.state.tools;
        let topics =
            Vec::from_iter(self.lasting_topics().into_iter().map(|topic| topic.name)).join(",");
        let mut flags = vec!["--from", &tools.bootstrap, "--topic", &topics];
        flags.extend(
            tools
                .command_config
                .iter()
                .filter_map(|path| path.to_str())
                .flat_map(|path| ["--from-config", path]),
        );
        let soon = || Instant::now() + Duration::from_secs(120);
        standby.mirror_until("create", &flags, soon()).await?;
        self.protect(standby, soon()).await?;
        let mut chance = self.chance();
        while self.rest(3_000 + chance.below(6_000)).await {
            // Faults may keep a replica from being read.
            let _ = self.read_standby(standby, Source::Follower).await;
            let _ = self.read_protected(standby).await;
            if chance.chance(25) {
                match standby.protected_since {
                    Some(_) => self.lift_protection(standby, soon()).await?,
                    None => self.protect(standby, soon()).await?,
                }
            }
            if chance.chance(70) {
                standby.start(chance.below(NODES)).await?;
                self.reached("standby node killed");
                continue;
            }
            standby.mirror_until("pause", &[], soon()).await?;
            self.rest(chance.below(20_000)).await;
            standby.mirror_until("resume", &[], soon()).await?;
            self.reached("mirror paused");
        }
        Ok(())
    }

    pub(super) async fn promote_standby(&self, within: Duration) {
        let standby = self.known().standby.take();
        let promote = async {
            let mut standby = standby.ok_or("the standby did not start")?;
            self.end_protection(&mut standby, Instant::now() + within).await?;
            let until = Instant::now() + within;
            // Faults give the first cluster's nodes other settings.
            standby.mirror_until("promote", &["--waive", "setting:*"], until).await?;
            standby.mirror("verify", &[]).await?;
            let read = || self.read_standby(&standby, Source::Final);
            patiently(until, Duration::from_millis(200), read).await?;
            let admin = Admin::new(standby.connect().await?);
            for group in self.groups() {
                self.read_group(&admin, &group, Some(("the standby", &(self.now()..self.now()))))
                    .await?;
            }
            Ok::<_, Failure>(())
        };
        match promote.await {
            Ok(()) => self.reached("standby promoted"),
            Err(error) => self.world.recorder.fault(BAD_MIRROR, error.to_string(), true),
        }
    }

    async fn read_standby(&self, standby: &Standby, source: Source) -> Result<(), Failure> {
        let cluster = standby.connect().await?;
        // A compacted copy is only promised to be whole once it has caught up, and has been compared.
        for topic in self
            .lasting_topics()
            .iter()
            .filter(|topic| source == Source::Final || !topic.role.is_compacted())
        {
            let info = cluster.require_topic(&topic.name).await?;
            for (index, partition) in (0..PARTITIONS).zip(&info.partitions) {
                let place = topic.place(index);
                let began = self.now();
                let bounds = bounds(&cluster, &place).await?;
                for node in &partition.replicas {
                    let scan =
                        Replica::on(&cluster, *node, topic, index).await?.scan(&bounds).await?;
                    if source == Source::Final && scan.end < bounds.end {
                        return Err(format!("node {node} of the standby stays behind").into());
                    }
                    self.note(&Event::Read(Reading {
                        observer: format!("node {node} of the standby"),
                        source,
                        place: place.clone(),
                        began,
                        ended: self.now(),
                        start: scan.start,
                        end: scan.end,
                        records: scan.records,
                    }));
                }
            }
        }
        self.reached("standby read");
        Ok(())
    }
}
