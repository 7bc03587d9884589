//! Runs the real code for commits and table maintenance in simulated time, among kills, faults and
//! other writers. docs/contributing/SIMULATION.md describes it.
//!
//! Each commit stores a *note*, a JSON object that says what it did. A commit is *confirmed* once
//! its writer was told that it succeeded. An *audit* checks the invariants on the stored data.

mod world;
mod writers;

use super::metadata::{Metadata, items};
use super::{Table, manifest};
use crate::commit::{Bug, Journal, PLANTED, WriterInstance};
use crate::store::Store;
use purlin_base::testing::seed;
use purlin_pipelines::Error;
use serde_json::Value;
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};
use tokio::time::{sleep, timeout};
use world::{URL, World};

/// The name of the pipeline under test.
const PIPELINE: &str = "pipeline";
/// The name of the other writer of the same table.
const FOREIGN: &str = "foreign";

/// A run lasts for this many audits, about a second apart.
const AUDITS: usize = 10;

/// A broken invariant, or an error where no fault was injected.
type CheckResult<T = ()> = Result<T, Box<dyn std::error::Error>>;

/// The simulation of one seed.
struct Run {
    /// The simulated store and catalog, with their faults.
    world: World,
    /// Whether the run tests the journal in which the `parquet` sink records its commits, instead
    /// of an Iceberg table.
    is_journal: bool,
    /// The notes of the commits that a writer was told are done.
    confirmed: RefCell<Vec<Value>>,
    /// The ids of the snapshots that were tagged, and so must never expire.
    tagged: RefCell<Vec<i64>>,
}

fn require(holds: bool, otherwise: &str) -> CheckResult {
    if holds { Ok(()) } else { Err(otherwise.into()) }
}

/// The files that any snapshot leads to.
async fn reachable(store: &Store, metadata: &Metadata) -> CheckResult<BTreeSet<String>> {
    let mut urls = BTreeSet::new();
    for snapshot in metadata.snapshots() {
        urls.insert(snapshot.manifest_list.clone());
        for listed in manifest::read_list(store.get(&snapshot.manifest_list).await?)
            .ok_or("a corrupt list")?
        {
            if urls.insert(listed.url().to_owned()) {
                urls.extend(
                    listed
                        .live_paths(store.get(listed.url()).await?)
                        .ok_or("a corrupt manifest")?,
                );
            }
        }
    }
    Ok(urls)
}

impl Run {
    /// A random number below `bound`.
    fn below(&self, bound: u64) -> u64 {
        self.world.faults.below(bound)
    }

    async fn pause(&self, ms_max: u64) {
        sleep(Duration::from_millis(1 + self.below(ms_max))).await;
    }

    /// Starts one process after another, and kills each at a random time.
    async fn start_and_kill_processes(&self, name: &str, gap_ms_max: u64) -> CheckResult {
        loop {
            self.pause(gap_ms_max).await;
            let lifetime = Duration::from_millis(self.below(8000));
            let instance = self.world.instance();
            timeout(lifetime, self.process(name, &instance)).await.unwrap_or(Ok(()))?;
        }
    }

    /// One simulated process of the writer `name`. It retries after outages, until it is done or
    /// fenced.
    async fn process(&self, name: &str, instance: &WriterInstance) -> CheckResult {
        loop {
            let result = match name {
                _ if self.is_journal => Box::pin(self.journal(instance)).await,
                PIPELINE => Box::pin(self.pipeline(instance)).await,
                _ => Box::pin(self.foreign(instance)).await,
            };
            match result {
                Ok(()) | Err(Error::Fenced) => return Ok(()),
                Err(Error::Outage(_)) => self.pause(50).await,
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// A copy of the run at this moment, in which no faults occur.
    fn frozen(&self) -> Self {
        Self {
            world: self.world.frozen(),
            confirmed: self.confirmed.clone(),
            tagged: self.tagged.clone(),
            ..*self
        }
    }

    /// Checks that the stored `notes` include those of all confirmed commits.
    fn audit_notes(&self, notes: &[Value]) -> CheckResult {
        require(
            self.confirmed.borrow().iter().all(|note| notes.contains(note)),
            "a confirmed commit is lost",
        )
    }

    /// Checks that no row, column, confirmed commit, tagged snapshot or live file is lost, and that
    /// no row is repeated. Returns the stored files that no snapshot references.
    async fn audit(&self) -> CheckResult<Vec<String>> {
        let store = self.world.store();
        let instance = self.world.instance();
        if self.is_journal {
            let position = Journal::inspect(&store, URL, PIPELINE).await?.unwrap_or_default();
            let notes = items(position.state());
            require(
                notes.iter().filter_map(|note| note["row"].as_i64()).eq(0..writers::end(&position)),
                "rows are lost or repeated",
            )?;
            return self.audit_notes(notes).map(|()| Vec::new());
        }
        let access = |name| self.world.access(name, &instance);
        let Some(metadata) = access(PIPELINE).load(None).await? else {
            return self.audit_notes(&[]).map(|()| Vec::new());
        };
        let mut table = Table::open(access(PIPELINE), None).await?.ok_or("no table")?;
        let foreign = Table::open(access(FOREIGN), None).await?.ok_or("no table")?;
        let notes = [items(table.position().state()), items(foreign.position().state())].concat();
        self.audit_notes(&notes)?;
        for note in &notes {
            let Some(id) = note["column"].as_i64() else { continue };
            let name = table.schema().field(id as i32).and_then(|field| field.name.parse().ok());
            require(name == note["id"].as_u64(), "a column is lost, or its id was used twice")?;
        }

        table.refresh().await?;
        let mut rows: Vec<i64> = writers::scan(&table).await?.into_values().flatten().collect();
        rows.extend(notes.iter().filter_map(|note| note["deleted"].as_i64()));
        rows.sort_unstable();
        require(
            rows.into_iter().eq(0..writers::end(table.position())),
            "rows are lost or repeated",
        )?;

        require(
            self.tagged.borrow().iter().all(|id| metadata.snapshot(*id).is_some()),
            "a tagged snapshot is gone",
        )?;
        let mut live = reachable(&store, &metadata).await?;
        let mut stored = store.list(URL, &|_| true).await?;
        stored.retain(|url| !live.remove(url));
        require(live.is_empty(), "a live file was deleted").map(|()| stored)
    }

    /// Checks that one pipeline process without faults cleans up after all earlier processes.
    async fn check_cleanup(&self) -> CheckResult {
        let mut table = self.claim(PIPELINE, &self.world.instance()).await?;
        while table.upkeep(true).await? {}
        let mut others = self.audit().await?;
        require(others.iter().all(|url| table.names().label(url).is_none()), "an orphan is left")?;
        if self.world.has_catalog() {
            return Ok(());
        }
        let hint: u64 = str::from_utf8(
            &table.store().get(&format!("{URL}/metadata/version-hint.text")).await?,
        )?
        .parse()?;
        others.retain(|url| url.ends_with(".metadata.json"));
        let last = BTreeSet::from(
            [hint - 1, hint].map(|number| format!("{URL}/metadata/v{number}.metadata.json")),
        );
        require(BTreeSet::from_iter(others) == last, "the hint is wrong, or old versions are left")
    }

    /// Audits the stored data at intervals. For a table, it finally checks the cleanup.
    async fn audit_at_intervals(&self) -> CheckResult {
        for _ in 0..AUDITS {
            self.pause(2000).await;
            Box::pin(self.frozen().audit()).await?;
        }
        if self.is_journal { Ok(()) } else { Box::pin(self.frozen().check_cleanup()).await }
    }
}

/// Runs one seed, and returns the notes of its confirmed commits. Of every five seeds, two test a
/// table in a directory, two a table in a REST catalog, and one the journal.
fn simulate(seed: u64) -> CheckResult<Vec<Value>> {
    let world = World::new(seed, seed % 5 >= 3);
    let run = Run {
        world,
        is_journal: seed % 5 == 2,
        confirmed: RefCell::default(),
        tagged: RefCell::default(),
    };
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build()?;
    runtime.block_on(async {
        tokio::select! {
            biased;
            result = run.audit_at_intervals() => result,
            result = run.start_and_kill_processes(PIPELINE, 500) => result,
            result = run.start_and_kill_processes(PIPELINE, 5000) => result,
            result = run.start_and_kill_processes(FOREIGN, 500) => result,
        }
    })?;
    Ok(run.confirmed.take())
}

#[test]
fn no_row_is_lost_or_repeated() {
    let seconds = std::env::var("PURLIN_TEST_TABLES_SECONDS")
        .map_or(0, |text| text.parse().expect("a number of seconds"));
    let start = Instant::now();
    let first = seed::get(1);
    let mut runs = 0;
    let mut commits = 0;
    while runs < 3 || start.elapsed().as_secs() < seconds {
        let seed = first + runs;
        let Ok(Ok(confirmed)) =
            std::panic::catch_unwind(|| simulate(seed).inspect_err(|error| eprintln!("{error}")))
        else {
            panic!(
                "repeat with: PURLIN_TEST_SEED={seed} cargo test -p purlin-tables no_row_is_lost"
            );
        };
        (runs, commits) = (runs + 1, commits + confirmed.len());
    }
    println!("{runs} runs with {commits} confirmed commits");
    assert!(commits > 0);
}

/// Each search starts at a seed that has found the bug before.
#[test]
#[ignore = "tests/tier long"]
fn planted_bugs_are_found() {
    for (bug, first) in [
        (Bug::RetryWithoutLooking, 3),
        (Bug::IgnoreEpoch, 0),
        (Bug::NoAssertionOfMain, 3),
        (Bug::RewriteDespiteDeletes, 6),
        (Bug::SweepOwnEpoch, 0),
        (Bug::ExpireTagged, 0),
        (Bug::TrustRecreatedVersion, 1),
    ] {
        PLANTED.set(Some(bug));
        let found = (first..first + 500).find_map(|seed| Some((seed, simulate(seed).err()?)));

        let (seed, cause) = found.unwrap_or_else(|| panic!("{bug:?} was not found"));
        assert_eq!(
            simulate(seed).err().map(|error| error.to_string()),
            Some(cause.to_string()),
            "a seed repeats its run"
        );
        PLANTED.set(None);
        println!("{bug:?}: seed {seed}: {cause}");
    }
}
