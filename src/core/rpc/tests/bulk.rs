//! Calls that their connection polls.

use super::*;
use crate::Error;

fn fetch(session_id: i32) -> FetchRequest {
    FetchRequest { session_id, ..fetch_request(0) }
}

#[tokio::test]
async fn a_fetch_that_waits_delays_no_other_and_ends_with_its_deadline_or_its_caller() {
    let server = node(1, 1).await;
    let bulk = caller(2, 2).bulk(NodeId(1), &server.address);
    let never = fetch(NO_RESPONSE);
    let TestService { calls, dropped, .. } = &*server.service;
    tokio::select! {
        response = bulk.fetch(&never, 100 * LONG) => panic!("{response:?}"),
        () = async {
            until("it has arrived", || calls.load(Ordering::SeqCst) == 1).await;
            assert_eq!(bulk.fetch(&fetch(1), LONG).await.expect("answered").session_id, 2);
        } => {}
    }
    until("it was cancelled", || dropped.load(Ordering::SeqCst) == 1).await;

    let error = bulk.fetch(&never, Duration::from_millis(50)).await.expect_err("no answer");
    assert!(matches!(error, Error::Unknown { .. }), "{error}");
    assert_eq!(bulk.fetch(&fetch(1), LONG).await.expect("answered").session_id, 2);
    let waiting = || calls.load(Ordering::SeqCst) - 2 - dropped.load(Ordering::SeqCst);
    until("it was ended", || waiting() == 0).await;
}

#[tokio::test]
async fn more_fetches_than_a_connection_holds_wait_for_their_turn() {
    let server = node(1, 1).await;
    let bulk = caller(2, 2).bulk(NodeId(1), &server.address);
    let call = async |id| bulk.fetch(&fetch(id), LONG).await.expect("answered").session_id;
    let responses = futures::future::join_all((100..600).map(call)).await;
    assert_eq!(responses, Vec::from_iter(101..601));
}
