//! Simulates *redrives* of one dead-letter partition, with the client's real decision logic. The
//! partition's records are *letters*. A redrive, which is a `Run` here, writes them back to the
//! source topic that they came from. It keeps its progress in a shared *ledger*: which letters are
//! done, and which batch it is about to write (its *intent*).
//!
//! Runs overlap and are killed at any step, their batches arrive late, records become invalid
//! meanwhile, and the ledger gets a new producer id, as it does when it is copied to another
//! cluster.

use super::checker::CheckResult;
use super::world::Safeguard;
use purlin_admin_api::redrive::{Attempt, Done, Intent, Producer, Step};
use purlin_base::env::rng::Seeded;
use purlin_base::types::{Offset, ProducerEpoch, ProducerId};
use std::collections::{BTreeMap, BTreeSet};

/// The most runs that overlap.
const RUNS_MAX: usize = 3;

/// What a run does next.
enum Phase {
    /// Reads the intent that an earlier run may have left in the ledger.
    ReadIntent,
    /// Reads which letters are done, and then resumes the intent if it is unfinished.
    ReadDone(Option<Intent>),
    /// Chooses the letters of the next batch.
    Choose,
    /// Takes the next step of writing a batch.
    Send(Attempt),
    /// Clears the ledger's intent, and ends.
    Close,
}

struct Run {
    /// The run's producer epoch. The run is fenced once the ledger has a higher one.
    epoch: i16,
    /// Whether the run also sends the letters whose records are invalid.
    sends_invalid: bool,
    /// The letters that this run knows to be done.
    done: Done,
    phase: Phase,
}

/// The dead-letter partition, with the source offset of each letter's record. `None` is a deleted
/// letter, or a record of another source.
type Letters<'a> = &'a [Option<Offset>];

/// The simulated runs, ledger and source partition.
#[derive(Default)]
pub(super) struct Redrives {
    runs: Vec<Run>,
    /// The ledger's producer id. The next three fields are the rest of the ledger: its producer
    /// epoch, the text of the intent, and the letters that are done.
    id: i64,
    epoch: i16,
    intent: String,
    done: Done,
    /// The length of each producer's batch in the source.
    batch_lengths: BTreeMap<Producer, usize>,
    /// The batches that killed runs have sent, and that have not arrived yet.
    late_batches: Vec<Intent>,
    /// The source offsets of the letters that some run has read.
    source_offsets: BTreeMap<Offset, Offset>,
    /// The offsets of the letters whose records have become invalid.
    invalid: BTreeSet<Offset>,
    /// The offsets of the letters that were written to the source.
    sent: BTreeSet<Offset>,
    /// The highest epoch that the source has seen of each producer id.
    highest_epoch: BTreeMap<ProducerId, i16>,
    /// The safeguard that this simulation leaves out, to show that it is needed.
    pub(super) omitted: Option<Safeguard>,
    /// The original offsets of the redriven records, which `World` appends to the source's log.
    pub(super) jobs: Vec<Offset>,
    /// The rare states that occurred, which `World` counts.
    pub(super) reached: Vec<&'static str>,
}

impl Redrives {
    /// Takes one random action: it starts, advances or kills a run, or injects another fault.
    pub(super) fn step(&mut self, random: &mut Seeded, letters: Letters<'_>) -> CheckResult {
        let index = random.below(self.runs.len().max(1) as u64) as usize;
        match random.below(100) {
            0..3 if self.runs.len() < RUNS_MAX => self.start(random.chance(40)),
            3..6 => _ = self.invalid.insert(Offset(letters.len() as i64 - random.below(4) as i64)),
            6..14 if !self.late_batches.is_empty() => {
                let intent = self.late_batches.remove(0);
                self.write(&intent)?;
            }
            15 if random.chance(20) => {
                self.id += 1;
                (self.epoch, self.runs, self.late_batches, self.highest_epoch) = Default::default();
            }
            _ if self.runs.is_empty() => {}
            14 => drop(self.runs.remove(index)),
            _ => {
                let run = self.runs.remove(index);
                match &run.phase {
                    Phase::Send(attempt) if attempt.step() == Step::Write && random.chance(40) => {
                        self.late_batches.push(attempt.intent().clone());
                    }
                    // The run stalls before it closes, so that other runs overtake it.
                    Phase::Close if random.chance(90) => self.runs.push(run),
                    _ => self.advance(run, letters)?,
                }
            }
        }
        Ok(())
    }

    /// Makes a last run without faults, which also sends invalid letters, and delivers the late
    /// batches. Then checks that every letter was sent.
    pub(super) fn finish(&mut self, letters: Letters<'_>) -> CheckResult {
        self.start(true);
        while let Some(run) = self.runs.pop() {
            self.advance(run, letters)?;
        }
        for intent in std::mem::take(&mut self.late_batches) {
            self.write(&intent)?;
        }
        match present_letters(letters).find(|(at, _)| !self.sent.contains(at)) {
            Some((at, _)) => Err(format!("letter {at} was never redriven")),
            None => Ok(()),
        }
    }

    fn start(&mut self, sends_invalid: bool) {
        self.epoch += 1;
        self.runs.push(Run {
            epoch: self.epoch,
            sends_invalid,
            done: Done::default(),
            phase: Phase::ReadIntent,
        });
    }

    /// Appends the intent's batch as the source's leader would. Returns whether the source now has
    /// exactly this batch.
    fn write(&mut self, intent: &Intent) -> Result<bool, String> {
        let (id, ProducerEpoch(epoch)) = intent.producer;
        let highest_epoch = self.highest_epoch.entry(id).or_default();
        *highest_epoch = epoch.max(*highest_epoch);
        if epoch < *highest_epoch {
            self.reached.push("a redriven batch is fenced");
            return Ok(false);
        }
        if let Some(&count) = self.batch_lengths.get(&intent.producer) {
            self.reached.push("a redriven batch arrives twice");
            return Ok(count == intent.letters().len());
        }
        self.batch_lengths.insert(intent.producer, intent.letters().len());
        for at in intent.letters() {
            if !self.sent.insert(*at) {
                return Err(format!("letter {at} was redriven twice"));
            }
            self.jobs.push(self.source_offsets[at]);
            self.reached.push("a letter is redriven");
        }
        Ok(true)
    }

    /// One step of a run, which goes back into the list unless it has ended.
    fn advance(&mut self, mut run: Run, letters: Letters<'_>) -> CheckResult {
        let is_fenced = run.epoch < self.epoch;
        let mut valid = BTreeMap::from_iter(present_letters(letters));
        valid.retain(|at, _| {
            run.done.next_not_done(*at) == *at && (run.sends_invalid || !self.invalid.contains(at))
        });
        run.phase = match run.phase {
            Phase::ReadIntent => {
                let forgets = self.omitted == Some(Safeguard::OmittedLetters);
                let text = self.intent.split(',').next().filter(|_| forgets);
                Phase::ReadDone(Intent::parse(text.unwrap_or(&self.intent)))
            }
            Phase::ReadDone(intent) => {
                run.done = self.done.clone();
                let own = (ProducerId(self.id), ProducerEpoch(run.epoch));
                intent
                    .and_then(|intent| Attempt::resume(intent, &run.done, Some(own)))
                    .map_or(Phase::Choose, Phase::Send)
            }
            Phase::Choose if valid.is_empty() => Phase::Close,
            Phase::Choose if is_fenced => return Ok(()),
            Phase::Choose => {
                self.epoch += 1;
                run.epoch = self.epoch;
                let target = ("jobs".into(), 0);
                let batch = valid.keys().take(3).copied().collect();
                self.source_offsets.extend(valid);
                Phase::Send(Attempt::begin(Intent::new(
                    target,
                    (ProducerId(self.id), ProducerEpoch(self.epoch)),
                    Offset::ZERO,
                    batch,
                )))
            }
            Phase::Send(attempt)
                if matches!(attempt.step(), Step::Announce | Step::Fence) && is_fenced =>
            {
                self.reached.push("a redrive is fenced");
                return Ok(());
            }
            Phase::Send(attempt) => self.send(attempt, &mut run.done, &valid)?,
            Phase::Close => {
                if !is_fenced || self.omitted == Some(Safeguard::FencedClose) {
                    self.intent.clear();
                }
                return Ok(());
            }
        };
        self.runs.push(run);
        Ok(())
    }

    /// Carries out the attempt's next step, and returns the run's next phase.
    fn send(
        &mut self,
        mut attempt: Attempt,
        done: &mut Done,
        valid: &BTreeMap<Offset, Offset>,
    ) -> Result<Phase, String> {
        let producer = attempt.intent().producer;
        match attempt.step() {
            Step::Search => attempt.searched(self.batch_lengths.get(&producer).copied(), done),
            Step::Validate => attempt.validated(|at| valid.contains_key(&at)),
            Step::Announce => {
                self.intent = attempt.intent().to_text();
                attempt.announced();
            }
            Step::Write => attempt.wrote(self.write(attempt.intent())?, done),
            Step::Save => {
                self.done.add(Offset::ZERO..done.next_not_done(Offset::ZERO));
                done.later().iter().for_each(|[first, last]| self.done.add(*first..last.next()));
                return Ok(Phase::Choose);
            }
            Step::Fence => {
                if self.omitted != Some(Safeguard::FencedBatch) {
                    self.highest_epoch.insert(ProducerId(self.id), self.epoch);
                }
                attempt.fenced();
            }
            Step::GiveUp => return Ok(Phase::Choose),
        }
        Ok(Phase::Send(attempt))
    }
}

/// Yields each letter's offset in the dead-letter partition, and its original offset in the source.
fn present_letters(letters: Letters<'_>) -> impl Iterator<Item = (Offset, Offset)> {
    (0..).zip(letters).filter_map(|(at, source)| Some((Offset(at), (*source)?)))
}
