//! This crate tests a cluster under faults, in the style of Jepsen.
//!
//! [`run`] starts the cluster, drives it, injects and heals faults, reads everything back, checks
//! and writes the report.
//!
//! | where | what |
//! |---|---|
//! | [`history`] | what was done and seen: the form, JSON lines, EDN |
//! | [`check`] | what is wrong with a history |
//! | `model` | what a reader may see, given what clients were told |
//! | `workload` | what clients do |
//! | `nemesis` | what goes wrong, and how it is healed |
//! | `routine` | planned work, in which nothing goes wrong |
//! | `test_cluster` | the processes; [`network`] or `relay` between them, [`disk`] below them |
//! | `s3` | the bucket of a run with tiered storage |
//! | `cpu_probe` | how long the run waits for a CPU |
//! | `recorder` | the history, while it is written |
//! | `results` | the names of the files that a run leaves |
//! | `note` | what a history records only for its page |
//! | [`report`], `page` | the summary, and the HTML report |
//!
//! Invariants:
//! - `history` and `check` know nothing of clusters: they check any history of that form.
//! - Every run says how to repeat it.
//!
//! A run never touches anything outside of its own directory, namespaces and topics.

pub mod check;
mod child;
mod cpu_probe;
pub mod disk;
pub mod history;
pub mod model;
mod nemesis;
pub mod network;
mod note;
mod page;
mod random_choice;
mod recorder;
mod relay;
pub mod report;
mod results;
mod routine;
pub mod s3;
mod test_cluster;
mod workload;

pub use check::{Anomaly, Bounds, CheckResults, Finding};
pub use disk::FileSystem;
pub use nemesis::Scenario;
pub use nemesis::{FaultKind, FaultTarget};
pub use page::page;
pub use routine::{Chore, Routine};
pub use test_cluster::{Error as ClusterError, LocalCluster, ProxyKind};
pub use workload::Workload;

use clap::ValueEnum as _;
use cpu_probe::CpuProbe;
use futures::future::LocalBoxFuture;
use history::Op;
use nemesis::Nemesis;
use note::{Note, Setup};
use purlin_base::env::clock::{Clock as _, SystemClock};
use purlin_base::env::shutdown::Shutdown;
use purlin_base::types::NodeId;
use purlin_client_core::{Address, Error as ClientError};
use purlin_settings::broker::DEFAULT_REPLICATION_FACTOR;
use recorder::Recorder;
use results::{EDN, HISTORY, PAGE, RESULTS, RUN_FILE, RUN_FILE_FIRST_LINE};
use std::fs::File;
use std::io::{self, BufWriter, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use test_cluster::{TestCluster, clock_library};
use workload::http::{self, Http};
use workload::share::{self, Share};
use workload::state::{self, CommandRunner, State, Swarm};
use workload::tier::Tiering;
use workload::{Load, REPLICAS, World};

/// Why a run produced no check results.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The machine failed, or a node did not start.
    #[error(transparent)]
    TestCluster(#[from] ClusterError),
    /// The cluster does not answer while nothing is broken yet.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// The cluster supports none of the selected workloads.
    #[error("nothing is left to be done: {0}")]
    Unsupported(String),
    /// The folder for the results cannot be used.
    #[error("no results can be written to {0}: {1}")]
    Folder(PathBuf, io::Error),
    /// The folder for the results holds files that no run wrote.
    #[error("{0} is not empty, and no run has made it; results go into a directory of their own")]
    Occupied(PathBuf),
}

/// The cluster to test.
#[derive(Debug, Clone)]
pub enum Target {
    /// A cluster that the run starts itself.
    LocalCluster(LocalCluster),
    /// A cluster that is already running. Its operator injects the faults.
    External(Vec<Address>),
}

/// The options of a run.
#[derive(Debug, Clone)]
pub struct Options {
    /// The cluster to test.
    pub target: Target,
    /// The program that the nodes run, instead of this one.
    pub binary: Option<PathBuf>,
    /// How clients connect to an existing cluster.
    pub security: purlin_client_core::Security,
    /// Whether the run's own cluster is secure.
    pub is_secure: bool,
    /// Whether the run's own cluster has a bucket, and uploads its topics' segments there.
    pub is_tiered: bool,
    /// Whether a second cluster mirrors the topics of the workload `state`.
    pub is_mirrored: bool,
    /// What clients do.
    pub workloads: Vec<Workload>,
    /// Whether the workload `txn` runs, beside [`Options::workloads`].
    pub has_txn: bool,
    /// Whether the workload `pipelined` runs too.
    pub has_pipelined: bool,
    /// Whether the workload `state` runs too. It needs a cluster of the run's own.
    pub has_state: bool,
    /// Whether the workload `share` runs too.
    pub has_share: bool,
    /// Whether the run's own nodes have an HTTP port, with writers, readers and workers.
    pub has_http: bool,
    /// The proxy through which half of the HTTP requests go.
    pub proxy: Option<ProxyKind>,
    /// The faults to inject. [`FaultKind::lacks`] must report no missing requirement for them.
    pub faults: Vec<FaultKind>,
    /// The nodes that the faults target.
    pub fault_targets: Vec<FaultTarget>,
    /// Composed faults, each of which is several faults in a fixed order. They are injected in
    /// addition to `faults`.
    pub scenarios: Vec<Scenario>,
    /// Planned maintenance, whose tasks are called chores. It runs with its own client
    /// applications, instead of faults and workloads.
    pub routine: Option<Routine>,
    /// How long the load runs, not counting the final recovery and read.
    pub time: Duration,
    /// The approximate duration of a fault.
    pub interval: Duration,
    /// The write rate, in records per second.
    pub rate: u64,
    /// The number of client processes that send and read.
    pub clients: u32,
    /// Whether those clients use librdkafka. It needs a build with the feature `librdkafka`.
    pub librdkafka: bool,
    /// The seed of the run's random choices.
    pub seed: u64,
    /// The directory for the results. It is created, or cleared of an earlier run's results.
    pub folder: PathBuf,
    /// The command line that repeats the run, as the report shows it.
    pub repeat_command_line: String,
    /// The time limits that the cluster must meet.
    pub bounds: Bounds,
}

/// Node settings that shorten timers, so that a short run sees group sessions expire, logs
/// compacted and the write-ahead log reused.
const SHORT_TIMER_SETTINGS: [&str; 4] = [
    "group.consumer.session.timeout.ms=6000",
    "group.consumer.heartbeat.interval.ms=1000",
    "log.cleaner.backoff.ms=500",
    "log.flush.offset.checkpoint.interval.ms=1500",
];

/// Performs a whole run and checks its history. `progress` receives a message for each step. When
/// `stop` begins, the faults and the load end early, and the history so far is checked. Returns the
/// results, and a text that lists how often the run reached each rare state.
///
/// # Errors
/// When there is nothing to check. What is wrong with the cluster is in the results.
pub fn run<'a>(
    options: &'a Options,
    stop: Shutdown,
    progress: &'a mut dyn FnMut(&str),
) -> LocalBoxFuture<'a, Result<(CheckResults, String), Error>> {
    Box::pin(run_unboxed(options, stop, progress))
}

async fn run_unboxed(
    options: &Options,
    stop: Shutdown,
    mut progress: impl FnMut(&str),
) -> Result<(CheckResults, String), Error> {
    check_results_folder(&options.folder)?;
    let recorder = Arc::new(Recorder::new());
    let cpu_probe = CpuProbe::start(Arc::clone(&recorder)).map_err(ClusterError::from)?;
    let mut test_cluster = None;
    let mut security = options.security.clone();
    let bootstrap = match &options.target {
        Target::LocalCluster(local_cluster) => {
            prepare_results_folder(options)?;
            progress(&format!("starting {} nodes", local_cluster.nodes));
            let started =
                TestCluster::start(cluster_plan(options, local_cluster, &recorder)?).await?;
            let addresses = started.addresses();
            security = started.prepare_clients().map_err(ClusterError::from)?;
            test_cluster = Some(started);
            addresses.iter().filter_map(|address| Address::parse(address).ok()).collect()
        }
        Target::External(addresses) => addresses.clone(),
    };
    let state = test_cluster.as_ref().filter(|_| options.has_state).map(|test_cluster| {
        // The swarm is the seed's random choice of settings for the workload `state`.
        let swarm = Swarm::draw(options.seed);
        progress(&swarm.describe());
        State::new(swarm, command_runner(options, test_cluster, options.is_mirrored))
    });
    let share = options.has_share.then(|| Share::draw(options.seed));
    share.iter().flat_map(|share| share.describe()).for_each(|line| progress(&line));
    let tiering = options.is_tiered.then(|| Tiering::draw(options.seed));
    tiering.iter().for_each(|tiering| progress(&format!("{tiering:?}")));
    let client = |test_cluster: &TestCluster| {
        http::Client::new(test_cluster.http_urls(), test_cluster.proxy_url(), &security)
    };
    let load = Load {
        http: test_cluster.as_ref().filter(|_| options.has_http).map(client).map(Http::new),
        tiering,
        state,
        share,
        workloads: options.workloads.clone(),
        is_routine: options.routine.is_some(),
        has_default_factor_topic: options.routine.is_some()
            && !sets_default_replication_factor(&options.target),
        has_txn: options.has_txn,
        corrupts_last_replica: options.scenarios.contains(&Scenario::TailCorrupt),
        has_pipelined: options.has_pipelined,
        rate: options.rate,
        clients: options.clients,
        librdkafka: options.librdkafka,
        topics: 2,
        partitions: 4,
        replicas: match &options.target {
            Target::LocalCluster(local_cluster) => {
                i16::try_from(local_cluster.nodes.min(REPLICAS)).ok()
            }
            Target::External(_) => None,
        },
    };
    let world =
        World::prepare(bootstrap, security, load, options.seed, Arc::clone(&recorder)).await?;
    let is_external = test_cluster.is_none();
    if is_external {
        progress(&format!("topics and groups of this run are called {}-…", world.name()));
    }
    if let Err(error) =
        check_workload_support(options, &world, &mut progress).and_then(|()| match is_external {
            // An earlier run's results are cleared only now that the cluster has responded.
            true => prepare_results_folder(options),
            false => Ok(()),
        })
    {
        if is_external {
            world.delete_topics().await;
        }
        return Err(error);
    }
    let mut nemesis = test_cluster.map(|test_cluster| {
        let plan = nemesis::Plan {
            kinds: options.faults.clone(),
            scenarios: options.scenarios.clone(),
            routine: options
                .routine
                .clone()
                .map(|routine| (routine, command_runner(options, &test_cluster, false))),
            fault_targets: options.fault_targets.clone(),
            interval: options.interval,
            stop: stop.clone(),
        };
        Nemesis::new(test_cluster, world.clone(), options.seed, plan)
    });
    recorder.annotate(&Note::Setup(describe_setup(options, &world)));
    let note = |name, begins| recorder.fault(name, format!("seed {}", options.seed), begins);
    note(check::RUN, true);
    if !is_external {
        recorder.fault(check::WATCHED, "the processes of all nodes", true);
    }
    match run_load_and_faults(options, &world, &mut nemesis, stop, &mut progress).await {
        Ok(()) => note(check::RUN, false),
        // The history up to the error is still checked. A caveat is a note in the results that says
        // why the run is inconclusive.
        Err(error) => recorder.fault(check::CAVEAT, format!("the run broke off: {error}"), true),
    }

    drop(cpu_probe);
    let ops = recorder.take();
    // The history is saved first, so that it can be checked again if a later step fails.
    let saved = write_history(&options.folder, &ops);
    progress(&format!("judging {} entries", ops.len()));
    let mut results = check::check(&ops, options.bounds);
    let write_page = |()| std::fs::write(options.folder.join(PAGE), page(&ops, &results));
    if let Err(error) = saved.and_then(write_page) {
        results.caveats.push(format!("the results cannot be written: {error}"));
    }
    match nemesis {
        Some(nemesis) => {
            let test_cluster = nemesis.testbed.test_cluster;
            let done = if results.is_good() {
                test_cluster.discard()
            } else {
                test_cluster.export_files()
            };
            if let Err(error) = done {
                progress(&format!("what the nodes stored could not be put away: {error}"));
            }
        }
        // An external cluster outlives the run, so the run's topics are removed.
        None if results.is_good() => world.delete_topics().await,
        None => progress(&format!("the topics {}-… are left for you to look at", world.name())),
    }
    Ok((results, check::rare_states(&ops)))
}

/// Whether the run's node settings include the default replication factor.
fn sets_default_replication_factor(target: &Target) -> bool {
    let sets = |setting: &String| setting.starts_with(DEFAULT_REPLICATION_FACTOR.name);
    matches!(target, Target::LocalCluster(local_cluster) if local_cluster.settings.iter().any(sets))
}

/// Prepares the runner through which workloads and chores run `purlin` commands on the cluster.
fn command_runner(
    options: &Options,
    test_cluster: &TestCluster,
    is_mirrored: bool,
) -> CommandRunner {
    let nodes: Vec<NodeId> = test_cluster.nodes.iter().map(|node| NodeId(node.id)).collect();
    CommandRunner {
        binary: test_cluster.binary().to_owned(),
        folder: options.folder.clone(),
        bootstrap: test_cluster.addresses().join(","),
        command_config: test_cluster.command_config(),
        mutant: match &options.target {
            Target::LocalCluster(local_cluster) => local_cluster.mutant.clone(),
            Target::External(_) => None,
        },
        is_mirrored,
        bucket: test_cluster.bucket.clone(),
        victim: nodes[nemesis::victim_index(options.seed, nodes.len())],
        nodes,
    }
}

/// Reports the workloads that the brokers do not support, and fails if none is left.
fn check_workload_support(
    options: &Options,
    world: &World,
    progress: &mut impl FnMut(&str),
) -> Result<(), Error> {
    let missing = options.workloads.iter().filter(|workload| !world.workloads().contains(workload));
    let missing = missing
        .map(|workload| format!("{workload:?}: these brokers lack the group protocol of KIP-848"));
    for what in
        missing.chain(world.txn_unsupported_error.iter().map(|error| format!("Txn: {error}")))
    {
        progress(&format!("left out: {what}"));
        if world.workload_names().is_empty() {
            return Err(Error::Unsupported(what));
        }
    }
    Ok(())
}

/// Fails unless the folder is missing, is empty, or holds the results of an earlier run.
fn check_results_folder(folder: &Path) -> Result<(), Error> {
    let first = std::fs::read_to_string(folder.join(RUN_FILE)).unwrap_or_default();
    let is_free = first.starts_with(RUN_FILE_FIRST_LINE)
        || !folder.exists()
        || std::fs::read_dir(folder).is_ok_and(|mut entries| entries.next().is_none());
    if is_free { Ok(()) } else { Err(Error::Occupied(folder.to_owned())) }
}

/// Creates the results folder, or clears it. [`check_results_folder`] must have passed.
fn prepare_results_folder(options: &Options) -> Result<(), Error> {
    let folder = &options.folder;
    let failed = |error| Error::Folder(folder.clone(), error);
    std::fs::create_dir_all(folder).map_err(failed)?;
    test_cluster::clear(folder).map_err(failed)?;
    // The old results are removed, or a run that fails early would seem to have produced them.
    for name in RESULTS.iter().map(|name| folder.join(name)).filter(|name| name.exists()) {
        std::fs::remove_file(name).map_err(failed)?;
    }
    std::fs::write(
        folder.join(RUN_FILE),
        format!("{RUN_FILE_FIRST_LINE}\n{}\n", options.repeat_command_line),
    )
    .map_err(failed)
}

fn cluster_plan(
    options: &Options,
    local_cluster: &LocalCluster,
    recorder: &Arc<Recorder>,
) -> Result<test_cluster::Plan, ClusterError> {
    let needs_clocks = options.faults.iter().any(|fault| fault.needs_clocks())
        || options.scenarios.iter().any(|scenario| scenario.needs_clocks());
    let clock_library = clock_library().filter(|_| needs_clocks);
    let base_settings = SHORT_TIMER_SETTINGS
        .iter()
        .filter(|_| options.routine.is_none())
        .map(|setting| (*setting).to_owned());
    let state_settings = options.has_state.then(|| Swarm::draw(options.seed).node_settings());
    let share_settings = share::NODE_SETTINGS.iter().filter(|_| options.has_share);
    let base_settings = base_settings.chain(share_settings.map(|setting| (*setting).to_owned()));
    let has_canary = options.scenarios.iter().any(|scenario| scenario.has_canary());
    let canary_settings = workload::canary::NODE_SETTINGS.iter().filter(|_| has_canary);
    let base_settings = base_settings.chain(canary_settings.map(|setting| (*setting).to_owned()));
    let tier_settings = options.is_tiered.then(|| Tiering::draw(options.seed).node_settings());
    let base_settings = base_settings.chain(tier_settings.into_iter().flatten());
    let settings = base_settings
        .chain(state_settings.into_iter().flatten())
        .chain(local_cluster.settings.iter().cloned());
    // A mutant is a deliberately planted bug, which the run is expected to find.
    let mutant =
        local_cluster.mutant.iter().flat_map(|name| purlin_base::development::bug_variables(name));
    // With odd seeds, nodes are told to alternate between flushing to the write-ahead log and to
    // segments, because the workloads write too little to make a node flush to segments by itself.
    // That is skipped with another binary, which may not know the variable, and with a planted bug.
    let alternates =
        options.seed % 2 == 1 && local_cluster.mutant.is_none() && options.binary.is_none();
    let variable = purlin_base::development::ALTERNATE_FLUSHES_VARIABLE;
    let flush_variable = alternates.then(|| (variable.to_owned(), "1".to_owned()));
    Ok(test_cluster::Plan {
        binary: options.binary.clone().map_or_else(std::env::current_exe, Ok)?,
        is_direct: options.routine.is_some(),
        are_peers_direct: options.routine.as_ref().is_some_and(|routine| !routine.has_lag()),
        has_http: options.has_http,
        proxy: options.proxy,
        has_bucket: options.is_tiered,
        has_delays: options.scenarios.contains(&Scenario::Latency),
        folder: options.folder.clone(),
        nodes: local_cluster.nodes,
        settings: settings.flat_map(|setting| ["--set".to_owned(), setting]).collect(),
        variables: mutant.chain(flush_variable).collect(),
        secrets: options.is_secure.then(test_cluster::Secrets::generate),
        uses_namespaces: local_cluster.uses_namespaces,
        // Disks are mounted only in namespaces, where a mount cannot outlive a killed run.
        has_disks: local_cluster.uses_namespaces
            && (local_cluster.file_system.is_some()
                || options.scenarios.iter().any(|scenario| scenario.needs_disks())
                || options.faults.iter().any(|fault| fault.needs_disks())),
        file_system: local_cluster.file_system,
        clock_library,
        recorder: Arc::clone(recorder),
    })
}

/// Records a node's failure as a finding, so that the run continues. Other errors are returned.
fn record_node_failure(world: &World, result: Result<(), ClusterError>) -> Result<(), Error> {
    match result {
        Err(error @ ClusterError::Node { .. }) => {
            world.recorder.fault(check::DOWN, error.to_string(), true);
            Ok(())
        }
        result => Ok(result?),
    }
}

/// Runs the load and the faults, then heals the cluster and reads everything back.
async fn run_load_and_faults(
    options: &Options,
    world: &Arc<World>,
    nemesis: &mut Option<Nemesis>,
    stop: Shutdown,
    progress: &mut impl FnMut(&str),
) -> Result<(), Error> {
    let mut running = world.start();
    running.push(world.watch_leaders(nemesis.is_some()));
    let until = Instant::now() + options.time;
    match nemesis {
        Some(nemesis) if nemesis.has_faults() => {
            record_node_failure(world, nemesis.run(until, progress).await)?;
            if !world.recorder.with_ops(|ops| ops.iter().any(|op| check::injection(op).is_some())) {
                let what = "no fault was injected: there was no time";
                world.recorder.fault(check::CAVEAT, what, true);
            }
        }
        _ => wait_without_faults(world, until, stop, progress).await,
    }
    if world.recorder.is_full() {
        let wanted = options.time.as_secs();
        let left = until.saturating_duration_since(Instant::now()).as_secs();
        let what = format!(
            "ended after {} of {wanted} s, as a longer history is too large to check: run it more often",
            wanted - left
        );
        progress(&what);
        world.recorder.fault(check::CAVEAT, what, true);
    }
    for what in workload::idle(world) {
        world.recorder.fault(check::CAVEAT, what, true);
    }
    if let Some(nemesis) = nemesis {
        progress("ending all faults");
        record_node_failure(world, nemesis.end_faults().await)?;
    } else {
        let seconds = options.bounds.recovery_ms_max / 1000;
        progress(&format!(
            "heal your faults now: every partition must accept writes within {seconds} s"
        ));
        world.recorder.fault(check::ALL, "the end", false);
    }
    let timeout = Duration::from_millis(options.bounds.recovery_ms_max);
    let ready = async {
        match nemesis {
            Some(nemesis) => nemesis.all_ready().await,
            None => Ok(()),
        }
    };
    let written = workload::write_all(world, timeout + Duration::from_secs(5));
    let (ready, _) = tokio::join!(ready, written);
    record_node_failure(world, ready)?;
    world.stop();
    for process in running {
        // Each client finishes its current operation first.
        let _ = process.await;
    }
    progress("reading everything back");
    // An external cluster may still have faults, so a failed read is only a caveat there.
    let (unread, unknown, timeout) = match nemesis {
        Some(_) => (check::UNREADABLE, check::UNREADABLE, FINAL_READ_TIMEOUT),
        None => (check::UNREAD, check::CAVEAT, timeout),
    };
    if let Err(error) = workload::read_all(world, timeout).await {
        let what = format!("not everything could be read back: {error}");
        world.recorder.fault(unread, what, true);
    } else if let Err(error) = workload::read_last_values(world, timeout).await {
        let what = format!("not every last value could be read: {error}");
        world.recorder.fault(unknown, what, true);
    }
    if let Some(run) = state::StateWorkload::of(world) {
        run.finish(timeout).await;
    }
    let queues = share::QueueWorkload::all(world).into_iter().map(|queue| queue.finish(timeout));
    futures::future::join_all(queues).await;
    world.expect_uploads().await;
    if let Some(nemesis) = nemesis {
        record_node_failure(world, nemesis.check_processes().await)?;
    }
    Ok(())
}

/// How long the final read of all records may take on a healed cluster.
const FINAL_READ_TIMEOUT: Duration = Duration::from_secs(120);

/// The interval between progress messages.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);

/// Waits for the end of a run that injects no faults, and reports progress.
async fn wait_without_faults(
    world: &World,
    until: Instant,
    mut stop: Shutdown,
    progress: &mut impl FnMut(&str),
) {
    while Instant::now() < until && !stop.has_begun() && !world.recorder.is_full() {
        let left = until.saturating_duration_since(Instant::now());
        tokio::select! {
            () = tokio::time::sleep(left.min(PROGRESS_INTERVAL)) => {}
            () = stop.wait() => {}
        }
        progress(&format!("{} entries so far", world.recorder.with_ops(<[Op]>::len)));
    }
}

/// Writes the history as JSON lines and as EDN.
fn write_history(folder: &Path, ops: &[Op]) -> io::Result<()> {
    let file = |name: &str| File::create(folder.join(name)).map(BufWriter::new);
    let mut json = file(HISTORY)?;
    history::write_json(ops, &mut json)?;
    json.flush()?;
    let mut edn = file(EDN)?;
    history::write_edn(ops, &mut edn)?;
    edn.flush()
}

/// Describes the run's configuration for the HTML report.
fn describe_setup(options: &Options, world: &World) -> Setup {
    let faults = options.faults.iter().map(|fault| fault.name());
    let faults = faults.chain(options.scenarios.iter().map(|scenario| scenario.name()));
    let chores = options.routine.iter().flat_map(|routine| &routine.chores);
    let mut setup = Setup {
        command: options.repeat_command_line.clone(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        started_ms: SystemClock.now().0 - world.recorder.elapsed_ms(),
        workloads: world.workload_names(),
        topics: world.layout(),
        is_standing: matches!(options.target, Target::External(_)),
        is_routine: options.routine.is_some(),
        selected: faults.map(str::to_owned).chain(chores.map(|chore| chore.name())).collect(),
        ..Setup::default()
    };
    if let Target::LocalCluster(local_cluster) = &options.target
        && !setup.is_routine
    {
        let kinds = FaultKind::ALL.iter().map(|kind| (kind.name(), kind.lacks(local_cluster)));
        let scenarios = Scenario::value_variants().iter().map(|scenario| {
            let flag = scenario.missing_flag(options.is_tiered, options.has_state);
            (scenario.name(), scenario.lacks(local_cluster).or(flag))
        });
        let all = kinds.chain(scenarios);
        setup.lacks.extend(all.filter_map(|(name, lacks)| Some((name.to_owned(), lacks?))));
    }
    setup
}
