//! An object store and a REST catalog in memory, for the simulation of table commits. Their
//! requests fail, pause, arrive late or lose their response.

use crate::commit::{Versions, WriterInstance};
use crate::iceberg::catalog::{Catalog, CommitOutcome, NewTable};
use crate::iceberg::directory::Directory;
use crate::iceberg::metadata::{Metadata, Update, items};
use crate::iceberg::view::TableAccess;
use crate::store::{CredentialVendor, Store, Variables};
use purlin_base::env::clock::ManualClock;
use purlin_base::env::rng::Seeded;
use purlin_base::env::sync::Mutex;
use purlin_base::types::TimestampMs;
use purlin_bucket::faulty::{Fault, Script, Server};
use purlin_pipelines::{Error, Reply};
use serde_json::Value;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// The location of the simulated Iceberg table.
pub(super) const URL: &str = "file:///table";

/// The faults of one run. The rates are per thousand requests.
#[derive(Debug)]
pub(super) struct Faults {
    rng: Mutex<Seeded>,
    /// The rate of requests that fail.
    failure_rate: u64,
    /// The rate of requests that are delayed by up to two seconds.
    pause_rate: u64,
    /// The URLs of the numbered version files (`vN`) that any request has named so far.
    versions: Mutex<BTreeSet<String>>,
}

impl Faults {
    /// Draws a random number below `bound`.
    pub(super) fn below(&self, bound: u64) -> u64 {
        self.rng.lock().below(bound)
    }

    /// Delays a message, or drops it. `weight` multiplies the rates.
    async fn delay_or_fail(&self, weight: u64) -> Result<(), Error> {
        let ms_max = if self.below(1000) < weight * self.pause_rate { 2000 } else { 10 };
        tokio::time::sleep(Duration::from_millis(1 + self.below(ms_max))).await;
        if self.below(1000) < weight * self.failure_rate {
            Err(Error::Outage("503".into()))
        } else {
            Ok(())
        }
    }
}

/// Faults are injected here, because the store asks its `CredentialVendor` for settings before each
/// request.
impl CredentialVendor for Faults {
    fn variables<'a>(&'a self, url: &'a str) -> Reply<'a, Variables> {
        Box::pin(async {
            // The first request for a version's file is the commit itself, which gets more faults.
            let is_commit = url.ends_with("json") && self.versions.lock().insert(url.to_owned());
            self.delay_or_fail(if is_commit { 15 } else { 1 }).await?;
            Ok(if self.below(1000) < 5 * self.failure_rate {
                faulty_client_settings()
            } else {
                Vec::new()
            })
        })
    }
}

/// The store settings that select the faulty client, whose writes take effect and then report an
/// error.
fn faulty_client_settings() -> Variables {
    vec![Default::default()]
}

/// The behaviour of the faulty client: half of its requests fail without effect, and a write that
/// gets through is stored but reports an error.
impl Script for Faults {
    fn admit(&self) -> Option<Duration> {
        (self.below(2) == 0).then_some(Duration::ZERO)
    }

    fn put(&self, _: &str) -> (bool, bool) {
        (true, false)
    }
}

#[derive(Clone, Default)]
struct CatalogState {
    table: Option<Metadata>,
    /// Commits that are still on their way, although their senders have given up.
    late_commits: Vec<(Value, Vec<Update>)>,
}

impl CatalogState {
    fn commit(&mut self, request: &Value, updates: &[Update]) -> Option<Metadata> {
        let table = self.table.as_mut()?;
        let holds = |requirement: &Value| match requirement["type"].as_str().expect("a type") {
            "assert-table-uuid" => requirement["uuid"] == table.get("table-uuid"),
            "assert-current-schema-id" => {
                requirement["current-schema-id"] == table.get("current-schema-id")
            }
            "assert-last-assigned-field-id" => {
                requirement["last-assigned-field-id"] == table.get("last-column-id")
            }
            "assert-ref-snapshot-id" => {
                let found = table.refs().find(|(name, _)| requirement["ref"] == **name);
                requirement["snapshot-id"].as_i64()
                    == found.and_then(|(_, found)| found["snapshot-id"].as_i64())
            }
            other => panic!("unknown requirement {other}"),
        };
        items(&request["requirements"]).iter().all(holds).then(|| {
            table.apply(updates, 0);
            table.clone()
        })
    }
}

/// The simulated object store and catalog that the writers of one run share.
#[derive(Clone)]
pub(super) struct World {
    pub(super) faults: Arc<Faults>,
    /// Whether faults are injected into requests.
    is_faulty: bool,
    /// The object store.
    objects: Server,
    /// The REST catalog, or `None` if the table is committed through version files in the store.
    catalog: Option<Arc<Mutex<CatalogState>>>,
}

impl World {
    pub(super) fn new(seed: u64, has_catalog: bool) -> Self {
        let mut rng = Seeded::new(seed);
        let faults = Arc::new(Faults {
            failure_rate: rng.below(12),
            pause_rate: rng.below(12),
            rng: Mutex::new(rng),
            versions: Mutex::default(),
        });
        Self {
            faults,
            is_faulty: true,
            objects: Server::default(),
            catalog: has_catalog.then(Arc::default),
        }
    }

    /// Copies the store and the catalog as they are now. The copy injects no faults.
    pub(super) fn frozen(&self) -> Self {
        let catalog =
            self.catalog.as_ref().map(|catalog| Arc::new(Mutex::new(catalog.lock().clone())));
        Self {
            faults: Arc::clone(&self.faults),
            is_faulty: false,
            objects: self.objects.fork(),
            catalog,
        }
    }

    pub(super) fn has_catalog(&self) -> bool {
        self.catalog.is_some()
    }

    pub(super) fn store(&self) -> Store {
        let store = Store::simulated([
            (Vec::new(), self.objects.client(Fault::None)),
            (faulty_client_settings(), self.objects.scripted(self.faults.clone())),
        ]);
        if self.is_faulty { store.with_vendor(self.faults.clone()) } else { store }
    }

    /// Creates the identity of a new writer process. Its clock is up to two days off, so to some
    /// processes every snapshot looks old enough to expire.
    pub(super) fn instance(&self) -> WriterInstance {
        let clock = ManualClock::at(TimestampMs(self.faults.below(2 * 86_400_000) as i64));
        WriterInstance::new(self.faults.below(u64::MAX), Arc::new(clock))
    }

    /// Creates the catalog and store clients for one writer of `pipeline`.
    pub(super) fn access(&self, pipeline: &str, instance: &WriterInstance) -> TableAccess {
        let store = self.store();
        let catalog: Box<dyn Catalog> = if self.has_catalog() {
            Box::new(self.clone())
        } else {
            Box::new(Directory::new(&store, URL, instance))
        };
        TableAccess {
            catalog,
            store,
            instance: instance.clone(),
            name: "the table".into(),
            pipeline: pipeline.into(),
        }
    }

    /// Tags the current snapshot, and returns its id. After `None`, the tag may or may not exist.
    pub(super) async fn tag(&self) -> Option<i64> {
        let tagged = |text: &[u8]| {
            let mut json: Value = serde_json::from_slice(text).expect("JSON");
            let id = json["refs"]["main"]["snapshot-id"].as_i64()?;
            json["refs"][id.to_string()] = serde_json::json!({ "type": "tag", "snapshot-id": id });
            Some((id, json.to_string()))
        };
        if let Some(catalog) = &self.catalog {
            let table = &mut catalog.lock().table;
            let (id, text) = tagged(table.as_ref()?.to_text().as_bytes())?;
            *table = Metadata::parse(&text, None).ok();
            return Some(id);
        }
        let mut versions =
            Versions::new(&self.store(), format!("{URL}/metadata"), ".metadata.json");
        let (id, text) = tagged(&versions.load().await.ok()??)?;
        versions.append(text.into()).await.ok()?.then_some(id)
    }

    /// Simulates one trip of a message between a writer and the catalog.
    async fn simulate_trip(&self) -> Result<&Mutex<CatalogState>, Error> {
        let catalog = self.catalog.as_ref().expect("a catalog");
        if self.is_faulty {
            self.faults.delay_or_fail(3).await?;
            let mut state = catalog.lock();
            if let Some((request, updates)) =
                state.late_commits.pop_if(|_| self.faults.below(3) == 0)
            {
                state.commit(&request, &updates);
            }
        }
        Ok(catalog)
    }
}

impl Catalog for World {
    fn load<'a>(&'a mut self, _: Option<&'a Metadata>) -> Reply<'a, Option<Metadata>> {
        Box::pin(async {
            let table = self.simulate_trip().await?.lock().table.clone();
            self.simulate_trip().await.map(|_| table)
        })
    }

    fn create<'a>(&'a mut self, table: &'a NewTable) -> Reply<'a, ()> {
        Box::pin(async {
            let first =
                Metadata::parse(&table.first_metadata("uuid", URL, 0), None).expect("valid");
            self.simulate_trip().await?.lock().table.get_or_insert(first);
            self.simulate_trip().await.map(drop)
        })
    }

    fn commit<'a>(
        &'a mut self,
        base: &'a Metadata,
        updates: &'a [Update],
    ) -> Reply<'a, CommitOutcome> {
        Box::pin(async {
            let request = base.commit_request(updates);
            let catalog = self.simulate_trip().await?;
            if self.is_faulty && self.faults.below(10) == 0 {
                catalog.lock().late_commits.push((request, updates.to_vec()));
                return Err(Error::Outage("timed out".into()));
            }
            let next = catalog.lock().commit(&request, updates);
            self.simulate_trip().await.map(|_| next.into())
        })
    }

    fn prune<'a>(&'a mut self, _: &'a Metadata) -> Reply<'a, ()> {
        Box::pin(async { Ok(()) })
    }
}
