//! Keeps a copy of a cluster from writing to a bucket that is ahead of it (decision 081). A *copy*
//! runs on copied data directories, and so has the same cluster id as the original.
//!
//! A *claim* is a random number that is committed, and then written to the bucket. So if the bucket
//! has a claim or a head that the current metadata lacks, a diverged copy of the cluster has
//! written it.
//!
//! A *head* is an object that points at a partition's manifest. A *dispute* is an object that a
//! fenced copy writes. It blocks the deletions of the copy whose claim is in the bucket.

use super::adopt::check_replacement;
use super::competitors::dispute_name;
use super::proof::{AccessIntent, ClaimProof};
use super::{Error, Tiering};
use crate::limits::{CHECK_INTERVAL_MS, CLAIM_CHECK_MS, CLAIM_RENEW_MS};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use purlin_base::types::mutant::Mutant;
use purlin_base::types::tier::{Effects, Resolution};
use purlin_base::types::{ClusterId, PartitionId};
use purlin_broker::kafka::tiered_storage::LOOKUPS_MAX;
use purlin_metadata::state::bucket::{Change, Comparison};
use purlin_remote::{Store, format, heads};
use std::time::Duration;
use tokio::time::Instant;

/// The most heads that one metadata entry adopts, which means takes into this cluster's metadata.
const ADOPTIONS_MAX: usize = 1_000;

fn has_elapsed(time: Instant, ms: u64) -> bool {
    time.elapsed() >= Duration::from_millis(ms)
}

impl Tiering {
    /// Compares all heads with the metadata, and claims the bucket. Here and below, an empty
    /// `commits.submit` is a read barrier, which brings this node's metadata up to date.
    pub(super) async fn verify_and_claim(&self, store: &Store) -> Result<(), Error> {
        let mut proof = self.proof.lock().await;
        *proof = None;
        let prefix = self.metadata.image().bucket_prefix();
        let listed = heads::generations(store, &format!("{prefix}/heads")).await?;
        self.commits.submit(Vec::new()).await?;
        let image = self.metadata.image();
        for (PartitionId { topic_id, partition: index }, generation) in listed {
            if let Some(topic) = image.topic_by_id(topic_id)
                && generation > topic.bounds(index).generation()
                && !Mutant::BucketAheadIgnored.is_active()
            {
                return Err(Error::Fenced(format!(
                    "it has later uploads of {}-{index}",
                    topic.name
                )));
            }
        }
        let stored_claim = read_claim_and_check_owner(self, store, prefix).await?;
        // The notice is the time for which this node delays deletions after its claim, so that
        // another copy of the cluster can write a dispute.
        let notice_ms = self.read_and_raise_notice(store, prefix).await?;
        *proof = Some(commit_and_write_claim(self, store, prefix, stored_claim).await?);
        let has_records = !image.state().bucket().deleted().is_empty()
            || image.topics().any(|topic| topic.has_tier() || image.has_snapshots(topic));
        if has_records {
            self.competitors.delay_deletions(notice_ms);
        }
        Ok(())
    }

    /// Fails unless a recent read of the claim shows that this cluster holds the bucket.
    pub(super) async fn check_claim(
        &self,
        prefix: ClusterId,
        intent: AccessIntent,
    ) -> Result<(), Error> {
        let requested_at = Instant::now();
        let mut proof = self.proof.lock().await;
        let store = self.store()?;
        let proof = proof
            .as_mut()
            .filter(|proof| proof.image.bucket_prefix() == prefix)
            .ok_or(Error::Superseded)?;
        if let Some((_, error)) =
            proof.failure.as_ref().filter(|failure| !has_elapsed(failure.0, CHECK_INTERVAL_MS))
        {
            return Err(error.clone().into());
        }
        let needs_renewal = match intent {
            AccessIntent::Read | AccessIntent::Evict | AccessIntent::Watch => false,
            AccessIntent::Probe => true,
            // The first write for a topic that is newer than the claim makes a new claim. A copy of
            // the cluster from before the topic's creation does not know the topic, so
            // `verify_and_claim` would skip its heads there. The new claim, which that copy lacks
            // too, fences it instead.
            AccessIntent::Write(Some(topic)) if proof.image.topic_by_id(topic).is_none() => true,
            AccessIntent::Write(_) | AccessIntent::Wait => {
                has_elapsed(proof.claimed_at, CLAIM_RENEW_MS)
            }
        };
        let is_current = match intent {
            AccessIntent::Wait => true,
            AccessIntent::Evict | AccessIntent::Watch | AccessIntent::Probe => {
                proof.checked_at > requested_at
            }
            AccessIntent::Read | AccessIntent::Write(_) => {
                !has_elapsed(proof.checked_at, CLAIM_CHECK_MS)
            }
        };
        if !needs_renewal && is_current {
            return Ok(());
        }
        let started_at = Instant::now();
        let result = match read_claim_and_check_owner(self, &store, prefix).await {
            Ok(stored_claim) if needs_renewal => {
                commit_and_write_claim(self, &store, prefix, stored_claim)
                    .await
                    .map(|new| *proof = new)
            }
            stored_claim => stored_claim.map(|_| proof.checked_at = started_at),
        };
        match &result {
            Err(Error::Fenced(cause)) => self.set_fenced(cause),
            Err(Error::Remote(error)) => proof.failure = Some((Instant::now(), error.clone())),
            _ => {}
        }
        result
    }
}

async fn read_claim(store: &Store, prefix: ClusterId) -> Result<Option<u64>, purlin_remote::Error> {
    let name = format!("{prefix}/claim");
    // A corrupt claim is reported as an unavailable bucket, and not as a lost object: nothing can
    // rebuild a claim, and the download may be at fault.
    let corrupt = || {
        purlin_remote::Error::Unavailable(format!("{name} is corrupt; if that lasts, delete it"))
    };
    store.get(&name).await?.map(|bytes| format::unseal(&bytes).ok_or_else(corrupt)).transpose()
}

/// Reads the bucket's claim, and fails with `Fenced` if another copy of the cluster made it.
async fn read_claim_and_check_owner(
    tiering: &Tiering,
    store: &Store,
    prefix: ClusterId,
) -> Result<Option<u64>, Error> {
    let stored_claim = read_claim(store, prefix).await?;
    if stored_claim.is_none() && store.get(&format!("{prefix}/owner")).await?.is_none() {
        let cause = format!("the bucket has lost this cluster's marker {prefix}/owner");
        return Err(purlin_remote::Error::Unavailable(cause).into());
    }
    let is_ours = || {
        stored_claim
            .is_none_or(|number| tiering.metadata.image().state().bucket().has_claim(number))
    };
    if !is_ours() {
        tiering.commits.submit(Vec::new()).await?;
    }
    (is_ours() || Mutant::BucketAheadIgnored.is_active())
        .then_some(stored_claim)
        .ok_or_else(|| Error::Fenced("another copy of this cluster has claimed it".to_owned()))
}

/// Commits a new claim, and then writes it to the bucket in place of `stored_claim`.
async fn commit_and_write_claim(
    tiering: &Tiering,
    store: &Store,
    prefix: ClusterId,
    stored_claim: Option<u64>,
) -> Result<ClaimProof, Error> {
    let image = tiering.metadata.image();
    let now = Instant::now();
    if image.bucket_prefix() != prefix {
        return Err(Error::Superseded);
    }
    let new = tiering.random();
    tiering.commit_bucket_change(Change::Claim { found: stored_claim, new }).await?;
    store.put(&format!("{prefix}/claim"), vec![format::seal(&new)]).await?;
    Ok(ClaimProof { claimed_at: now, image, checked_at: now, failure: None })
}

/// Carries out an operator's choice for a bucket that is ahead or disputed: to adopt the bucket's
/// history, or to leave for a new prefix. Returns the effects, which a dry run only describes.
pub async fn resolve(
    tiering: &Tiering,
    choice: Resolution,
    is_dry_run: bool,
) -> Result<Effects, Error> {
    let image = tiering.metadata.image();
    let access = tiering.access.lock().clone();
    let prefix = image.bucket_prefix();
    let Some((url, store)) = access.url.zip(access.link) else {
        return Err(Error::Refused(
            "this node has no bucket; see `purlin cluster health`".to_owned(),
        ));
    };
    let heads = heads::all(&store, prefix).await?;
    let stored_claim = read_claim(&store, prefix).await?;
    tiering.commits.submit(Vec::new()).await?;
    let image = tiering.metadata.image();
    let pointers =
        Vec::from_iter(heads.iter().map(|(partition_id, head)| (*partition_id, head.pointer)));
    // `adoptions` are the heads to adopt. `unknown` has the bucket's topics that this cluster
    // lacks, and `unadoptable` those that are not tiered here or have too few partitions here.
    let Comparison { adoptions, mut effects, unknown, unadoptable } =
        Comparison::of(image.state(), heads);
    let is_disputed = tiering.refresh_is_disputed(&store, prefix).await?;
    let is_ours = adoptions.is_empty()
        && unadoptable.is_empty()
        && stored_claim.is_none_or(|number| image.state().bucket().has_claim(number));
    if is_ours && !is_disputed {
        return Err(Error::Refused("the bucket is not ahead of this cluster".to_owned()));
    }
    if choice == Resolution::Leave {
        let objection = tiering.describe_dispute_after_leaving(&store, prefix).await?;
        let mut new_location = "a new prefix".to_owned();
        if !is_dry_run {
            let new = ClusterId(tiering.metadata.random_id());
            tiering.commit_bucket_change(Change::Leave(new)).await?;
            new_location = format!("{url}/{new}");
        }
        let mut sentences = vec![
            format!("this cluster writes under {new_location}"),
            format!(
                "it reads its older records from {url}/{prefix}, until their owner deletes them"
            ),
        ];
        if is_ours {
            let warning = "this cluster holds the bucket, and should leave only if it is the clone";
            sentences.insert(0, warning.to_owned());
        } else {
            let warning =
                "if this is the original, the other copy must leave too, or never start again";
            sentences.extend([objection, warning].map(str::to_owned));
        }
        return Ok(Effects { sentences, ..Effects::default() });
    }
    if is_ours {
        return dismiss_dispute(tiering, &store, prefix, is_dry_run).await;
    }
    if let Some(name) = unadoptable.values().next() {
        return Err(Error::Refused(format!(
            "topic '{name}' is not tiered here, or has more partitions in the bucket; \
             change that with `purlin topic alter`"
        )));
    }
    let checks = stream::iter(pointers).map(|(partition_id, pointer)| {
        check_replacement(tiering, &store, &image, partition_id, pointer)
    });
    checks.buffer_unordered(LOOKUPS_MAX).try_collect::<()>().await?;
    effects.sentences.extend(unknown.values().map(|name| Comparison::advice(&url, prefix, name)));
    if image.topics().any(|topic| image.has_snapshots(topic)) {
        effects.sentences.push(format!(
            "topics with snapshots keep this copy's records; within the grace period, \
             this loads the bucket's: purlin cluster restore {url}/{prefix} --at {} \
             --topic TOPIC --as NAME",
            tiering.host.clock.now().0
        ));
    }
    effects
        .sentences
        .push("any other running copy of this cluster stops using the bucket".to_owned());
    let sentence = "such a copy objects, so repeat this once it is stopped or has left";
    effects.sentences.push(sentence.to_owned());
    if !is_dry_run {
        for batch in adoptions.chunks(ADOPTIONS_MAX) {
            tiering.commit_bucket_change(Change::Adopt(batch.to_vec())).await?;
        }
        commit_and_write_claim(tiering, &store, prefix, stored_claim).await?;
        dismiss_dispute(tiering, &store, prefix, false).await?;
    }
    Ok(effects)
}

/// Ends the dispute about a bucket that this cluster holds.
async fn dismiss_dispute(
    tiering: &Tiering,
    store: &Store,
    prefix: ClusterId,
    is_dry_run: bool,
) -> Result<Effects, Error> {
    if !is_dry_run && store.get(&dispute_name(prefix)).await?.is_some() {
        store.remove(&[dispute_name(prefix)]).await?;
        tiering.refresh_is_disputed(store, prefix).await?;
    }
    let sentence = "this cluster deletes in the bucket again, also records that the other copy still reads there";
    Ok(Effects { sentences: vec![sentence.to_owned()], ..Effects::default() })
}
