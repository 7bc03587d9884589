//! Injects faults into the S3 bucket of a torture run with tiered storage, alone or during other
//! faults.
//!
//! Invariant: the bucket keeps what it has stored. Only requests and responses go wrong.

use super::Scenario;
use crate::check::REACHED;
use crate::random_choice::remove_random;
use crate::recorder::Recorder;
use crate::s3::Action;
use crate::test_cluster::{TestCluster, access_key};
use purlin_base::env::rng::Seeded;
use purlin_base::env::sync::Mutex;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// The ways in which a request can go wrong, each with its description.
const ACTIONS: [(&str, Action); 7] = [
    ("status 503", Action::Status(503)),
    ("status 403", Action::Status(403)),
    ("a hang", Action::Hang),
    ("a delay", Action::Delay(Duration::from_millis(700))),
    ("a lost response", Action::LoseResponse),
    ("a truncated download", Action::Truncate),
    ("a flipped bit", Action::FlipBit),
];

/// The state of the bucket's faults.
#[derive(Debug, Default)]
pub(super) struct BucketFaults {
    /// The actions that have not been used yet. Each is drawn once before any is repeated.
    undrawn: Vec<(&'static str, Action)>,
    /// The description of the bucket fault that accompanies another fault, if any.
    overlapping: Option<String>,
    /// Whether the last bucket fault failed every upload.
    pub(super) is_outage: bool,
}

impl BucketFaults {
    /// Starts a fault and describes it.
    pub(super) fn start(
        &mut self,
        test_cluster: &TestCluster,
        recorder: &Arc<Recorder>,
        rng: &mut Seeded,
    ) -> String {
        if self.undrawn.is_empty() {
            self.undrawn = ACTIONS.to_vec();
        }
        let (name, action) = remove_random(&mut self.undrawn, rng);
        let node = rng.chance(30).then(|| remove_random(&mut test_cluster.numbers(), rng));
        let percent = if rng.chance(65) { 100 } else { 30 };
        let is_download = matches!(action, Action::Truncate | Action::FlipBit);
        // An upload writes data, then an index, and then a head, the object that points to that
        // index. Failing only one of these kinds stops the upload at a particular step.
        let part = match rng.chance(40) && !is_download {
            true => remove_random(&mut vec![".data", ".index", "/heads/"], rng),
            false => "",
        };
        self.is_outage = matches!(action, Action::Status(_)) && node.is_none() && percent == 100;

        let key = node.map(access_key);
        let recorder = Arc::clone(recorder);
        let state = Mutex::new((Seeded::new(rng.next_u64()), BTreeSet::new()));
        let bucket = test_cluster.bucket.as_ref().expect("invariant: this fault needs a bucket");
        bucket.set_rule(move |request| {
            let (rng, methods) = &mut *state.lock();
            let is_hit = key.as_ref().is_none_or(|key| *key == request.access_key)
                && request.key.contains(part)
                && (!is_download || request.method == "GET")
                && rng.chance(percent);
            // A `REACHED` mark in the history lets the report show that the fault hit a request.
            if is_hit && methods.is_empty() {
                recorder.fault(REACHED, format!("bucket request met {name}"), true);
            }
            if is_hit && methods.insert(request.method) {
                recorder.fault(REACHED, format!("bucket fault hit a {}", request.method), true);
            }
            if is_hit { action } else { Action::Serve }
        });
        let who = node.map_or("all nodes".to_owned(), |number| format!("node {number}"));
        let objects = if part.is_empty() { "all" } else { part };
        format!("{who}: {name} in {percent} % of the requests for {objects} objects")
    }

    /// Ends the bucket fault. The bucket now executes the requests that hung, even if their sender
    /// no longer leads the partition.
    pub(super) fn heal(&mut self, test_cluster: &TestCluster, recorder: &Recorder) {
        if let Some(bucket) = &test_cluster.bucket {
            bucket.set_rule(|_| Action::Serve);
        }
        if let Some(what) = self.overlapping.take() {
            recorder.fault(Scenario::Bucket.name(), what, false);
        }
    }

    /// Notes that the current bucket fault accompanies another fault, so that healing records its end.
    pub(super) fn set_overlapping(&mut self, what: String) {
        self.overlapping = Some(what);
    }
}
