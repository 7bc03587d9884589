//! The topic `jobs` on real nodes, with a share group of raw clients and the topic `dlq.jobs`.

use crate::common::cluster::Cluster;
use crate::common::share::{self, Member, OK, ONE_SHARD, Queue, REJECT, http_get, records_in};
use crate::common::wire::{Client, eventually, now};
use bytes::Bytes;
use purlin_base::protocol::records::{BatchBuilder, Compression, Header, Record};
use std::net::SocketAddr;

pub(super) const LETTERS: [(&str, &str); 2] = [
    ("errors.deadletterqueue.topic.name", "dlq.jobs"),
    ("errors.deadletterqueue.copy.record.enable", "true"),
];

pub(super) const ORDERED: (&str, &str) = ("purlin.share.ordering", "key");
pub(super) const DELAYS: (&str, &str) = ("purlin.share.delay.enable", "true");
pub(super) const LONG_BACKOFF: (&str, &str) = ("purlin.share.retry.backoff.ms", "300000");
pub(super) const HOUR_MS: i64 = 3_600_000;

pub(super) struct Jobs {
    pub(super) cluster: Cluster,
    pub(super) queue: Queue,
}

/// One batch of keys, values and delivery times.
pub(super) fn batch<'a>(
    compression: Compression,
    records: impl IntoIterator<Item = (&'a str, &'a [u8], Option<String>)>,
) -> Bytes {
    let mut builder = BatchBuilder::new(compression);
    for (key, value, at) in records {
        let header =
            at.map(|at| Header { key: "purlin-deliver-at".into(), value: Some(at.into()) });
        builder.append(
            now(),
            Some(key.as_bytes()),
            Some(value).filter(|it| !it.is_empty()),
            header.as_slice(),
        );
    }
    builder.build()
}

/// Bytes that do not compress.
pub(super) fn noise(len: usize) -> Vec<u8> {
    let states = std::iter::successors(Some(1_u64), |it| {
        Some(it.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1))
    });
    states.map(|it| (it >> 56) as u8).take(len).collect()
}

impl Jobs {
    pub(super) fn start(
        nodes: usize,
        topic_configs: &[(&str, &str)],
        configs: &[(&str, &str)],
    ) -> Self {
        Self::start_with(nodes, &[], topic_configs, configs)
    }

    pub(super) fn start_with(
        nodes: usize,
        more_settings: &[(&str, &str)],
        topic_configs: &[(&str, &str)],
        configs: &[(&str, &str)],
    ) -> Self {
        let settings = [
            ("log.retention.check.interval.ms", "200"),
            ("log.cleaner.backoff.ms", "200"),
            ("auto.leader.rebalance.enable", "false"),
            ("transaction.state.log.num.partitions", "1"),
            ("group.share.record.lock.duration.ms", "60000"),
        ];
        let flags = Vec::from_iter(
            ONE_SHARD
                .iter()
                .chain(&settings)
                .chain(more_settings)
                .map(|(key, value)| format!("--set={key}={value}")),
        );
        let cluster = Cluster::start_with(nodes, &Vec::from_iter(flags.iter().map(String::as_str)));
        cluster.create_topic("dlq.jobs", 1, 1, &[("errors.deadletterqueue.group.enable", "true")]);
        let mut client = Client::connect(cluster.clients()[0].1.parse().expect("an address"));
        let topic = client.create_named("jobs", 1, topic_configs);
        let mut queue = Queue { client, group: "workers".into(), topic };
        queue.configure(configs);
        queue.client = Client::connect(queue.coordinator());
        queue.seek(0);
        Self { cluster, queue }
    }

    pub(super) fn client(&self, node: i32) -> Client {
        let (_, address) =
            self.cluster.clients().into_iter().find(|it| it.0 == node).expect("a node");
        Client::connect(address.parse().expect("an address"))
    }

    pub(super) fn member(&self, node: i32) -> Member {
        self.queue.member_on(self.client(node))
    }

    pub(super) fn admin(&self) -> SocketAddr {
        self.cluster.nodes()[0].ready().admin.parse().expect("an address")
    }

    pub(super) fn expect_finding(&self, text: &str) {
        eventually(|| http_get(self.admin(), "/healthz").contains(text).then_some(()));
    }

    pub(super) fn expect_no_finding(&self, text: &str) {
        eventually(|| (!http_get(self.admin(), "/healthz").contains(text)).then_some(()));
    }

    /// Of a single node.
    pub(super) fn crash_and_restart(&mut self) {
        self.cluster.node(1).kill_nine();
        self.cluster.restart(1);
        self.queue.client = self.client(1);
        share::offset_at(&mut self.queue.client, &self.queue.topic, -1);
    }

    /// One batch with a job of each key, which is due so much later.
    pub(super) fn add_delayed(&mut self, keys: impl IntoIterator<Item: ToString>, delay_ms: i64) {
        let keys = Vec::from_iter(keys.into_iter().map(|key| key.to_string()));
        let due = Some((now().0 + delay_ms).to_string());
        self.queue.produce(batch(
            Compression::None,
            keys.iter().map(|key| (&**key, &b"job"[..], due.clone())),
        ));
    }

    /// An empty value is a tombstone.
    pub(super) fn add(&mut self, key: &str, value: &[u8]) {
        self.queue.produce(batch(Compression::None, [(key, value, None)]));
    }

    /// Makes the first of `replicas` the leader.
    pub(super) fn assign_replicas(&self, replicas: &str) {
        self.cluster.output(&format!("partition reassign jobs --to {replicas}"));
        self.cluster.elect_preferred(super::TIMEOUT);
        let mut leader = self.client(replicas[..1].parse().expect("a node"));
        eventually(|| (leader.fetch(&self.queue.topic, 0).error_code == OK).then_some(()));
    }

    /// Acknowledges the next `count` records.
    pub(super) fn work(member: &mut Member, mut count: i64, kind: i8) {
        while count > 0 {
            for (offsets, _) in eventually(|| {
                Some(member.poll(count.min(2_000) as i32)).filter(|it| !it.is_empty())
            }) {
                count -= offsets.end - offsets.start;
                member.ack(offsets, kind);
            }
        }
    }

    /// Rejects the first `count` records, and waits for their letters.
    pub(super) fn reject(&mut self, count: i64) {
        Self::work(&mut self.member(1), count, REJECT);
        self.cluster.output(&format!("consume dlq.jobs --from-beginning -n {count} -f %o"));
    }

    /// The records from an offset on, committed or not.
    pub(super) fn records(&mut self, mut from: i64) -> Vec<Record> {
        let (Queue { client, topic, .. }, mut all) = (&mut self.queue, Vec::new());
        while from < share::offset_at(client, topic, -1) {
            for (offset, record) in records_in(&client.fetch(topic, from).records.expect("records"))
            {
                from = offset + 1;
                all.push(record);
            }
        }
        all
    }
}
