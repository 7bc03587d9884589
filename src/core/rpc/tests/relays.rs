//! Connections through other nodes. A link is broken by giving the caller a wrong address.

use super::super::connect::relay::{RelayRequest, preface, read_preface};
use super::super::{Class, Error, Hop, Payload, Pool};
use super::{LONG, TestNode, caller, node, number};
use purlin_base::env::rng::Seeded;
use purlin_base::types::NodeId;
use std::collections::BTreeMap;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

const NOWHERE: &str = "127.0.0.1:1";

fn route(from: &Pool, target: i32, via: &TestNode) {
    let hop = Hop { node: via.pool.own().node_id, address: via.address.clone() };
    from.set_routes(BTreeMap::from([(NodeId(target), hop)]));
}

#[tokio::test]
async fn calls_pass_through_two_nodes_and_keep_their_caller() {
    let one = caller(1, 1);
    let two = node(2, 2).await;
    let three = node(3, 3).await;
    let four = node(4, 4).await;
    let peer = one.raft(NodeId(4), NOWHERE);
    let query = || peer.vote(Payload::encode(&()), LONG);
    assert!(matches!(query().await, Err(Error::Unreachable { .. })));

    route(&one, 4, &two);
    route(&two.pool, 4, &three);
    route(&three.pool, 4, &four);
    let seen: (Option<NodeId>, String) = query().await.unwrap().decode().unwrap();
    assert_eq!(seen.0, Some(NodeId(1)));
    let large = Payload::encode(&()).with_raw(vec![vec![7; 3 << 20].into()]);
    let echoed = peer.install_snapshot(large, LONG).await.unwrap();
    assert!(echoed.raw().concat() == vec![7; 3 << 20]);

    // Back on its own link, which is still broken.
    one.set_routes(BTreeMap::from([(NodeId(4), Hop { node: NodeId(4), address: NOWHERE.into() })]));
    assert!(matches!(query().await, Err(Error::Unreachable { .. })));
}

#[tokio::test]
async fn a_loop_or_a_missing_route_fails_without_sending_anything() {
    let one = caller(1, 1);
    let two = node(2, 2).await;
    let three = node(3, 3).await;
    route(&one, 4, &two);
    for is_loop in [false, true] {
        if is_loop {
            route(&two.pool, 4, &three);
            route(&three.pool, 4, &two);
        }
        let failed = one.control(NodeId(4), NOWHERE).control(Payload::encode(&1u64), LONG).await;
        let error = failed.unwrap_err();
        assert!(error.is_certainly_not_done(), "{error}");
        assert!(error.to_string().contains("node 2 does not relay"), "{error}");
    }
}

#[tokio::test]
async fn a_ticket_works_once_and_a_guessed_one_never() {
    let one = caller(1, 1);
    let two = node(2, 2).await;
    let order = RelayRequest::new(NodeId(2), Class::Control);
    let ticket = one.direct(NodeId(2), &two.address).ticket(order, LONG).await.unwrap();
    for (ticket, is_valid) in [([0; 16], false), (ticket, true), (ticket, false)] {
        let mut socket = TcpStream::connect(&two.address).await.unwrap();
        socket.write_all(&preface(&ticket, NOWHERE)).await.unwrap();
        assert_eq!(socket.read_u8().await.is_ok(), is_valid);
    }
    let peer = one.control(NodeId(2), &two.address);
    assert_eq!(number(&peer.control(Payload::encode(&1u64), LONG).await.unwrap()), 2);
}

#[tokio::test]
async fn a_damaged_preface_is_rejected_or_read_exactly() {
    let whole = preface(&[9; 16], "host:9192");
    let mut chance = Seeded::new(1);
    for _ in 0..5_000 {
        let mut bytes = whole.clone();
        for _ in 0..chance.below(3) {
            bytes[chance.below(whole.len() as u64) as usize] = chance.next_u64() as u8;
        }
        bytes.truncate(chance.below(2 * whole.len() as u64) as usize);
        let mut rest = &bytes[..];
        match read_preface(&mut rest).await {
            Ok((ticket, rpc)) => assert_eq!([&preface(&ticket, &rpc), rest].concat(), bytes),
            Err(_) => assert_ne!(bytes, whole),
        }
    }
}
