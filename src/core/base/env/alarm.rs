//! One reusable timer for a deadline that keeps moving later, so that a move costs no timer update.

use std::pin::Pin;
use std::task::Context;
use tokio::time::{Instant, Sleep, sleep_until};

/// A timer that stays set when its deadline moves later. It then fires at the old deadline and is
/// set again, so it may wake its task too soon.
#[derive(Debug, Default)]
pub struct Alarm(Option<Pin<Box<Sleep>>>);

impl Alarm {
    /// Whether `deadline` has passed. If not, the task is woken by then.
    pub fn has_passed(&mut self, deadline: Instant, cx: &mut Context<'_>) -> bool {
        let sleep = self.0.get_or_insert_with(|| Box::pin(sleep_until(deadline)));
        if deadline < sleep.deadline() {
            sleep.as_mut().reset(deadline);
        }
        while sleep.as_mut().poll(cx).is_ready() {
            if sleep.deadline() == deadline {
                return true;
            }
            sleep.as_mut().reset(deadline);
        }
        false
    }

    /// Waits until `deadline` has passed.
    pub async fn until(&mut self, deadline: Instant) {
        use std::task::Poll::{Pending, Ready};
        std::future::poll_fn(|cx| if self.has_passed(deadline, cx) { Ready(()) } else { Pending })
            .await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt as _;
    use std::time::Duration;

    #[tokio::test(start_paused = true)]
    async fn only_the_last_deadline_counts() {
        let mut alarm = Alarm::default();
        for seconds in [[1, 5], [5, 1]] {
            let [first, last] =
                seconds.map(|seconds| Instant::now() + Duration::from_secs(seconds));
            assert_eq!(alarm.until(first).now_or_never(), None);
            alarm.until(last).await;
            assert_eq!(Instant::now(), last);
        }
    }
}
