//! The clients that are connected, and those that have left lately.
//!
//! A client is *brief* if it came once, and left after a few requests and bytes. A user and host
//! may leave only so many brief clients behind. Further ones are added up as one client without an
//! id, so that a flood of new ids is one row, and displaces nobody.

use super::Counts;
use super::counts::SharedCounts;
use super::key::{self, ClientDigest, Key, Kind, Rows};
use ahash::HashMap;
use purlin_admin_api::load::{ClientHash, ClientKey, WINDOW_MS_MAX};
use purlin_base::env::sync::Mutex;
use purlin_base::ordered::SortDyn as _;
use std::net::SocketAddr;
use std::sync::Arc;

/// A longer client id is shortened to this many bytes.
pub(super) const CLIENT_ID_BYTES_MAX: usize = 255;
/// The most brief clients of one user and host that are remembered by their ids, in each minute.
const BRIEF_IDS_PER_MINUTE_MAX: u32 = 32;
/// A client with this many requests is busy, and so never brief.
const BUSY_REQUESTS_MIN: u64 = 20;
/// So is a client that has written and read this many bytes.
const BUSY_BYTES_MIN: u64 = 256 * 1024;
/// The most pairs of user and host whose brief clients are counted in one minute.
const BRIEF_SOURCES_MAX: usize = 256;
/// The memory of a client's entry, without its texts.
const ENTRY_BYTES: usize = size_of::<Client>() + 2 * size_of::<(Arc<ClientKey>, Entry)>();

/// What the connections of one client share. They use it without the table's lock.
#[derive(Debug)]
pub(super) struct Client {
    pub(super) key: Arc<ClientKey>,
    pub(super) digest: ClientDigest,
    /// Its traffic since the last tick.
    pub(super) counts: SharedCounts,
    pub(super) labels: Mutex<Labels>,
}

/// What a client has said about itself.
#[derive(Debug, Clone, Default)]
pub(super) struct Labels {
    pub(super) software: Option<Arc<str>>,
    pub(super) group: Option<Arc<str>>,
}

/// A client, and the times of its connections.
#[derive(Debug, Clone)]
pub(super) struct Entry {
    pub(super) client: Arc<Client>,
    /// The address of its latest connection.
    pub(super) address: SocketAddr,
    pub(super) connections: u32,
    pub(super) connected_ms: u64,
    /// When its last connection closed, if none is open.
    pub(super) left_ms: Option<u64>,
    /// Its requests up to the last tick.
    requests: u64,
    /// The bytes that it has written and read up to the last tick.
    record_bytes: u64,
    /// Whether it had many requests or bytes when it last left.
    was_busy: bool,
    /// Whether it has come back after leaving.
    has_returned: bool,
    /// Its part of `Clients::departed_bytes`.
    departed_bytes: usize,
}

impl Entry {
    /// Whether the client is busy, with this traffic since the last tick.
    fn is_busy(&self, pending: &Counts) -> bool {
        self.requests + pending.requests >= BUSY_REQUESTS_MIN
            || self.record_bytes + pending.bytes() >= BUSY_BYTES_MIN
    }

    fn is_brief(&self) -> bool {
        self.client.key.client_id.is_some() && !self.has_returned && !self.was_busy
    }

    fn bytes(&self) -> usize {
        let labels = self.client.labels.lock();
        let texts = labels.software.iter().chain(&labels.group).map(|text| text.len());
        ENTRY_BYTES + key::client_key_bytes(&self.client.key) + texts.sum::<usize>()
    }
}

/// The table of clients.
#[derive(Debug)]
pub(super) struct Clients {
    entries: HashMap<Arc<ClientKey>, Entry>,
    /// The memory of the clients that have left.
    departed_bytes: usize,
    departed_bytes_max: usize,
    /// The brief clients of each user and host in the current minute.
    brief_counts: HashMap<ClientHash, u32>,
    minute: u64,
    /// The traffic since the last tick of clients that have been forgotten.
    forgotten: Counts,
}

impl Clients {
    pub(super) fn new(departed_bytes_max: usize) -> Self {
        Self {
            entries: HashMap::default(),
            departed_bytes: 0,
            departed_bytes_max,
            brief_counts: HashMap::default(),
            minute: 0,
            forgotten: Counts::default(),
        }
    }

    pub(super) fn departed_bytes(&self) -> usize {
        self.departed_bytes
    }

    pub(super) fn entries(&self) -> impl Iterator<Item = &Entry> {
        self.entries.values()
    }

    /// Notes one more connection of a client. [`Self::detach`] must be called when it ends.
    pub(super) fn attach(
        &mut self,
        key: ClientKey,
        address: SocketAddr,
        now_ms: u64,
    ) -> Arc<Client> {
        let entry = self.entries.entry(Arc::new(key)).or_insert_with_key(|key| Entry {
            client: Arc::new(Client {
                key: Arc::clone(key),
                digest: ClientDigest::of(key),
                counts: SharedCounts::default(),
                labels: Mutex::default(),
            }),
            address,
            connections: 0,
            connected_ms: now_ms,
            left_ms: None,
            requests: 0,
            record_bytes: 0,
            was_busy: false,
            has_returned: false,
            departed_bytes: 0,
        });
        entry.address = address;
        entry.connections += 1;
        entry.has_returned |= entry.left_ms.take().is_some();
        self.departed_bytes -= std::mem::take(&mut entry.departed_bytes);
        Arc::clone(&entry.client)
    }

    /// Notes that a connection of `client` has ended.
    pub(super) fn detach(&mut self, client: &Client, now_ms: u64) {
        let Some(mut entry) = self.entries.remove(&client.key) else { return };
        entry.connections -= 1;
        if entry.connections == 0 {
            let pending = client.counts.take();
            entry.was_busy = entry.is_busy(&pending);
            if entry.is_brief() && !self.admit_brief(&client.key, now_ms) {
                let others = self.attach(key::other_ids(&client.key), entry.address, now_ms);
                others.counts.add(pending);
                let labels = client.labels.lock().clone();
                *others.labels.lock() = labels;
                return self.detach(&others, now_ms);
            }
            client.counts.add(pending);
            entry.left_ms = Some(now_ms);
            entry.departed_bytes = entry.bytes();
            self.departed_bytes += entry.departed_bytes;
        }
        self.entries.insert(Arc::clone(&client.key), entry);
        if self.departed_bytes > self.departed_bytes_max {
            self.make_room();
        }
    }

    /// Moves each client's traffic to `rows`, and forgets those that left too long ago.
    pub(super) fn collect(&mut self, now_ms: u64, rows: &mut Rows) {
        let mut add = |key, counts| *rows.entry(key).or_default() += counts;
        self.entries.retain(|key, entry| {
            let counts = entry.client.counts.take();
            if counts != Counts::default() {
                entry.requests += counts.requests;
                entry.record_bytes += counts.bytes();
                add(Key::Client(Arc::clone(key)), counts);
            }
            let is_expired = entry.left_ms.is_some_and(|left_ms| left_ms + WINDOW_MS_MAX < now_ms);
            if is_expired {
                self.departed_bytes -= entry.departed_bytes;
            }
            !is_expired
        });
        if self.forgotten != Counts::default() {
            add(Key::Rest(Kind::Clients), std::mem::take(&mut self.forgotten));
        }
        self.entries.shrink_to(4 * self.entries.len());
    }

    /// Counts a brief client. Returns whether its user and host may leave one more behind.
    fn admit_brief(&mut self, key: &ClientKey, now_ms: u64) -> bool {
        if std::mem::replace(&mut self.minute, now_ms / 60_000) != now_ms / 60_000 {
            self.brief_counts.clear();
        }
        let source = ClientHash::of(&key::other_ids(key));
        if self.brief_counts.len() >= BRIEF_SOURCES_MAX && !self.brief_counts.contains_key(&source)
        {
            return false;
        }
        let count = self.brief_counts.entry(source).or_default();
        *count = count.saturating_add(1);
        *count <= BRIEF_IDS_PER_MINUTE_MAX
    }

    /// Forgets a quarter of the clients that have left: those that were not busy, and then the
    /// oldest.
    fn make_room(&mut self) {
        let mut departed = Vec::from_iter(self.entries.values().filter_map(|entry| {
            let rank = (entry.was_busy, entry.left_ms?);
            Some((rank, Arc::clone(&entry.client.key)))
        }));
        departed.sort_dyn_by(|a, b| a.0.cmp(&b.0));
        for (_, key) in departed {
            if self.departed_bytes <= self.departed_bytes_max / 4 * 3 {
                break;
            }
            if let Some(entry) = self.entries.remove(&key) {
                self.departed_bytes -= entry.departed_bytes;
                self.forgotten += entry.client.counts.take();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ADDRESS: SocketAddr =
        SocketAddr::new(std::net::IpAddr::V4(std::net::Ipv4Addr::LOCALHOST), 7);

    fn key(id: &str, host: &str) -> ClientKey {
        ClientKey { client_id: Some(id.to_owned()), user: "u".to_owned(), host: host.to_owned() }
    }

    /// A client connects, sends its requests, and leaves.
    fn visit(clients: &mut Clients, key: ClientKey, requests: u64, now_ms: u64) {
        let client = clients.attach(key, ADDRESS, now_ms);
        client.counts.add(Counts { requests, ..Counts::default() });
        clients.detach(&client, now_ms);
    }

    fn collect(clients: &mut Clients, now_ms: u64) -> Rows {
        let mut rows = Rows::default();
        clients.collect(now_ms, &mut rows);
        rows
    }

    #[test]
    fn a_client_leaves_with_its_last_connection_and_is_remembered_for_the_window() {
        let mut clients = Clients::new(1 << 20);
        let [first, second] = [5, 6].map(|now_ms| clients.attach(key("a", "h"), ADDRESS, now_ms));
        let state = |clients: &Clients| {
            let entry = clients.entries().next()?;
            Some((entry.connections, entry.connected_ms, entry.left_ms))
        };
        clients.detach(&first, 7);
        collect(&mut clients, 2 * WINDOW_MS_MAX);
        assert_eq!(state(&clients), Some((1, 5, None)));
        clients.detach(&second, 2 * WINDOW_MS_MAX);
        collect(&mut clients, 3 * WINDOW_MS_MAX);
        assert_eq!(state(&clients), Some((0, 5, Some(2 * WINDOW_MS_MAX))));
        collect(&mut clients, 3 * WINDOW_MS_MAX + 1);
        assert_eq!((state(&clients), clients.departed_bytes()), (None, 0));
    }

    #[test]
    fn a_new_id_for_each_connection_is_one_flood_that_displaces_nobody() {
        let mut clients = Clients::new(64 * 1024);
        visit(&mut clients, key("earlier", "h"), 1, 0);
        for number in 0..10_000 {
            visit(&mut clients, key(&format!("flood-{number}"), "h"), 2, 1);
        }
        visit(&mut clients, key("busy", "h"), BUSY_REQUESTS_MIN, 2);
        visit(&mut clients, key("neighbour", "other host"), 1, 2);
        let rows = collect(&mut clients, 3);
        let requests = |key: ClientKey| rows[&Key::Client(Arc::new(key))].requests;
        assert_eq!(requests(key::other_ids(&key("", "h"))), 2 * (10_000 - 31));
        assert_eq!(requests(key("earlier", "h")), 1);
        assert_eq!(requests(key("busy", "h")), BUSY_REQUESTS_MIN);
        assert_eq!(requests(key("neighbour", "other host")), 1);
        assert_eq!(clients.entries().count(), 32 + 3);

        visit(&mut clients, key("later", "h"), 1, 60_000);
        assert!(clients.entries.contains_key(&key("later", "h")));
    }

    #[test]
    fn one_large_request_keeps_a_client_apart_from_the_changing_ids_of_its_host() {
        let mut clients = Clients::new(64 * 1024);
        for number in 0..100 {
            visit(&mut clients, key(&format!("flood-{number}"), "h"), 1, 0);
        }
        for (id, bytes_in, outlasts_a_tick) in [
            ("large", BUSY_BYTES_MIN, false),
            ("lingering", BUSY_BYTES_MIN, true),
            ("small", BUSY_BYTES_MIN - 1, false),
        ] {
            let client = clients.attach(key(id, "h"), ADDRESS, 1);
            client.counts.add(Counts { requests: 1, bytes_in, ..Counts::default() });
            if outlasts_a_tick {
                collect(&mut clients, 1);
            }
            clients.detach(&client, 1);
            assert_eq!(clients.entries.contains_key(&key(id, "h")), id != "small", "{id}");
        }
    }

    #[test]
    fn a_flood_from_many_hosts_stays_within_the_bound_and_is_still_counted() {
        const BYTES_MAX: usize = 64 * 1024;
        let mut clients = Clients::new(BYTES_MAX);
        visit(&mut clients, key("busy", "h"), 1_000, 0);
        for number in 0..5_000 {
            visit(&mut clients, key("flood", &format!("host-{number}")), 1, number);
            assert!(clients.departed_bytes() <= BYTES_MAX);
        }
        assert!(clients.entries.contains_key(&key("busy", "h")));
        let rows = collect(&mut clients, 5_000);
        assert_eq!(rows.values().map(|counts| counts.requests).sum::<u64>(), 6_000);
    }
}
