//! Creates the topic `greetings`, changes its retention, and describes it.
//!
//! `cargo run --example admin -- [HOST:PORT,…]`

use purlin::client::admin::{ConfigChange, NewTopic, Resource};
use purlin::client::{Address, Admin, Cluster, ClusterOptions};
use std::error::Error;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let bootstrap = std::env::args().nth(1);
    let bootstrap = Address::parse_list(bootstrap.as_deref().unwrap_or("127.0.0.1:9092"))?;
    let cluster = Cluster::connect(ClusterOptions { bootstrap, ..Default::default() }).await?;
    let admin = Admin::new(cluster);

    let validate_only = false;
    let topic = NewTopic { name: "greetings".into(), partitions: Some(3), ..Default::default() };
    admin.create_topic(&topic, validate_only).await?;

    let one_day = ConfigChange::Set("retention.ms".into(), "86400000".into());
    admin.alter_configs(&Resource::Topic(topic.name.clone()), &[one_day], validate_only).await?;

    for (index, partition) in admin.topic(&topic.name).await?.partitions.iter().enumerate() {
        println!("partition {index}: leader {:?}, ISR {:?}", partition.leader, partition.isr);
    }
    Ok(())
}
