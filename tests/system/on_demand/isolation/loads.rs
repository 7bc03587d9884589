//! The neighbours.

use crate::common::msg;
use crate::common::neighbours::{
    self, connect, frozen_readers, megabyte, records, wide_fetch, write,
};
use crate::common::share::{ACCEPT, Queue, RELEASE, acks, delete_records, row_of};
use crate::common::wire::{Client, Topic, eventually, idempotent};
use purlin_base::protocol::records::Compression;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::thread::sleep;
use std::time::Duration;

pub const BACKLOG_BATCHES: i32 = 20;

/// What one thread repeats. It gets a number that no other call gets.
pub type Step<'a> = Box<dyn FnMut(u64) + Send + 'a>;

/// `None` if the broker lacks the feature.
type Steps<'a> = Option<Vec<Step<'a>>>;
type Load = for<'a> fn(&'a Scene<'a>) -> Steps<'a>;

pub struct Scene<'a> {
    pub address: &'a str,
    pub admin: Option<&'a str>,
    pub data: PathBuf,
    pub backlog: Topic,
}

pub const LOADS: [(&str, Load); 9] = [
    ("Write flood", flood),
    ("Frozen readers", frozen),
    ("Cold readers", cold),
    ("5,000 connections", connections),
    ("Group churn", groups),
    ("Producer-id churn", producers),
    ("Costly validation", validation),
    ("Searches", searches),
    ("Deep queue", queue),
];

impl Scene<'_> {
    /// Four clients that repeat `step`.
    fn clients<'a>(&self, step: impl Fn(&mut Client, u64) + Clone + Send + 'a) -> Steps<'a> {
        let one = |_| {
            let (mut client, step) = (connect(self.address), step.clone());
            Box::new(move |number| step(&mut client, number)) as Step<'a>
        };
        Some((0..4).map(one).collect())
    }

    fn topic(&self, name: &str) -> Topic {
        let mut client = connect(self.address);
        let topic = client.create_named(name, 1, &[]);
        eventually(|| client.fetch(&topic, 0).error_code.is_ok().then_some(()));
        topic
    }
}

fn flood<'a>(scene: &'a Scene<'_>) -> Steps<'a> {
    let (topic, batch) = (scene.topic("flood"), megabyte());
    scene.clients(move |client, number| {
        assert!(write(client, &topic, 0, &batch).is_ok());
        // Bounds the disk space.
        if number % 5000 == 4999 {
            delete_records(client, &topic, -1, 30_000);
        }
    })
}

/// One more freezes every 250 ms.
fn frozen<'a>(scene: &'a Scene<'_>) -> Steps<'a> {
    let mut readers = frozen_readers(scene.address, &scene.backlog, 8);
    Some(vec![Box::new(move |_| {
        readers.extend(frozen_readers(scene.address, &scene.backlog, 1));
        sleep(Duration::from_millis(250));
    })])
}

fn evict_backlog(dir: &Path) {
    for path in std::fs::read_dir(dir).unwrap().map(|it| it.unwrap().path()) {
        if path.is_dir() {
            evict_backlog(&path);
        } else if path.to_string_lossy().contains("/backlog-")
            && let Ok(file) = std::fs::File::open(path)
        {
            rustix::fs::fadvise(file, 0, None, rustix::fs::Advice::DontNeed).unwrap();
        }
    }
}

fn cold<'a>(scene: &'a Scene<'_>) -> Steps<'a> {
    scene.clients(|client, number| {
        let batch = number as i64 % i64::from(BACKLOG_BATCHES);
        if batch == 0 {
            evict_backlog(&scene.data);
        }
        client.call(&wide_fetch(&scene.backlog, 100 * batch), 12);
    })
}

/// Each sends a request about once a second.
fn connections<'a>(scene: &'a Scene<'_>) -> Steps<'a> {
    let request = msg!(metadata::MetadataRequest { topics: Some(Vec::new()) });
    let open = |_| {
        let mut client = connect(scene.address);
        client.call(&request, 12);
        client
    };
    let mut clients = Vec::from_iter((0..5000).map(open));
    Some(vec![Box::new(move |number| {
        clients[number as usize % 5000].call(&request, 12);
        sleep(Duration::from_micros(50));
    })])
}

/// Each step leaves a new group with an offset and a silent member.
fn groups<'a>(scene: &'a Scene<'_>) -> Steps<'a> {
    let (name, mut client) = (scene.topic("groups").name, connect(scene.address));
    let find = msg!(find_coordinator::FindCoordinatorRequest { key: "g".into() });
    eventually(|| client.call(&find, 3).error_code.is_ok().then_some(()));
    scene.clients(move |client, number| {
        let group = format!("group-{number}");
        let topics = vec![msg!(offset_commit::OffsetCommitTopic {
            name: name.clone(),
            partitions: vec![Default::default()]
        })];
        client.call(
            &msg!(offset_commit::OffsetCommitRequest { group_id: group.as_str().into(), topics }),
            8,
        );
        let join = msg!(consumer_group_heartbeat::ConsumerGroupHeartbeatRequest {
            group_id: group.into(),
            member_id: "m".into(),
            rebalance_timeout_ms: 30_000,
            subscribed_topic_names: Some(vec![name.clone()]),
            topic_partitions: Some(Vec::new()),
        });
        client.call(&join, 1);
    })
}

fn producers<'a>(scene: &'a Scene<'_>) -> Steps<'a> {
    let topic = scene.topic("producers");
    scene.clients(move |client, _| {
        let init = msg!(init_producer_id::InitProducerIdRequest { transactional_id: None });
        let id = client.call(&init, 4).producer_id;
        write(client, &topic, 0, &idempotent(id, 0, 0, 1));
    })
}

fn validation<'a>(scene: &'a Scene<'_>) -> Steps<'a> {
    scene.admin?;
    let kinds = [
        neighbours::costly_json,
        neighbours::huge_protobuf,
        neighbours::huge_json,
        neighbours::huge_avro,
    ];
    let batches = kinds.map(|kind| kind(&mut connect(scene.address)));
    scene.clients(move |client, number| {
        let (topic, batch) = &batches[number as usize % batches.len()];
        write(client, topic, 0, batch);
    })
}

fn searches<'a>(scene: &'a Scene<'_>) -> Steps<'a> {
    let (admin, body) = (scene.admin?, r#"{"text":"absent"}"#);
    let head = "POST /api/v1/topics/backlog/search HTTP/1.0\r\nHost: localhost\r\nContent-Type: application/json";
    scene.clients(move |_, _| {
        let (mut stream, mut response) = (TcpStream::connect(admin).unwrap(), String::new());
        write!(stream, "{head}\r\nContent-Length: {}\r\n\r\n{body}", body.len()).unwrap();
        stream.read_to_string(&mut response).unwrap();
        assert!(["200", "429"].contains(&&response[9..12]), "{response}");
    })
}

/// Ten million jobs, and four workers that release every other fetch.
fn queue<'a>(scene: &'a Scene<'_>) -> Steps<'a> {
    let mut queue = Queue::on(connect(scene.address), scene.topic("jobs"), &[]);
    let batch = records(Compression::None, 1000, b"a job");
    (0..10_000).for_each(|_| queue.produce(batch.clone()));
    let worker = |_| {
        let mut member = queue.member_on(connect(scene.address));
        Box::new(move |number: u64| {
            let request = member.fetch_request(100, 100);
            let kind = [if number.is_multiple_of(2) { ACCEPT } else { RELEASE }];
            for range in row_of(&member.call(&request)).acquired_records {
                member.try_ack(&[acks(range.first_offset.0..range.last_offset.0 + 1, &kind)]);
            }
        }) as Step<'a>
    };
    Some((0..4).map(worker).collect())
}
