//! `purlin torture`: Jepsen-style failure tests of this build, or of an existing cluster.
//!
//! A single fault (`FaultKind`) is one kind of failure, such as a kill or a network partition. A
//! composed fault (`Scenario`) is several faults in a fixed order. A chore is a step of planned
//! maintenance, which `--faults routine` runs instead of faults. The "usual" faults are those that
//! `--faults all` or `--faults composed` includes.

use super::topic::print_notice;
use clap::ValueEnum as _;
use clap::builder::{PossibleValue, PossibleValuesParser};
use purlin_base::env::shutdown::{self, Trigger};
use purlin_base::env::{rng, spawn};
use purlin_base::types::text::shell_word;
use purlin_client_core::{Address, Security};
use purlin_terminal::connect::block_on;
use purlin_terminal::failure::Failure;
use purlin_terminal::interrupt::Interrupts;
use purlin_terminal::progress::note;
use purlin_torture::{
    Bounds, CheckResults, Chore, Error, FaultKind, FaultTarget, FileSystem, LocalCluster, Options,
    ProxyKind, Routine, Scenario, Target, Workload, check, history, network, page, report,
};
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufReader, Read as _};
use std::iter;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// Exit code of a run that could not tell whether anything is wrong.
const INCONCLUSIVE: u8 = 3;

/// The `--faults` value for all single faults that most machines support.
const ALL: &str = "all";

/// The `--faults` value for all composed faults.
const COMPOSED: &str = "composed";

/// The `--faults` value that lets the seed pick some of the composed faults and some of
/// `SWARM_SINGLE_FAULTS`.
const SWARM: &str = "swarm";

/// The single faults that leave every node's storage intact, and so mix with composed ones.
const SWARM_SINGLE_FAULTS: [FaultKind; 5] =
    [FaultKind::Kill, FaultKind::Stop, FaultKind::Pause, FaultKind::Partition, FaultKind::Power];

/// This and the next three constants are the `--workload` values that `Workload` has no variant
/// for.
const TXN: &str = "txn";
const STATE: &str = "state";
const SHARE: &str = "share";
const PIPELINED: &str = "pipelined";

/// The `--faults` value for planned maintenance only, in which nothing breaks.
const ROUTINE: &str = "routine";

/// The default of `--stall-max`.
const STALL_MAX_SECONDS_DEFAULT: u64 = 15;

/// The default of `--follower-lag`.
const FOLLOWER_LAG_SECONDS_DEFAULT: u64 = 20;

/// The `--faults` value for no faults.
const NONE: &str = "none";

/// The message at the first interrupt.
const FIRST_INTERRUPT_MESSAGE: &str = "ending early; interrupt again to end at once";

/// The message at the second interrupt.
const SECOND_INTERRUPT_MESSAGE: &str =
    "interrupted before the history was checked; what nodes stored is left with the results";

/// How often to check whether the child process has ended.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The values that `--faults` accepts.
fn fault_names() -> PossibleValuesParser {
    let all = PossibleValue::new(ALL).help("All single faults that are possible, except clock");
    let none = PossibleValue::new(NONE).help("Nothing");
    let routine = PossibleValue::new(ROUTINE)
        .help("Only planned work, which must cost no record, error, stall or alarm; needs no root");
    let kinds = FaultKind::ALL.iter().filter_map(FaultKind::to_possible_value);
    let composed = PossibleValue::new(COMPOSED).help("All of the following that are possible");
    let swarm = PossibleValue::new(SWARM)
        .help("About half of the composed faults, crashes and network partitions, by the seed");
    let scenarios = Scenario::value_variants().iter().filter_map(Scenario::to_possible_value);
    PossibleValuesParser::new(
        [all, none, routine].into_iter().chain(kinds).chain([swarm, composed]).chain(scenarios),
    )
}

/// The values that `--workload` accepts.
fn workload_names() -> PossibleValuesParser {
    let txn = PossibleValue::new(TXN)
        .help("Transactions send, read and commit offsets; producers abort, crash and are fenced");
    let state = PossibleValue::new(STATE)
        .help("Compaction, transactions, deletion, moves and backups; every replica is checked");
    let share = PossibleValue::new(SHARE)
        .help("Share groups work off queues, with retries, key order and dead letters");
    let pipelined = PossibleValue::new(PIPELINED)
        .help("Idempotent producers pipeline batches, and react to errors as librdkafka does");
    PossibleValuesParser::new(
        Workload::ALL
            .iter()
            .filter_map(Workload::to_possible_value)
            .chain([txn, state, share, pipelined]),
    )
}

/// Whether `--faults swarm` picks the fault `name` with this seed. It always picks `kill`, so that
/// there is at least one fault, and `bucket`, which applies only if the run has an object storage
/// bucket.
fn is_in_swarm(name: &str, seed: u64) -> bool {
    let name_hash = u64::from(crc32c::crc32c(name.as_bytes())) << 32;
    [FaultKind::Kill.name(), Scenario::Bucket.name()].contains(&name)
        || rng::Seeded::new(seed ^ name_hash).chance(50)
}

/// Flags of `torture`.
#[derive(Debug, clap::Args)]
#[command(
    args_conflicts_with_subcommands = true,
    after_help = "Examples:\n  \
    sudo purlin torture --time 60\n  \
    sudo purlin torture --faults power --target all --workload queue --time 300\n  \
    sudo purlin torture --faults composed --nodes 3 --time 300\n  \
    sudo purlin torture --workload txn --nodes 3 --time 300\n  \
    sudo purlin torture --workload state --faults swarm --nodes 3 --rate 300 --time 300\n  \
    sudo purlin torture --workload share --nodes 3 --time 300\n  \
    sudo purlin torture --tiered --workload state,share --faults swarm --nodes 3 --rate 300\n  \
    purlin torture --faults routine --rate 200 --time 300\n  \
    purlin torture --cluster broker1:9092 --time 60\n  \
    purlin torture check torture-7/history.jsonl\n\n\
    Exit codes: 0 nothing wrong was found, 1 something was, 2 misuse, 3 it could not tell."
)]
pub(super) struct TortureArgs {
    #[command(subcommand)]
    command: Option<TortureCommand>,
    /// Seconds under load and faults
    #[arg(long, value_name = "SECONDS", default_value_t = 60, value_parser = purlin_terminal::units::seconds::<u64>(purlin_terminal::units::ANY))]
    time: u64,
    /// How many nodes to start; 3 with `--faults routine`
    #[arg(long, value_name = "N", default_value_t = 5, value_parser = clap::value_parser!(u8).range(1..=9),
          default_value_if("faults", ROUTINE, "3"), help_heading = "Cluster")]
    nodes: u8,
    /// Test an existing cluster, without injecting faults
    #[arg(long, value_name = "HOST:PORT,…", conflicts_with_all = ["nodes", "faults", "target", "file_system", "unprivileged", "set"],
          help_heading = "Cluster")]
    cluster: Option<String>,
    #[command(flatten)]
    client: purlin_terminal::command_config::CommandConfig,
    /// Start a secure cluster: TLS on all ports, logins, and the authoriser
    #[arg(long, conflicts_with = "cluster", help_heading = "Cluster")]
    secure: bool,
    /// Give the nodes a bucket in memory, and tier the topics that are not compacted
    #[arg(long, conflicts_with = "cluster", help_heading = "Cluster")]
    tiered: bool,
    /// Mirror the workload `state` to a second cluster, whose nodes are killed too, and promote it
    #[arg(long, conflicts_with = "cluster", help_heading = "Cluster")]
    mirror: bool,
    /// Add writers and readers on the HTTP port, and workers with `share` or `--faults routine`
    #[arg(long, conflicts_with = "cluster", help_heading = "Load")]
    http: bool,
    /// Send half of the HTTP requests through this program, with its default settings
    #[arg(long, value_enum, value_name = "PROGRAM", requires = "http", help_heading = "Load")]
    proxy: Option<ProxyKind>,
    /// The workloads [default: all but state, share and pipelined]
    #[arg(long, value_name = "WORKLOAD,…", value_delimiter = ',', value_parser = workload_names(),
          help_heading = "Load")]
    workload: Vec<String>,
    /// The faults to inject [default: all]
    #[arg(long, value_name = "FAULT,…", value_delimiter = ',', value_parser = fault_names(),
          help_heading = "Faults")]
    faults: Vec<String>,
    /// The chores of `--faults routine`, each done at least once [default: all, as time allows]
    #[arg(
        long,
        value_enum,
        value_name = "CHORE,…",
        value_delimiter = ',',
        help_heading = "Faults"
    )]
    chores: Vec<Chore>,
    /// Seconds that `--faults routine` lets a writer wait; a consumer gets 15 more [default: 15]
    #[arg(long, value_name = "SECONDS", value_parser = purlin_terminal::units::seconds::<u64>(1..=3_600),
          help_heading = "Faults")]
    stall_max: Option<u64>,
    /// Seconds that followers are behind in the `lagging-` chores [default: 20]
    #[arg(long, value_name = "SECONDS", value_parser = purlin_terminal::units::seconds::<u64>(1..=25),
          help_heading = "Faults")]
    follower_lag: Option<u64>,
    /// The nodes that faults target [default: each of them]
    #[arg(long, value_enum, value_name = "WHO,…", value_delimiter = ',', help_heading = "Faults")]
    target: Vec<FaultTarget>,
    /// Put a real file system between each node and the disk that loses power
    #[arg(
        long,
        value_enum,
        value_name = "KIND",
        conflicts_with = "unprivileged",
        help_heading = "Cluster"
    )]
    file_system: Option<FileSystem>,
    /// Run without root, with relays on loopback and ordinary disks
    #[arg(long, help_heading = "Cluster")]
    unprivileged: bool,
    /// Approximate duration of a fault, in seconds
    #[arg(long, value_name = "SECONDS", default_value_t = 5, value_parser = purlin_terminal::units::seconds::<u64>(1..=u64::MAX),
          help_heading = "Faults")]
    interval: u64,
    /// Records that `queue` sends each second; `txn` attempts a tenth as many transactions,
    /// `state` and `share` write about a quarter as many records, and other workloads have their own pace
    #[arg(long, value_name = "N", default_value_t = 1_000, value_parser = clap::value_parser!(u64).range(1..),
          help_heading = "Load")]
    rate: u64,
    /// Processes of `queue`, which send and read
    #[arg(long, value_name = "N", default_value_t = 8, value_parser = clap::value_parser!(u32).range(1..),
          help_heading = "Load")]
    clients: u32,
    /// Let librdkafka send and read for them
    #[cfg(feature = "librdkafka")]
    #[arg(long, help_heading = "Load")]
    librdkafka: bool,
    /// The random seed [default: a new one]
    #[arg(long, value_name = "N")]
    seed: Option<u64>,
    /// Where results go; those of an earlier run there are removed [default: torture-SEED, or the next free]
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// One broker setting of every node under Kafka's name; may be repeated
    #[arg(long = "set", value_name = "KEY=VALUE", help_heading = "Cluster")]
    set: Vec<String>,
    /// The purlin binary that the nodes run [default: this one]
    #[arg(long, value_name = "PATH", conflicts_with = "cluster", help_heading = "Cluster")]
    binary: Option<PathBuf>,
    /// A known bug that every node gets, in builds that have them (`--features mutants`)
    #[arg(long, value_name = "NAME", hide = true)]
    mutant: Option<String>,
    /// Set by the command itself, inside of its own namespaces: how to repeat the run
    #[arg(long, value_name = "COMMAND", hide = true)]
    inside: Option<String>,
}

#[derive(Debug, clap::Subcommand)]
enum TortureCommand {
    /// Check a saved history again
    Check {
        /// The history, as JSON lines
        #[arg(value_name = "HISTORY")]
        history: PathBuf,
        /// Also write the HTML report to this file
        #[arg(long, value_name = "FILE")]
        report: Option<PathBuf>,
    },
}

pub(super) fn run(args: TortureArgs) -> Result<u8, Failure> {
    let outcome = match &args.command {
        Some(TortureCommand::Check { history, report }) => {
            check_history(history, report.as_deref())
        }
        None => run_test(&args),
    };
    match outcome {
        Err(usage @ Failure::Usage(_)) => Err(usage),
        // Any other failure is the test's own, and says nothing about the cluster.
        Err(failure) => Ok(inconclusive(&failure)),
        Ok(code) => Ok(code),
    }
}

/// Checks a saved history.
fn check_history(path: &Path, page_path: Option<&Path>) -> Result<u8, Failure> {
    let display_path = path.display();
    let is_history = |other: &Path| {
        other.canonicalize().is_ok_and(|canonical| path.canonicalize().ok() == Some(canonical))
    };
    if page_path.is_some_and(is_history) {
        return Err(Failure::Usage(
            "--report would overwrite the history; name another file".to_owned(),
        ));
    }
    let file =
        File::open(path).map_err(|error| Failure::plain(format!("{display_path}: {error}")))?;
    let ops = history::parse(BufReader::new(file));
    let ops = ops.map_err(|error| Failure::plain(format!("{display_path}: {error}")))?;
    let results = check::check(&ops, Bounds::default());
    print_notice(format!("{}{}", check::rare_states(&ops), report::summary(&results)).trim_end());
    if let Some(page_path) = page_path
        && let Err(error) = std::fs::write(page_path, page(&ops, &results))
    {
        let code = inconclusive(&Failure::plain(format!("{}: {error}", page_path.display())));
        // A failure to write the report must not turn a proven anomaly into an inconclusive run.
        if results.is_good() {
            return Ok(code);
        }
    }
    Ok(exit_code(&results))
}

/// Runs the test. If the machine lets it create Linux namespaces for the nodes' network, it runs
/// this command again inside them.
fn run_test(args: &TortureArgs) -> Result<u8, Failure> {
    let seed = args.seed.unwrap_or_else(|| u64::from(rng::positive_i32().unsigned_abs()));
    let faults = args.faults(seed)?;
    args.check_routine()?;
    if args.cluster.is_none() && args.inside.is_none() && !args.unprivileged && !args.is_routine() {
        match network::missing() {
            None => return rerun_in_namespaces(seed),
            Some(missing) if args.file_system.is_some() => {
                return Err(Failure::Usage(format!("--file-system takes {missing}")));
            }
            Some(missing) => note(&format!(
                "without {missing} the nodes share the loopback, and have ordinary disks"
            )),
        }
    }
    let options = args.options(faults, seed)?;
    note(&format!("again: {}", options.repeat_command_line));
    let (check_results, rare_states) = block_on(async {
        let mut interrupts = Interrupts::listen()?;
        let (trigger, stop) = shutdown::channel();
        if args.inside.is_some() {
            end_when_stdin_closes(trigger)?;
        } else {
            interrupts.on_first_interrupt(move || {
                note(FIRST_INTERRUPT_MESSAGE);
                trigger.begin();
            });
        }
        let started_at = Instant::now();
        let mut print_notice = |step: &str| {
            note(&format!("{:>5.1} s  {step}", started_at.elapsed().as_secs_f64()));
        };
        let running = purlin_torture::run(&options, stop, &mut print_notice);
        tokio::select! {
            check_results = running => check_results.map_err(|error| match error {
                Error::Occupied(_) => Failure::Usage(error.to_string()),
                error => Failure::plain(error.to_string()),
            }),
            () = interrupts.wait(2) => Err(Failure::plain(SECOND_INTERRUPT_MESSAGE)),
        }
    })?;
    let results = options.folder.join("report.html");
    print_notice(&format!(
        "{rare_states}{}{}results: {}\nagain:   {}",
        report::summary(&check_results),
        args.untried_faults_line(&check_results),
        results.display(),
        options.repeat_command_line
    ));
    Ok(exit_code(&check_results))
}

/// Reports a failure that left the run without a result, and returns the exit code for that.
fn inconclusive(failure: &Failure) -> u8 {
    failure.report();
    INCONCLUSIVE
}

fn exit_code(results: &CheckResults) -> u8 {
    match (results.is_good(), results.caveats.is_empty()) {
        (false, _) => 1,
        (true, false) => INCONCLUSIVE,
        (true, true) => 0,
    }
}

/// The shell command that repeats this run.
fn repeat_command(seed: u64) -> String {
    // `sudo` sets this variable, so the repetition needs `sudo` too.
    let sudo = std::env::var_os("SUDO_COMMAND").map(|_| "sudo".to_owned());
    let mut words: Vec<String> =
        sudo.into_iter().chain(purlin_terminal::command_config::arguments()).collect();
    // `--dir` is dropped, so that the repetition does not replace this run's results.
    if let Some(index) = words.iter().position(|word| word == "--dir") {
        words.drain(index..words.len().min(index + 2));
    }
    words.retain(|word| !word.starts_with("--dir="));
    if !words.iter().any(|word| is_seed(word)) {
        words.extend(["--seed".to_owned(), seed.to_string()]);
    }
    words.iter().map(shell_word).collect::<Vec<_>>().join(" ")
}

fn is_seed(word: &str) -> bool {
    word == "--seed" || word.starts_with("--seed=")
}

/// A directory that no run has used yet.
fn unused_folder(seed: u64) -> PathBuf {
    let names = (2..).map(|number| format!("torture-{seed}-{number}"));
    let mut names = iter::once(format!("torture-{seed}")).chain(names).map(PathBuf::from);
    names.find(|name| !name.exists()).unwrap_or_default()
}

/// Ends the run early when stdin closes. The parent closes it at an interrupt, or by exiting.
fn end_when_stdin_closes(trigger: Trigger) -> Result<(), Failure> {
    let wait = move || {
        // A read error counts as the end of stdin.
        let _ = std::io::stdin().read(&mut [0]);
        trigger.begin();
    };
    spawn::thread("torture-stdin", wait)?;
    Ok(())
}

/// Runs the same command in namespaces of its own.
fn rerun_in_namespaces(seed: u64) -> Result<u8, Failure> {
    let words = std::env::args_os().skip(1);
    let extra_words =
        ["--inside".into(), repeat_command(seed).into(), "--seed".into(), seed.to_string().into()];
    let has_seed = std::env::args().any(|word| is_seed(&word));
    let extra_words = extra_words.into_iter().take(if has_seed { 2 } else { 4 });
    let mut child = network::enter(words.chain(extra_words))?;
    // Closing the child's stdin asks it to end early.
    let mut child_stdin = child.stdin.take();
    block_on(async {
        let mut interrupts = Interrupts::listen()?;
        let mut second = interrupts.clone();
        loop {
            if let Some(status) = child.try_wait()? {
                let code = status.code().and_then(|code| u8::try_from(code).ok());
                return code.ok_or_else(|| Failure::plain(format!("the run was ended: {status}")));
            }
            let poll_delay = tokio::time::sleep(POLL_INTERVAL);
            tokio::select! {
                () = poll_delay => {}
                () = interrupts.wait(1), if child_stdin.is_some() => {
                    note(FIRST_INTERRUPT_MESSAGE);
                    child_stdin = None;
                }
                () = second.wait(2) => {
                    // Killing the child also removes its namespaces, and every process in them.
                    child.kill()?;
                    child.wait()?;
                    return Err(Failure::plain(SECOND_INTERRUPT_MESSAGE));
                }
            }
        }
    })
}

impl TortureArgs {
    /// The single faults that `--faults` asks for, whether or not this machine supports them.
    fn faults(&self, seed: u64) -> Result<Vec<FaultKind>, Failure> {
        let has = |name: &str| self.faults.iter().any(|requested| requested == name);
        if let Some(alone) = [NONE, ROUTINE].into_iter().find(|name| has(name)) {
            return match self.faults.as_slice() {
                [_] => Ok(Vec::new()),
                _ => Err(Failure::Usage(format!("--faults {alone} stands alone"))),
            };
        }
        let wants_usual = self.faults.is_empty() || has(ALL);
        let all = FaultKind::ALL.iter().copied();
        let is_drawn = |kind: &FaultKind| {
            has(SWARM) && SWARM_SINGLE_FAULTS.contains(kind) && is_in_swarm(kind.name(), seed)
        };
        Ok(all
            .filter(|kind| has(kind.name()) || is_drawn(kind) || wants_usual && kind.is_usual())
            .collect())
    }

    fn is_routine(&self) -> bool {
        self.faults.iter().any(|name| name == ROUTINE)
    }

    /// The settings of planned maintenance, or `None` without `--faults routine`.
    fn routine(&self) -> Option<Routine> {
        let must_do_all = !self.chores.is_empty();
        let chores = if must_do_all { &self.chores } else { Chore::value_variants() };
        let stall_max = Duration::from_secs(self.stall_max.unwrap_or(STALL_MAX_SECONDS_DEFAULT));
        let follower_lag =
            Duration::from_secs(self.follower_lag.unwrap_or(FOLLOWER_LAG_SECONDS_DEFAULT));
        self.is_routine().then(|| Routine {
            chores: chores.to_vec(),
            must_do_all,
            stall_max,
            follower_lag,
        })
    }

    /// With `--faults routine`, refuses the flags that conflict with it. Without it, refuses the
    /// flags that need it.
    fn check_routine(&self) -> Result<(), Failure> {
        let others = [
            ("--workload", !self.workload.is_empty()),
            ("--target", !self.target.is_empty()),
            ("--file-system", self.file_system.is_some()),
            ("--tiered", self.tiered),
            ("--mirror", self.mirror),
            #[cfg(feature = "librdkafka")]
            ("--librdkafka", self.librdkafka),
        ];
        let other = others.into_iter().find(|(_, is_given)| *is_given);
        Err(Failure::Usage(match (self.is_routine(), other) {
            (true, Some((flag, _))) => format!("{ROUTINE} has its own setup; leave {flag} out"),
            (true, None) if self.nodes < 3 => format!("{ROUTINE} takes 3 nodes"),
            (false, _) if !self.chores.is_empty() || self.stall_max.is_some() => {
                format!("--chores and --stall-max apply only with --faults {ROUTINE}")
            }
            (false, _) if self.follower_lag.is_some() => {
                format!("--follower-lag applies only with --faults {ROUTINE}")
            }
            _ => return Ok(()),
        }))
    }

    /// The flag that a composed fault needs and the command line lacks, if any.
    fn missing_flag(&self, scenario: Scenario) -> Option<String> {
        scenario.missing_flag(self.tiered, self.has_workload(STATE))
    }

    /// A line that names the usual faults that the run did not inject, and so has not tested.
    fn untried_faults_line(&self, results: &CheckResults) -> String {
        if self.cluster.is_some() || self.faults.iter().any(|name| name == NONE) {
            return String::new();
        }
        let usual = FaultKind::ALL.iter().filter(|kind| kind.is_usual()).map(|kind| kind.name());
        let scenarios = Scenario::value_variants().iter().filter(|scenario| scenario.is_usual());
        let scenarios = scenarios.filter(|scenario| self.missing_flag(**scenario).is_none());
        let names = usual.chain(scenarios.map(|scenario| scenario.name()));
        let mut missing: Vec<String> = match self.is_routine() {
            true => Chore::value_variants().iter().map(|chore| chore.name()).collect(),
            false => names.map(str::to_owned).collect(),
        };
        missing.retain(|name| !results.injected.contains_key(name));
        match missing.as_slice() {
            [] => String::new(),
            names => format!("not tried: {}\n", names.join(", ")),
        }
    }

    /// Keeps the faults that this cluster supports. Fails if one that the user named is not
    /// supported. `missing_requirement` returns what a fault needs and the run lacks, if anything.
    fn supported_faults<F: Copy>(
        &self,
        mut faults: Vec<F>,
        name: fn(F) -> &'static str,
        missing_requirement: impl Fn(F) -> Option<String>,
    ) -> Result<Vec<F>, Failure> {
        let mut left_out: BTreeMap<String, Vec<&str>> = BTreeMap::new();
        faults.retain(|fault| {
            let missing_requirement = missing_requirement(*fault);
            let is_possible = missing_requirement.is_none();
            if let Some(missing_requirement) = missing_requirement {
                left_out.entry(missing_requirement).or_default().push(name(*fault));
            }
            is_possible
        });
        for (missing_requirement, names) in left_out {
            let text = format!("{} takes {missing_requirement}", names.join(", "));
            if names.iter().any(|name| self.faults.iter().any(|requested| requested == name)) {
                return Err(Failure::Usage(text));
            }
            note(&format!("left out: {text}"));
        }
        Ok(faults)
    }

    fn has_workload(&self, requested: &str) -> bool {
        self.workload.iter().any(|name| name == requested)
    }

    /// Refuses flags that this kind of cluster, or this machine, does not support.
    fn check_setup(&self) -> Result<(), Failure> {
        if self.mirror && !self.has_workload(STATE) {
            return Err(Failure::Usage(format!("--mirror needs --workload {STATE}")));
        }
        let needs_own_nodes = [STATE, SHARE].into_iter().find(|name| self.has_workload(name));
        if let Some(name) = needs_own_nodes.filter(|_| self.cluster.is_some()) {
            let text = format!("the workload {name} needs its own nodes; leave --cluster out");
            return Err(Failure::Usage(text));
        }
        if self.cluster.is_none() && !self.client.client_setting.is_empty() {
            return Err(Failure::Usage("-X applies only with --cluster".to_owned()));
        }
        if let Some(proxy) = self.proxy.filter(|proxy| proxy.program().is_none()) {
            let text = format!("--proxy needs {} on the PATH; install its package", proxy.name());
            return Err(Failure::Usage(text));
        }
        Ok(())
    }

    /// The composed faults of the run.
    fn scenarios(&self, own_cluster: &LocalCluster, seed: u64) -> Result<Vec<Scenario>, Failure> {
        let has_state = self.has_workload(STATE);
        let has = |name: &str| self.faults.iter().any(|requested| requested == name);
        let mut scenarios = Scenario::value_variants().to_vec();
        scenarios.retain(|scenario| {
            let is_drawn = has(COMPOSED) || has(SWARM) && is_in_swarm(scenario.name(), seed);
            has(scenario.name())
                || is_drawn && scenario.is_usual() && self.missing_flag(*scenario).is_none()
        });
        if has_state && scenarios.contains(&Scenario::NodeDeath) {
            let text = format!("node-death changes the node ids; leave --workload {STATE} out");
            return Err(Failure::Usage(text));
        }
        let replaces = |scenario: &&Scenario| {
            matches!(scenario, Scenario::ReplacedVoter | Scenario::NodeRemoval)
        };
        if let Some(scenario) = scenarios.iter().find(replaces).filter(|_| has_state) {
            let text = format!("{} replaces a node; leave --workload {STATE} out", scenario.name());
            return Err(Failure::Usage(text));
        }
        if self.secure && scenarios.contains(&Scenario::BootClock) {
            let text = "boot-clock goes back to before the certificates; leave --secure out";
            return Err(Failure::Usage(text.to_owned()));
        }
        let missing_requirement = |scenario: Scenario| {
            scenario.lacks(own_cluster).or_else(|| self.missing_flag(scenario))
        };
        if !scenarios.is_empty() && !self.target.is_empty() {
            let text = "composed faults choose their own nodes; leave --target out";
            return Err(Failure::Usage(text.to_owned()));
        }
        self.supported_faults(scenarios, Scenario::name, missing_requirement)
    }

    /// Validates the flags, and turns them into the options of the run.
    fn options(&self, faults: Vec<FaultKind>, seed: u64) -> Result<Options, Failure> {
        let (target, faults) = match &self.cluster {
            Some(list) => {
                let addresses = Address::parse_list(list)
                    .map_err(|error| Failure::Usage(format!("--cluster: {error}")))?;
                (Target::External(addresses), Vec::new())
            }
            None => {
                let own_cluster = LocalCluster {
                    nodes: usize::from(self.nodes),
                    settings: self.set.clone(),
                    mutant: self.mutant.clone(),
                    uses_namespaces: self.inside.is_some(),
                    file_system: self.file_system,
                };
                purlin_node::check_settings(&own_cluster.settings)?;
                if own_cluster.mutant.is_some()
                    && self.binary.is_none()
                    && !purlin_base::development::HAS_PLANTED_BUGS
                {
                    let text = "this build has no known bugs: build with `--features mutants`";
                    return Err(Failure::Usage(text.to_owned()));
                }
                let faults = self.supported_faults(faults, FaultKind::name, |fault| {
                    let hits =
                        self.target.is_empty() || self.target.iter().any(|who| fault.can_hit(*who));
                    fault
                        .lacks(&own_cluster)
                        .or_else(|| (!hits).then(|| "another --target, or none".to_owned()))
                })?;
                (Target::LocalCluster(own_cluster), faults)
            }
        };
        self.check_setup()?;
        let (scenarios, security) = match &target {
            Target::LocalCluster(own_cluster) => {
                (self.scenarios(own_cluster, seed)?, Security::default())
            }
            Target::External(_) => (Vec::new(), self.client.load()?.security),
        };
        let resolve = |path: &PathBuf| {
            path.canonicalize()
                .map_err(|error| Failure::Usage(format!("--binary {}: {error}", path.display())))
        };
        let routine = self.routine();
        let rotates =
            routine.as_ref().is_some_and(|routine| routine.chores.contains(&Chore::Certificates));
        let folder = self.dir.clone().unwrap_or_else(|| unused_folder(seed));
        Ok(Options {
            target,
            binary: self.binary.as_ref().map(resolve).transpose()?,
            security,
            is_secure: self.secure || rotates,
            is_tiered: self.tiered,
            is_mirrored: self.mirror,
            has_txn: (self.workload.is_empty() || self.has_workload(TXN)) && routine.is_none(),
            has_pipelined: self.has_workload(PIPELINED),
            has_state: self.has_workload(STATE),
            has_share: self.has_workload(SHARE) || self.http && routine.is_some(),
            has_http: self.http,
            proxy: self.proxy,
            faults,
            scenarios,
            routine,
            fault_targets: match self.target.as_slice() {
                [] => FaultTarget::ALL.to_vec(),
                some => some.to_vec(),
            },
            workloads: match self.workload.as_slice() {
                [] if self.is_routine() => Vec::new(),
                [] => Workload::ALL.to_vec(),
                some => {
                    some.iter().filter_map(|name| Workload::from_str(name, false).ok()).collect()
                }
            },
            time: Duration::from_secs(self.time),
            interval: Duration::from_secs(self.interval),
            rate: self.rate,
            clients: self.clients,
            #[cfg(feature = "librdkafka")]
            librdkafka: self.librdkafka,
            #[cfg(not(feature = "librdkafka"))]
            librdkafka: false,
            seed,
            folder: std::path::absolute(folder)?,
            repeat_command_line: self.inside.clone().unwrap_or_else(|| repeat_command(seed)),
            bounds: Bounds::default(),
        })
    }
}
