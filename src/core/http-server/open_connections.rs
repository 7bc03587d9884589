//! Tracks a port's open connections, and chooses which one to close for a new one.

use super::idle::Activity;
use std::collections::VecDeque;
use std::net::IpAddr;
use std::sync::Arc;
use tokio::task::JoinHandle;

/// How many connections beyond the caps are accepted, each for only one response.
const SURPLUS_MAX: usize = 16;

/// A connection's task, which ends when this is dropped.
pub(super) struct Connection {
    pub(super) task: JoinHandle<Option<()>>,
    /// Whether the connection is busy, and when it was last active.
    pub(super) activity: Arc<Activity>,
    /// The client's address.
    pub(super) address: IpAddr,
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Connection {
    /// Waits for the connection's task to end, because only then is its descriptor free.
    async fn close(mut self) {
        self.task.abort();
        let _ = (&mut self.task).await;
    }
}

/// A port's connections. The *caps* limit their number, in total and per client address.
#[derive(Default)]
pub(super) struct OpenConnections {
    /// The connections within the caps. Some may have ended already.
    served: Vec<Connection>,
    /// The connections beyond the caps, oldest first.
    surplus: VecDeque<Connection>,
}

impl OpenConnections {
    /// Whether a connection from `address` can be served. If necessary, the connection that has
    /// been idle longest is closed for it.
    pub(super) async fn admit(
        &mut self,
        address: IpAddr,
        (total_max, per_address_max): (usize, usize),
    ) -> bool {
        let served = &mut self.served;
        // While the list is below both caps and has spare capacity, the connection is admitted
        // without a scan, which would be slow with thousands of connections. Ended connections are
        // removed only when the list reaches one of those sizes.
        if served.len() < total_max.min(per_address_max).min(served.capacity()) {
            return true;
        }
        served.retain(|connection| !connection.task.is_finished());
        served.reserve(served.len() / 4);
        let is_address_full =
            served.iter().filter(|connection| connection.address == address).count()
                >= per_address_max;
        if served.len() < total_max && !is_address_full {
            return true;
        }
        let is_evictable = |connection: &Connection| {
            !connection.activity.is_busy() && (!is_address_full || connection.address == address)
        };
        let candidates = (0..served.len()).filter(|at| is_evictable(&served[*at]));
        let Some(longest_idle) = candidates.min_by_key(|at| served[*at].activity.last_active())
        else {
            return false;
        };
        served.swap_remove(longest_idle).close().await;
        true
    }

    /// Registers a connection. `is_surplus` says that `admit` found no room for it. Beyond
    /// `SURPLUS_MAX` such connections, the oldest is closed.
    pub(super) async fn add(&mut self, connection: Connection, is_surplus: bool) {
        if !is_surplus {
            return self.served.push(connection);
        }
        self.surplus.retain(|connection| !connection.task.is_finished());
        self.surplus.push_back(connection);
        if self.surplus.len() > SURPLUS_MAX
            && let Some(oldest) = self.surplus.pop_front()
        {
            oldest.close().await;
        }
    }

    /// Waits for the connections within the caps to end. The surplus ones are then aborted.
    pub(super) async fn join_all(self) {
        for mut connection in self.served {
            let _ = (&mut connection.task).await;
        }
    }
}
