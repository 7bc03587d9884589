//! Reads `greetings` to its end in a consumer group. The next run continues from there.
//!
//! `cargo run --example consumer -- [HOST:PORT,…]`

use purlin::client::group::Next;
use purlin::client::{Address, Cluster, ClusterOptions, GroupConsumer, GroupOptions};
use std::error::Error;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let bootstrap = std::env::args().nth(1);
    let bootstrap = Address::parse_list(bootstrap.as_deref().unwrap_or("127.0.0.1:9092"))?;
    let cluster = Cluster::connect(ClusterOptions { bootstrap, ..Default::default() }).await?;
    let options = GroupOptions {
        group: "greeters".into(),
        topics: vec!["greetings".into()],
        exit_at_end: true,
        ..Default::default()
    };
    let mut consumer = GroupConsumer::join(cluster, options).await?;
    loop {
        match consumer.next().await? {
            Next::Records(batch) => {
                for record in batch {
                    println!("{}", String::from_utf8_lossy(&record?.value.unwrap_or_default()));
                }
                // Only records marked as done are committed: at-least-once processing.
                consumer.done();
            }
            // An application that buffers records would finish them here.
            Next::Revoking => {}
            Next::End => break,
        }
    }
    consumer.close().await?;
    Ok(())
}
