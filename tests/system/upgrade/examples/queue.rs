//! Works off `greetings` as a member of a share group, and ends when its lag is zero. Several
//! instances share the work, whatever the number of partitions.
//!
//! `cargo run --example queue -- [HOST:PORT,…]`

use purlin::client::admin::ConfigChange;
use purlin::client::{Address, Admin, Cluster, ClusterOptions, ShareConsumer, ShareOptions};
use std::error::Error;
use std::io::Write as _;
use std::time::Duration;

const GROUP: &str = "workers";

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let bootstrap = std::env::args().nth(1);
    let bootstrap = Address::parse_list(bootstrap.as_deref().unwrap_or("127.0.0.1:9092"))?;
    let cluster = Cluster::connect(ClusterOptions { bootstrap, ..Default::default() }).await?;
    let admin = Admin::new(cluster.clone());
    // By default, a new share group starts at the end.
    let earliest = ConfigChange::Set("share.auto.offset.reset".into(), "earliest".into());
    admin.alter_group_configs(GROUP, &[earliest], false).await?;

    let options = ShareOptions::new(GROUP, vec!["greetings".into()]);
    let mut consumer = ShareConsumer::join(cluster, options).await?;
    loop {
        let records = consumer.poll(Duration::from_millis(200)).await?;
        for record in &records {
            match std::str::from_utf8(record.value.as_deref().unwrap_or_default()) {
                // No retry can help.
                Err(_) => consumer.reject(record),
                Ok(text) => match writeln!(std::io::stdout(), "{text}") {
                    Ok(()) => consumer.accept(record),
                    Err(_) => consumer.release(record),
                },
            }
        }
        for (ack, error) in consumer.commit().await.failed {
            eprintln!("offset {} may be delivered again: {error}", ack.offset);
        }
        if records.is_empty() {
            let offsets = admin.share_offsets(GROUP).await?;
            if !offsets.is_empty() && offsets.values().all(|offset| offset.lag == Some(0)) {
                break;
            }
        }
    }
    Ok(consumer.close().await.into_result()?)
}
