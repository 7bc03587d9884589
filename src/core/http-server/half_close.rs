//! Lets a client close its sending side after a request, as `nc` and `socat` do.
//!
//! hyper treats such a half-close as a disconnect, and drops the request. Dropping is right for a
//! long poll, so hyper's `half_close` option, which would keep every request running, is not used.
//! For other requests, the end of the input is hidden from hyper until the response is written.

use purlin_base::env::sync::Mutex;
use std::task::{Context, Waker};

/// Decides whether hyper may see the end of a connection's input yet.
#[derive(Default)]
pub(super) struct HalfClose(Mutex<State>);

#[derive(Default)]
struct State {
    /// Whether the end of the input is hidden from hyper at present.
    hides_eof: bool,
    /// Wakes the connection's task. It is set once a read has met the end of the input and was told
    /// to wait.
    reader: Option<Waker>,
}

impl HalfClose {
    /// Notes a new request. `hides_eof` says whether the request should continue if its client
    /// closes the sending side.
    pub(super) fn begin_request(&self, hides_eof: bool) {
        match hides_eof {
            true => self.0.lock().hides_eof = true,
            false => self.reveal_eof(),
        }
    }

    /// Whether a read that has met the end of the input should wait instead.
    pub(super) fn hides_eof(&self, context: &Context<'_>) -> bool {
        let mut state = self.0.lock();
        if state.hides_eof {
            state.reader = Some(context.waker().clone());
        }
        state.hides_eof
    }

    /// Called when the request's body waits for more bytes. If the input has already ended, the end
    /// is revealed to hyper, because those bytes will never come.
    pub(super) fn on_body_pending(&self) {
        if self.0.lock().reader.is_some() {
            self.reveal_eof();
        }
    }

    /// Lets hyper see the end of the input.
    pub(super) fn reveal_eof(&self) {
        let State { reader, .. } = std::mem::take(&mut *self.0.lock());
        if let Some(reader) = reader {
            reader.wake();
        }
    }
}
