//! A secure node's background work: renews its certificate, disconnects removed nodes, and rotates
//! the CA. Also responds to `node token` and `node ca`.
//!
//! The keyring holds the cluster's built-in CAs, and each stage of a rotation gives it a new
//! revision. A member is a node of the cluster that has not been removed.

use crate::limits::trust::{CA_WARNING_S, TOKEN_LIFETIME_S_MAX};
use futures::future::{BoxFuture, join_all};
use purlin_base::env::shutdown::Shutdown;
use purlin_base::env::sync::Mutex;
use purlin_base::env::{coalesced_timer, spawn};
use purlin_base::metrics;
use purlin_base::types::{BrokerEpoch, NodeId};
use purlin_rpc::Pool;
use purlin_security::trust::control::{
    Authorities, AuthorityRow, Handler, IssuedToken, Request, Response,
};
use purlin_security::trust::{Keyring, Revision, Stage, Token, Trust, now_s, time_text};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Milliseconds between two checks of certificates, removed nodes and CA updates.
const UPKEEP_MS: u64 = 1_000;
/// How long a rotation keeps the old CA after the new one has begun to sign, so that listeners have
/// time to reload their files.
const OLD_CA_RETIRE_DELAY_MS: u64 = 3_000;
/// Milliseconds between two repetitions of a warning about certificates.
const WARNING_INTERVAL_MS: u64 = 600_000;

const PERIOD: Duration = Duration::from_millis(UPKEEP_MS);

/// A member's broker epoch, and the keyring revision that it has reported having. The report counts
/// only for that epoch. A member that restarts gets the keyring again, because its disk may have
/// been restored to a state without that revision.
type ConfirmedRevision = (Option<BrokerEpoch>, Revision);

/// The state of the background work.
#[derive(Debug)]
pub(crate) struct Upkeep {
    /// This node's certificate and keyring.
    trust: Arc<Trust>,
    metadata: purlin_metadata::Handle,
    /// The connections to other nodes.
    pool: Pool,
    /// The keyring revision that each other member is known to have.
    confirmed: Mutex<BTreeMap<NodeId, ConfirmedRevision>>,
}

impl Upkeep {
    pub(crate) fn new(
        trust: Arc<Trust>,
        metadata: purlin_metadata::Handle,
        pool: Pool,
    ) -> Arc<Self> {
        Arc::new(Self { trust, metadata, pool, confirmed: Mutex::default() })
    }

    /// Runs until the shutdown. The loops are separate, so that a hung disk or peer delays only one
    /// of them.
    pub(crate) async fn run(self: Arc<Self>, mut shutdown: Shutdown) {
        let distributing = async {
            loop {
                if let Some(keyring) = self.trust.keyring() {
                    self.distribute(&keyring).await;
                }
                coalesced_timer::sleep(PERIOD).await;
            }
        };
        tokio::select! {
            () = shutdown.wait() => {}
            () = self.renew() => {}
            () = self.disconnect() => {}
            () = distributing => {}
        }
        let image = self.metadata.image();
        if image.state().node(self.pool.own().node_id).is_some_and(|node| node.removed) {
            let trust = Arc::clone(&self.trust);
            if let Some(Err(error)) = spawn::blocking("erase keys", move || trust.erase()).await {
                purlin_base::error!(%error, "the keys remain; delete the data directory");
            }
        }
    }

    /// Refreshes this node's certificate in a loop, and warns of problems with it.
    async fn renew(&self) {
        let mut warned: Option<(Instant, String)> = None;
        loop {
            let trust = Arc::clone(&self.trust);
            let problem = spawn::blocking("certificates", move || refresh(&trust)).await.flatten();
            let interval = Duration::from_millis(WARNING_INTERVAL_MS);
            warned
                .take_if(|(at, text)| at.elapsed() >= interval || Some(&*text) != problem.as_ref());
            if let Some(problem) = problem.filter(|_| warned.is_none()) {
                purlin_base::warn!("{problem}");
                warned = Some((Instant::now(), problem));
            }
            coalesced_timer::sleep(PERIOD).await;
        }
    }

    /// Periodically closes the connections to removed nodes. It closes all connections when the
    /// oldest trusted CA changes, because they may have been authenticated with a CA that a
    /// rotation has now retired.
    async fn disconnect(&self) {
        let oldest_ca = || Some(self.trust.keyring()?.authorities().next()?.fingerprint());
        let mut trusted = oldest_ca();
        loop {
            let before = std::mem::replace(&mut trusted, oldest_ca());
            let image = self.metadata.image();
            let voters = self.metadata.status().voters;
            for node in self.pool.connected() {
                // A removed node stays connected while it is a voter, because the change of voters
                // that follows its removal needs it.
                let is_removed = image.state().node(node).is_some_and(|node| node.removed);
                if before != trusted || (is_removed && !voters.contains(&node)) {
                    self.pool.forget(node);
                }
            }
            coalesced_timer::sleep(PERIOD).await;
        }
    }

    /// Sends `keyring` to the members that may lack it. Returns a message for each member that did
    /// not confirm it, or the reason why nothing was sent.
    async fn distribute(&self, keyring: &Keyring) -> Vec<String> {
        let revision = keyring.revision();
        if revision.is_first() {
            return Vec::new();
        }
        // Nothing is sent while the metadata may be stale, because a removed node could get the
        // keys.
        if !self.metadata.has_caught_up() || self.metadata.is_isolated() {
            return vec!["this node has no controller".to_owned()];
        }
        let image = self.metadata.image();
        let others = image
            .state()
            .nodes()
            .filter(|node| !node.removed && node.id != self.pool.own().node_id);
        let offers = others.map(|node| async {
            let wanted = (image.broker(node.id).map(|broker| broker.epoch), revision);
            if self.confirmed.lock().get(&node.id) == Some(&wanted) {
                return None;
            }
            match purlin_rpc::offer(&self.trust, keyring, node.id, &node.rpc).await {
                Ok(theirs) if theirs == revision => {
                    self.confirmed.lock().insert(node.id, wanted);
                    None
                }
                Ok(_) => Some(format!("node {}: it is further in a rotation", node.id)),
                Err(reason) => Some(format!("node {}: {reason}", node.id)),
            }
        });
        join_all(offers).await.into_iter().flatten().collect()
    }

    fn keyring(&self) -> Result<Arc<Keyring>, String> {
        self.trust.keyring().ok_or_else(|| {
            "this cluster uses your own certificates, not the built-in CA; a new node joins with \
             --peer-cert, --peer-key and --peer-ca"
                .to_owned()
        })
    }

    /// Moves the CA rotation to its next stage on this node, or begins a rotation.
    async fn advance(&self, keyring: Arc<Keyring>) -> Result<(), String> {
        let trust = Arc::clone(&self.trust);
        let adopting =
            spawn::blocking("CA rotation", move || trust.adopt(keyring.advance(now_s())?));
        let outcome = adopting.await.ok_or("the rotation failed; see the node's log")?;
        outcome.map(drop).map_err(|error| error.0)
    }

    /// Takes a rotation through its remaining stages, until the keyring is `Stable`. Fails if a
    /// member does not get the keyring of some stage.
    async fn finish_rotation(&self) -> Result<(), String> {
        let mut keyring = self.keyring()?;
        if keyring.stage() == Stage::Stable {
            return Err("no rotation is in progress; begin one with `purlin node ca rotate`".into());
        }
        while keyring.stage() != Stage::Stable {
            let waiting = self.distribute(&keyring).await;
            if !waiting.is_empty() {
                return Err(format!(
                    "not every node has the new CA ({}); start or remove those, and repeat the command",
                    waiting.join("; ")
                ));
            }
            if keyring.stage() == Stage::Switched {
                sleep(Duration::from_millis(OLD_CA_RETIRE_DELAY_MS)).await;
            }
            self.advance(keyring).await?;
            keyring = self.keyring()?;
        }
        Ok(())
    }

    /// Issues a token with which a new node can join the cluster.
    fn token(&self, lifetime_s: i64) -> Result<IssuedToken, String> {
        if !(1..=TOKEN_LIFETIME_S_MAX).contains(&lifetime_s) {
            return Err(format!("a token lasts from 1 to {TOKEN_LIFETIME_S_MAX} seconds"));
        }
        let token = Token::issue(&*self.keyring()?, now_s() + lifetime_s);
        Ok(IssuedToken {
            token: token.expose(),
            id: token.claim.id(),
            expires: time_text(token.claim.expires_at_s),
            seed: self.pool.own().rpc.clone(),
        })
    }

    /// Describes the CAs and the rotation's stage. It also sends the keyring to the members that
    /// may lack it.
    async fn describe(&self) -> Result<Authorities, String> {
        let keyring = self.keyring()?;
        let rows = keyring.authorities().map(|authority| AuthorityRow {
            sha256: authority.fingerprint().map(|byte| format!("{byte:02X}")).join(":"),
            expires: time_text(authority.expires_at_s()),
            signs: authority.fingerprint() == keyring.signer().fingerprint(),
        });
        let authorities = rows.collect();
        let waiting_for = self.distribute(&keyring).await;
        Ok(Authorities {
            stage: keyring.stage(),
            authorities,
            pem: keyring.certificates(),
            waiting_for,
        })
    }
}

/// Refreshes the certificate and its metrics. Returns what the operator has to attend to.
fn refresh(trust: &Trust) -> Option<String> {
    let outcome = trust.refresh(now_s());
    let credentials = trust.credentials();
    let expiry_s = credentials.expires_at_s();
    let ca_expiry_s = credentials.ca_expires_at_s();
    metrics::certificate_expiry("node", expiry_s);
    metrics::certificate_expiry("ca", ca_expiry_s);
    if let Err(error) = outcome {
        Some(format!("keeping the current certificate: {error}"))
    } else if expiry_s < now_s() {
        Some(format!("this node's certificate expired at {}; renew it", time_text(expiry_s)))
    } else if trust.keyring().is_some() && ca_expiry_s < now_s() + CA_WARNING_S {
        Some(format!("the CA expires at {}; run `purlin node ca rotate`", time_text(ca_expiry_s)))
    } else {
        None
    }
}

impl Handler for Upkeep {
    fn handle(self: Arc<Self>, request: Request) -> BoxFuture<'static, Result<Response, String>> {
        Box::pin(async move {
            match request {
                Request::Token { lifetime_s } => {
                    return self.token(lifetime_s).map(Response::Token);
                }
                Request::Describe => {}
                Request::BeginRotation => {
                    let keyring = self.keyring()?;
                    if keyring.stage() != Stage::Stable {
                        return Err("a rotation is in progress; complete it with `purlin node ca \
                                    rotate --finish`"
                            .to_owned());
                    }
                    self.advance(keyring).await?;
                }
                Request::FinishRotation => self.finish_rotation().await?,
            }
            self.describe().await.map(Response::Authorities)
        })
    }
}
