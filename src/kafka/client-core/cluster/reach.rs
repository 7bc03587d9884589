//! How the client finds a broker that responds, and stops waiting for one that hangs.

use super::{Backoff, Cluster};
use crate::connection::{Connection, LOGIN};
use crate::error::Attempt;
use crate::{Address, Error};
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use purlin_base::ordered::SortDyn as _;
use purlin_base::protocol::ErrorCode;
use std::time::Duration;
use tokio::time::Instant;

/// Milliseconds without a response after which the client asks other brokers whether the silent one
/// is still in the cluster. It then asks again, more often at first.
pub(crate) const CLIENT_SUSPICION_MS: u64 = 1_000;

/// How long an address is tried alone before the next is tried beside it. Otherwise a stalled
/// broker, which accepts connections and never responds, would use up the whole timeout.
pub(super) const HEAD_START: Duration = Duration::from_millis(500);

/// How many checks of a silent broker follow the first one in quick succession.
const QUICK_CHECKS: usize = 10;

#[doc(hidden)]
impl Cluster {
    /// Returns the last connection that worked, or else one to the first broker that responds. It
    /// tries the known brokers and the bootstrap list repeatedly, until `reach_timeout_ms`.
    pub async fn any_connection(&self) -> Result<Connection, Error> {
        let last = self.lock().any.clone();
        match last {
            Some(open) if !open.is_closed() => return Ok(open),
            // The broker that closed the connection is tried last, because a broker with stale
            // metadata closes connections to send clients elsewhere.
            Some(closed) => self.avoid(closed.address()),
            None => {}
        }
        let started = Instant::now();
        let limit = Duration::from_millis(self.options.reach_timeout_ms);
        let mut attempts: Vec<Attempt> = Vec::new();
        // The first retries are quick, since a starting broker may be up within milliseconds.
        let mut backoff = Backoff::new(self.options.retry_backoff_ms.min(50));
        loop {
            let mut only_non_brokers = true;
            let mut refusal = None;
            let mut untried = self.candidates().into_iter();
            let mut pending = FuturesUnordered::new();
            loop {
                let remaining = limit.saturating_sub(started.elapsed());
                let is_first = attempts.is_empty() && pending.is_empty();
                if let Some(address) = untried.next().filter(|_| is_first || !remaining.is_zero()) {
                    pending.push(
                        async move { (self.try_address(&address, remaining).await, address) },
                    );
                }
                let Ok(done) = tokio::time::timeout(HEAD_START, pending.next()).await else {
                    continue;
                };
                let Some((result, address)) = done else { break };
                match result {
                    Ok(connection) => {
                        self.lock().any = Some(connection.clone());
                        return Ok(connection);
                    }
                    Err(error) if is_tls_or_login_failure(&error) => refusal = Some(error),
                    Err(error) => {
                        // A protocol error means that a program other than a broker listens there.
                        // If that is so at every address, another round is pointless.
                        only_non_brokers &= matches!(error, Error::Protocol { .. });
                        record_attempt(&mut attempts, address, &error);
                    }
                }
            }
            if let Some(refusal) = refusal {
                return Err(refusal);
            }
            if only_non_brokers || started.elapsed() >= limit {
                let waited_ms = started.elapsed().as_millis() as u64;
                return Err(Error::Unreachable { attempts, waited_ms });
            }
            let remaining = limit.saturating_sub(started.elapsed());
            tokio::time::sleep(backoff.step().min(remaining)).await;
        }
    }

    /// Makes the next request that any broker can serve prefer another broker than the one at
    /// `address`.
    pub(crate) fn avoid(&self, address: &Address) {
        let mut state = self.lock();
        if state.any.as_ref().is_some_and(|any| any.address() == address) {
            state.any = None;
        }
        state.unresponsive = Some(address.clone());
    }

    /// Waits for a broker's response, but gives up once the cluster has replaced that broker. A
    /// hung broker keeps its connections open, while the others soon know that it is gone.
    ///
    /// A broker counts as replaced if it has left the metadata. For a request to a leader, `topics`
    /// names the request's topics. The broker then also counts as replaced if it leads none of
    /// their partitions.
    ///
    /// # Errors
    /// Those of the response; [`Error::Disconnected`] when the broker was given up.
    pub async fn unless_gone<'a, T>(
        &self,
        connection: &Connection,
        topics: impl Fn() -> Vec<&'a str>,
        response: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        tokio::select! {
            biased;
            response = response => response,
            () = self.until_replaced(connection, topics) => {
                Err(connection.give_up("it is unresponsive, and the cluster has replaced it"))
            }
        }
    }

    /// Waits until the cluster has replaced the broker. This is separate from
    /// [`Self::unless_gone`], so that it is not compiled again for each type of response.
    async fn until_replaced<'a>(&self, connection: &Connection, topics: impl Fn() -> Vec<&'a str>) {
        if self.lock().snapshot.node_at(connection.address()).is_none() {
            // The metadata lists no broker at this connection's address, as when the broker
            // advertises another one. The address's absence then says nothing about whether the
            // broker is gone.
            return std::future::pending().await;
        }
        let suspect_after = Duration::from_millis(CLIENT_SUSPICION_MS);
        // The next few checks follow quickly, because the cluster usually fences a dead broker just
        // after the first check.
        let mut pauses = [suspect_after].into_iter().chain([suspect_after / 8; QUICK_CHECKS]);
        loop {
            tokio::time::sleep(pauses.next().unwrap_or(suspect_after)).await;
            if self.is_replaced(connection.address(), topics()).await {
                return;
            }
        }
    }

    /// Asks other brokers whether the one at `address` has left the metadata, or no longer leads
    /// any partition of these topics.
    async fn is_replaced(&self, address: &Address, mut topics: Vec<&str>) -> bool {
        let is_only_broker =
            self.lock().snapshot.brokers.values().all(|broker| broker.address == *address);
        if is_only_broker {
            return false;
        }
        topics.sort_dyn();
        topics.dedup();
        self.avoid(address);
        if let Err(error) = self.refresh(Some(&topics)).await {
            purlin_base::debug!("cannot find out whether {address} is down: {error}");
            return false;
        }
        let state = self.lock();
        let Some(node) = state.snapshot.node_at(address) else { return true };
        let infos = topics.iter().filter_map(|topic| state.snapshot.topics.get(*topic));
        let mut partitions = infos.flat_map(|info| &info.partitions);
        !topics.is_empty() && !partitions.any(|partition| partition.leader == Some(node))
    }

    /// A connection outside the pool, which also reaches brokers that metadata omits.
    pub async fn open(&self, address: &Address) -> Result<Connection, Error> {
        super::detour::open(self, address).await
    }

    /// Returns a clearer error if `error` was caused by a missing login. A SASL listener closes
    /// such a connection without saying why.
    pub(super) async fn missing_login(&self, error: &Error) -> Option<Error> {
        let (Error::Disconnected { address, .. }, None) = (error, self.security.credentials())
        else {
            return None;
        };
        let connection = self.open(address).await.ok()?;
        let limit = Duration::from_millis(self.options.connect_timeout_ms);
        let offered = tokio::time::timeout(limit, connection.required_mechanisms()).await.ok()?;
        let offered: Vec<&str> = offered.iter().map(|name| &**name).collect();
        let protocol = if self.security.tls().is_some() { "SASL_SSL" } else { "SASL_PLAINTEXT" };
        (!offered.is_empty()).then(|| {
            Error::Settings(format!(
                "{address} requires a login; set security.protocol={protocol}, and sasl.mechanism \
                 to one of {}",
                offered.join(", ")
            ))
        })
    }

    async fn try_address(
        &self,
        address: &Address,
        remaining: Duration,
    ) -> Result<Connection, Error> {
        let mut options = self.connection_options();
        let remaining_ms = remaining.as_millis() as u64;
        options.connect_timeout_ms = options.connect_timeout_ms.min(remaining_ms.max(1));
        super::detour::open_direct(self, address, &options).await
    }

    /// The addresses to try: the brokers that metadata named, then the bootstrap list.
    fn candidates(&self) -> Vec<Address> {
        let mut all: Vec<Address> = {
            let state = self.lock();
            state.snapshot.brokers.values().map(|broker| state.route(&broker.address)).collect()
        };
        for address in &self.options.bootstrap {
            if !all.contains(address) {
                all.push(address.clone());
            }
        }
        let unresponsive = self.lock().unresponsive.clone();
        // The list is rotated to start after the unresponsive broker. If that broker only moved to
        // the end, the client could alternate forever between two brokers that both lack a quorum.
        let after = all.iter().position(|address| Some(address) == unresponsive.as_ref());
        all.rotate_left(after.map_or(0, |index| index + 1));
        all
    }
}

/// Whether TLS or the login failed, which another attempt would only repeat.
fn is_tls_or_login_failure(error: &Error) -> bool {
    use ErrorCode::{IllegalSaslState, SaslAuthenticationFailed, UnsupportedSaslMechanism};
    matches!(error, Error::Settings(_))
        || matches!(
            error.code(),
            Some(IllegalSaslState | SaslAuthenticationFailed | UnsupportedSaslMechanism)
        )
}

/// Counts a failed connection to `address`, and keeps its cause for the final error message.
fn record_attempt(attempts: &mut Vec<Attempt>, address: Address, error: &Error) {
    let cause = match error {
        Error::Disconnected { cause, .. } => cause.clone(),
        Error::Timeout { what: LOGIN, waited_ms, .. } => {
            format!("{LOGIN} got no response within {waited_ms} ms")
        }
        Error::Timeout { waited_ms, .. } => format!("no response within {waited_ms} ms"),
        Error::Protocol { cause, .. } => format!("not a Kafka broker ({cause})"),
        other => other.to_string(),
    };
    match attempts.iter_mut().find(|attempt| attempt.address == address) {
        Some(attempt) => {
            // The deadline may have cut the last try short, so a timeout keeps the earlier cause.
            if !matches!(error, Error::Timeout { .. }) {
                attempt.cause = cause;
            }
            attempt.times += 1;
        }
        None => attempts.push(Attempt { address, cause, times: 1 }),
    }
}
