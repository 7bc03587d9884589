//! Thousands of connections to a node in this process. Both ends count against its limit of open
//! files, so this needs more than plain `cargo test` may assume.

use crate::common::rss_bytes;
use crate::common::wire::{TestNode, batch, fetch_request, row_of};
use purlin_base::protocol::ErrorCode;
use std::net::TcpStream;

// CI has this in `five_thousand_idle_connections_cost_little_and_stop_nobody` and `half_frames_hold_no_memory`.
#[test]
fn soak_idle_connections_by_the_thousand_and_slow_ones_among_them() {
    const IDLE: usize = 5_000;
    let node = TestNode::start(&[]);
    let mut honest = node.client();
    let topic = honest.create_named("honest", 1, &[]);
    let before = rss_bytes(std::process::id());
    let crowd: Vec<TcpStream> = (0..IDLE)
        .map(|n| {
            let stream = TcpStream::connect(node.address()).unwrap_or_else(|error| {
                panic!("connection {n}: {error}; this test needs 12,000 open files (ulimit -n)")
            });
            if n % 5 == 0 {
                // The start of a request of 100 MiB that never goes on.
                use std::io::Write as _;
                (&stream).write_all(&[6, 64, 0, 0, 0, 0, 0, 9, 0]).expect("sent");
            }
            stream
        })
        .collect();
    for n in 0..50 {
        let row = honest.produce(&topic, batch(&["still here"]));
        assert_eq!((row.error_code, row.base_offset.0), (ErrorCode::None, n));
        let mut newcomer = node.client();
        let row = row_of(&newcomer.call(&fetch_request(&topic, 0), 12));
        assert_eq!(row.high_watermark.0, n + 1);
    }
    let grown = rss_bytes(std::process::id()).saturating_sub(before);
    println!("{IDLE} connections took {} KiB each", grown / IDLE as u64 / 1024);
    // The clients in this process count too; the suite `hostile` measures a node alone.
    assert!(grown < 400 << 20, "{grown} bytes for {IDLE} connections");
    drop(crowd);
}
