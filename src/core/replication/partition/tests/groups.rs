//! The one waiter of a request.

use super::*;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, Wake, Waker};

#[derive(Default)]
struct Wakes(AtomicUsize);

impl Wake for Wakes {
    fn wake(self: Arc<Self>) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }
}

fn group_of(fixtures: &[Fixture]) -> Group {
    let mut group = Group::default();
    for fixture in fixtures {
        let written = group.append(&fixture.partition, batch(None, &["a"]).into(), Acks::All, None);
        assert!(written.expect("appended").waits);
    }
    group
}

#[tokio::test]
async fn a_request_is_woken_once_and_each_partition_has_its_own_outcome() {
    let fixtures = [(); 3].map(|()| Fixture::led());
    let wakes = Arc::new(Wakes::default());
    let waker = Waker::from(Arc::clone(&wakes));
    let mut commit = std::pin::pin!(group_of(&fixtures).commit(soon()));
    let mut poll = || commit.as_mut().poll(&mut Context::from_waker(&waker));
    assert!(poll().is_pending());
    fixtures[2].flusher.flush_waiting();
    fixtures[1].lead(4);
    assert_eq!(wakes.0.load(Ordering::Relaxed), 0);
    fixtures[0].flusher.flush_waiting();
    assert_eq!(wakes.0.load(Ordering::Relaxed), 1);
    let Poll::Ready(outcomes) = poll() else { panic!("all have an outcome") };
    let outcomes = Vec::from_iter(outcomes);
    assert!(matches!(outcomes[..], [Ok(()), Err(Error::NotLeader), Ok(())]), "{outcomes:?}");
}

#[tokio::test(start_paused = true)]
async fn a_stuck_partition_times_out_alone_and_hides_no_other() {
    let fixtures = [(); 2].map(|()| Fixture::led());
    let group = group_of(&fixtures);
    fixtures[1].flusher.flush_waiting();
    assert_eq!(fixtures[1].offsets().high_watermark, Offset(1));
    let outcomes = Vec::from_iter(group.commit(soon()).await);
    assert!(matches!(outcomes[..], [Err(Error::Timeout), Ok(())]), "{outcomes:?}");
    assert_eq!(fixtures[0].partition.lock().waiters.len(), 0);
}

#[test]
fn a_request_that_is_given_up_leaves_the_waits_of_others() {
    let fixtures = [Fixture::led()];
    let [first, second] = [(); 2].map(|()| group_of(&fixtures));
    drop(first);
    assert_eq!(fixtures[0].partition.lock().waiters.len(), 1);
    drop(second);
    assert_eq!(fixtures[0].partition.lock().waiters.len(), 0);
}
