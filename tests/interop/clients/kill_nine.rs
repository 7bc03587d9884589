//! Kill -9 in the middle of an idempotent `acks=all` stream by librdkafka, again and again: what
//! was acknowledged is there once, where it was acknowledged, and in order.
//!
//! `PURLIN_KILLS` and `PURLIN_KILL_RECORDS` change how often and how much; `PURLIN_TEST_SEED` the
//! moments. `PURLIN_TEST_AGAINST=kafka` runs the same against Apache Kafka.

use crate::common::broker::Broker;
use crate::common::cluster::block_on;
use crate::common::data::Chance;
use crate::common::load::librdkafka::{quiet_admin, read_all};
use crate::common::load::{History, Load, Plan, Start};
use crate::common::setting;
use rdkafka::admin::{AdminOptions, NewTopic, TopicReplication};
use std::time::{Duration, Instant};

const TOPIC: &str = "payments";
const PARTITIONS: i32 = 4;

/// Records a second that are offered: more than a debug build takes, so that batches are full.
const RATE: u64 = 50_000;

/// How long the stream may stand still before the test gives up.
const STALL_LIMIT: Duration = Duration::from_secs(90);

fn create_topic(bootstrap: &str) {
    let topic = NewTopic::new(TOPIC, PARTITIONS, TopicReplication::Fixed(1));
    let admin = quiet_admin(bootstrap);
    let made = block_on(admin.create_topics([&topic], &AdminOptions::new())).expect("an answer");
    made.into_iter().for_each(|one| drop(one.unwrap_or_else(|error| panic!("{error:?}"))));
}

fn plan() -> Plan {
    let settings = [
        ("linger.ms", "5"),
        ("batch.num.messages", "500"),
        ("queue.buffering.max.messages", "20000"),
        ("message.timeout.ms", "300000"),
        ("retry.backoff.ms", "50"),
    ];
    let settings = settings.map(|(key, value)| (key.to_owned(), value.to_owned())).to_vec();
    Plan { rate: RATE, value_bytes: 150, settings, ..Plan::new(TOPIC, PARTITIONS) }
}

// CI has this in `nothing_acknowledged_is_lost_when_all_nodes_lose_power_at_once` and
// `the_last_value_of_every_key_survives_kill_nine_while_cleaning`.
#[test]
fn soak_what_was_acknowledged_survives_kill_nine_once_and_in_order() {
    let kills = setting("PURLIN_KILLS", 6);
    let count = setting("PURLIN_KILL_RECORDS", 60_000);
    let seed = crate::seed::get(1);
    println!("PURLIN_TEST_SEED={seed} PURLIN_KILLS={kills} PURLIN_KILL_RECORDS={count}");
    let mut chance = Chance::new(seed);

    let mut broker = Broker::start();
    create_topic(broker.bootstrap());
    let started = Instant::now();
    let load = Load::start(broker.bootstrap(), plan(), Start::now());
    let step = count / (kills + 1);
    for kill in 1..=kills {
        load.wait_for_more(step - chance.below(step / 2), STALL_LIMIT);
        broker.kill_nine();
        let at = load.acknowledged();
        std::thread::sleep(Duration::from_millis(chance.below(100)));
        let down = Instant::now();
        broker.restart();
        println!(
            "kill {kill:2} at {at:7} acknowledged, ready again in {} ms",
            down.elapsed().as_millis()
        );
    }
    load.wait_for_more(step, STALL_LIMIT);
    let errors = load.errors();
    let sent = load.stop();
    println!("{kills} kills, {:.1} s", started.elapsed().as_secs_f64());
    assert!(errors.is_empty(), "librdkafka gave up on records: {errors:?}");
    let open = sent.iter().find(|sent| !sent.is_acknowledged());
    assert!(open.is_none(), "of {} records, one has no place: {open:?}", sent.len());
    let end = read_all(broker.bootstrap(), TOPIC, PARTITIONS);
    History { sent, end, ..History::default() }.assert_faultless("kill -9");
}
