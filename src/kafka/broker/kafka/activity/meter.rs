//! Ties one connection's requests to their client.

use super::clients::{CLIENT_ID_BYTES_MAX, Client};
use super::{Activity, Trace};
use purlin_admin_api::load::ClientKey;
use purlin_base::env::sync::Mutex;
use purlin_base::protocol::{ApiKey, Str};
use purlin_security::access::Principal;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// From this many changes of its client id on, a connection counts without an id.
const ID_CHANGES_MAX: u32 = 4;
/// The name and the version of a client's software are each shortened to this many bytes.
const SOFTWARE_BYTES_MAX: usize = 64;

/// What is known about one connection's client.
#[derive(Debug)]
pub(crate) struct Meter {
    activity: Arc<Activity>,
    peer: SocketAddr,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// It is `None` until the first request after the login.
    attachment: Option<Arc<Attachment>>,
    /// As much of the last client id as decides how it is shown.
    id: Vec<u8>,
    id_changes: u32,
    /// ApiVersions names the software before the login, when there is no client yet.
    software: Option<Arc<str>>,
    /// The group that the last request for a group has named.
    group: Option<Arc<str>>,
    /// How long the next request has waited for memory while it was read.
    memory_wait: Duration,
}

/// Counts as one connection of a client, until the connection and its requests have dropped it.
#[derive(Debug)]
pub(super) struct Attachment {
    activity: Arc<Activity>,
    pub(super) client: Arc<Client>,
}

impl Drop for Attachment {
    fn drop(&mut self) {
        self.activity.clients.lock().detach(&self.client, self.activity.now_ms());
    }
}

impl Meter {
    /// The meter of a connection from `peer`. A delegated connection has the port 0.
    pub(crate) fn new(activity: Arc<Activity>, peer: SocketAddr) -> Arc<Self> {
        let peer = SocketAddr::new(peer.ip().to_canonical(), peer.port());
        Arc::new(Self { activity, peer, state: Mutex::default() })
    }

    /// Notes how long the request that comes next has waited for memory.
    pub(crate) fn waited_for_memory(&self, time: Duration) {
        self.state.lock().memory_wait = time;
    }

    /// Begins to trace a request. Before the login, it has no `user`, and counts for no client.
    pub(crate) fn begin(
        self: &Arc<Self>,
        api: ApiKey,
        user: Option<&Principal>,
        client_id: Option<&Str>,
        received_at: Instant,
    ) -> Trace {
        let mut state = self.state.lock();
        if let Some(user) = user {
            self.identify(&mut state, user, client_id);
        }
        let memory_wait = std::mem::take(&mut state.memory_wait);
        Trace::new(Arc::clone(self), state.attachment.clone(), api, received_at, memory_wait)
    }

    /// Attaches the connection to the client with this id, unless it is attached to it already.
    fn identify(&self, state: &mut State, user: &Principal, client_id: Option<&Str>) {
        let id = client_id.map_or(&[][..], |id| &id.as_shared_bytes()[..]);
        let id = &id[..id.len().min(CLIENT_ID_BYTES_MAX + 1)];
        if state.attachment.is_some() {
            if state.id == id || state.id_changes >= ID_CHANGES_MAX {
                return;
            }
            state.id_changes += 1;
        }
        state.id = id.to_vec();
        state.group = None;
        let shown_id = shorten(client_id.map_or("", Str::as_str), CLIENT_ID_BYTES_MAX);
        let key = ClientKey {
            client_id: (state.id_changes < ID_CHANGES_MAX).then_some(shown_id),
            user: user.name().to_owned(),
            host: self.peer.ip().to_string(),
        };
        let activity = Arc::clone(&self.activity);
        let client = activity.clients.lock().attach(key, self.peer, activity.now_ms());
        if state.software.is_some() {
            client.labels.lock().software = state.software.clone();
        }
        state.attachment = Some(Arc::new(Attachment { activity, client }));
    }

    pub(super) fn activity(&self) -> &Activity {
        &self.activity
    }

    pub(super) fn note_software(&self, name: &str, version: &str) {
        let [name, version] = [name, version].map(|part| shorten(part, SOFTWARE_BYTES_MAX));
        let mut state = self.state.lock();
        state.software = Some(format!("{name} {version}").into());
        if let Some(attachment) = &state.attachment {
            attachment.client.labels.lock().software = state.software.clone();
        }
    }

    /// Notes that the client acts for `group`, and returns a shared copy of that name.
    pub(super) fn note_group(&self, group: &str) -> Arc<str> {
        let mut state = self.state.lock();
        if let Some(known) = state.group.as_ref().filter(|known| ***known == *group) {
            return Arc::clone(known);
        }
        let group: Arc<str> = group.into();
        if let Some(attachment) = &state.attachment {
            attachment.client.labels.lock().group = Some(Arc::clone(&group));
        }
        state.group = Some(Arc::clone(&group));
        group
    }
}

/// Returns `text`, or its first `bytes_max` bytes and an ellipsis.
fn shorten(text: &str, bytes_max: usize) -> String {
    if text.len() <= bytes_max {
        return text.to_owned();
    }
    format!("{}…", &text[..text.floor_char_boundary(bytes_max)])
}
