//! Lets a client close its sending side after a request, as `nc` and `socat` do.
//!
//! hyper takes that for a client that has left, and drops the request. That is right for a long
//! poll, so hyper's own option, which applies to all requests, is not used. For other requests, the
//! end of the input is hidden from hyper until the response is written.

use purlin_base::env::sync::Mutex;
use std::task::{Context, Waker};

#[derive(Default)]
pub(super) struct HalfClose(Mutex<State>);

#[derive(Default)]
struct State {
    hides_end: bool,
    /// The connection's task, once an end was hidden from it.
    reader: Option<Waker>,
}

impl HalfClose {
    pub(super) fn begin_request(&self, hides_end: bool) {
        match hides_end {
            true => self.0.lock().hides_end = true,
            false => self.reveal(),
        }
    }

    /// Whether a read that has met the end of the input should wait instead.
    pub(super) fn hides_end(&self, context: &Context<'_>) -> bool {
        let mut state = self.0.lock();
        if state.hides_end {
            state.reader = Some(context.waker().clone());
        }
        state.hides_end
    }

    /// Notes that the request's body waits for bytes. If the input has ended, they will never come.
    pub(super) fn body_waits(&self) {
        if self.0.lock().reader.is_some() {
            self.reveal();
        }
    }

    /// Lets hyper see the end of the input.
    pub(super) fn reveal(&self) {
        let State { reader, .. } = std::mem::take(&mut *self.0.lock());
        if let Some(reader) = reader {
            reader.wake();
        }
    }
}
