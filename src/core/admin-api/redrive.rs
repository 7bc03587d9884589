//! The state machine by which a redrive sends each dead letter back exactly once. A *letter* is a
//! record in a share group's dead-letter topic, and its *target* is the partition that it came
//! from. A *run* is one execution of the redrive command. The client and the simulation share this
//! code.
//!
//! A run first stores an *intent*, which lists the letters of its next batch. It then writes the
//! batch, and saves the letters as *done*, so that no run sends them again. A run that finds an
//! earlier run's intent first searches the target for that batch. If the batch is not there, the
//! run checks which letters may still be sent. If its own write does not succeed or no letter is
//! left, it fences the earlier run's producer, and searches again.
//!
//! Invariants:
//! - A batch is written only after its intent is stored, and has a producer epoch of its own.
//! - Every batch of one epoch has the letters of some prefix of the intent's `letters` followed by
//!   its `omitted`. If a run omits 2 from the letters 1, 2, 3, that list is 1, 3, 2. The target
//!   accepts only one batch of the epoch, and its record count tells which: 3 for the original
//!   batch, and 2 for the reduced one.
//! - An intent is replaced only once its batch is saved, or can no longer arrive.

use purlin_base::types::{Offset, ProducerEpoch, ProducerId};
use std::collections::BTreeMap;
use std::ops::Range;

/// The producer id and epoch of a run. All runs share a transactional id, so that a later run can
/// fence an earlier one on any cluster.
pub type Producer = (ProducerId, ProducerEpoch);

/// The offsets of one dead-letter partition that need no redrive, as ranges that do not touch.
#[derive(Debug, Clone, Default)]
pub struct Done(BTreeMap<Offset, Offset>);

impl Done {
    pub fn add(&mut self, Range { mut start, mut end }: Range<Offset>) {
        if start < end {
            while let Some((&first, &after)) =
                self.0.range(..=end).next_back().filter(|range| *range.1 >= start)
            {
                self.0.remove(&first);
                (start, end) = (start.min(first), end.max(after));
            }
            self.0.insert(start, end);
        }
    }

    /// The first offset from `from` on that is not done.
    pub fn next_not_done(&self, from: Offset) -> Offset {
        self.0.range(..=from).next_back().map_or(from, |(_, end)| from.max(*end))
    }

    /// The done ranges, each as its first and last offset. A range that starts at offset 0 is left
    /// out, because the caller stores its end as a start offset.
    pub fn later(&self) -> Vec<[Offset; 2]> {
        self.0.range(Offset(1)..).map(|(first, end)| [*first, end.plus(-1)]).collect()
    }
}

/// What a run is about to write.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Intent {
    /// The topic and partition to which the batch is written.
    pub target: (String, i32),
    pub producer: Producer,
    /// The lowest offset in the target at which the batch can be.
    pub min_offset: Offset,
    /// The offsets of the batch's dead letters, ascending.
    letters: Vec<Offset>,
    /// The letters that were removed from `letters` because they were found invalid. An earlier
    /// batch of this producer may include them. Those that were removed last come first.
    omitted: Vec<Offset>,
}

impl Intent {
    pub fn new(
        target: (String, i32),
        producer: Producer,
        min_offset: Offset,
        letters: Vec<Offset>,
    ) -> Self {
        Self { target, producer, min_offset, letters, omitted: Vec::new() }
    }

    pub fn letters(&self) -> &[Offset] {
        &self.letters
    }

    /// Encodes the intent as the metadata of a committed offset.
    pub fn to_text(&self) -> String {
        let Self {
            target: (topic, partition),
            producer: (id, epoch),
            min_offset,
            letters,
            omitted,
        } = self;
        let list = |offsets: &[Offset]| {
            String::from_iter(offsets.iter().map(|offset| format!(" {offset}")))
        };
        let comma = if omitted.is_empty() { "" } else { "," };
        format!(
            "{topic} {partition} {} {} {min_offset}{}{comma}{}",
            id.0,
            epoch.0,
            list(letters),
            list(omitted)
        )
    }

    pub fn parse(text: &str) -> Option<Self> {
        let numbers = |text: &str| -> Option<Vec<Offset>> {
            let number =
                |word: &str| word.parse().ok().filter(|number| (0..i64::MAX).contains(number));
            text.split_whitespace().map(|word| number(word).map(Offset)).collect()
        };
        let (topic, rest) = text.split_once(' ')?;
        let (batch, omitted) = rest.split_once(',').unwrap_or((rest, ""));
        let batch = numbers(batch)?;
        let (&[partition, id, epoch, min_offset], letters) = batch.split_first_chunk()?;
        Some(Self {
            target: (topic.to_owned(), partition.0.try_into().ok()?),
            producer: (ProducerId(id.0), ProducerEpoch(epoch.0.try_into().ok()?)),
            min_offset,
            letters: letters.to_vec(),
            omitted: numbers(omitted)?,
        })
    }

    /// The intent's letters followed by its omitted ones. A batch of `n` records has the first `n`
    /// of these, though not always in this order.
    fn all_letters(&self) -> impl Iterator<Item = Offset> {
        self.letters.iter().chain(&self.omitted).copied()
    }
}

/// The next thing that an attempt has to do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// Look for a batch of the intent's producer in its target.
    Search,
    /// Find out which of the letters may still be sent.
    Validate,
    /// Store the intent, unless a later run has begun.
    Announce,
    /// Write the intent's letters to the target as one batch.
    Write,
    /// Make the target refuse the intent's producer from now on.
    Fence,
    /// Store the letters that are done. This ends the attempt.
    Save,
    /// No letter is known to be written. This ends the attempt.
    GiveUp,
}

/// One run's work on one intent. A run stops if the outcome of a step is unknown.
#[derive(Debug)]
pub struct Attempt {
    intent: Intent,
    step: Step,
    /// Whether this attempt will write no more, because it has written, has fenced the producer, or
    /// may only search.
    is_done_writing: bool,
    /// Whether another run's batch may still arrive.
    earlier_batch_may_arrive: bool,
}

impl Attempt {
    pub fn begin(intent: Intent) -> Self {
        Self {
            intent,
            step: Step::Announce,
            is_done_writing: false,
            earlier_batch_may_arrive: false,
        }
    }

    /// Continues the intent of an earlier run, whose batch may still be on its way. This run's
    /// producer, `own`, can fence that batch only if it has the same id and a higher epoch. If it
    /// has not, as when the intent was copied from another cluster, the attempt only searches for
    /// the batch.
    pub fn resume(intent: Intent, done: &Done, own: Option<Producer>) -> Option<Self> {
        let (id, epoch) = intent.producer;
        let can_fence = own.is_some_and(|own| own.0 == id && own.1 > epoch);
        let is_open = intent.all_letters().any(|letter| done.next_not_done(letter) == letter);
        let is_done_writing = !can_fence;
        let earlier_batch_may_arrive = can_fence;
        is_open.then_some(Self {
            intent,
            step: Step::Search,
            is_done_writing,
            earlier_batch_may_arrive,
        })
    }

    pub fn step(&self) -> Step {
        self.step
    }

    pub fn intent(&self) -> &Intent {
        &self.intent
    }

    /// Takes the result of `Step::Search`: the number of records in the batch, if one was found.
    pub fn searched(&mut self, batch_records: Option<usize>, done: &mut Done) {
        self.step = match batch_records {
            Some(count) if count >= self.intent.letters.len() => {
                self.intent
                    .all_letters()
                    .take(count)
                    .for_each(|letter| done.add(letter..letter.next()));
                Step::Save
            }
            None if !self.is_done_writing => Step::Validate,
            None if self.earlier_batch_may_arrive => Step::Fence,
            // The attempt ends if no batch was found and none can arrive. It also ends if the batch
            // is shorter than the intent: a later run wrote that batch, and only that run knows its
            // letters.
            _ => Step::GiveUp,
        };
    }

    /// Takes the result of `Step::Validate`. `is_valid` tells whether a letter may still be sent.
    pub fn validated(&mut self, is_valid: impl Fn(Offset) -> bool) {
        let (valid, invalid): (Vec<_>, Vec<_>) =
            self.intent.letters.iter().partition(|letter| is_valid(**letter));
        self.step = if valid.is_empty() {
            Step::Fence
        } else if invalid.is_empty() {
            Step::Write
        } else {
            // The intent is reduced to the valid letters, but keeps its producer epoch. Under a new
            // epoch, the partition could accept both the reduced batch and the earlier, whole one.
            self.intent.letters = valid;
            self.intent.omitted.splice(..0, invalid);
            Step::Announce
        };
    }

    /// Records that `Step::Fence` has succeeded.
    pub fn fenced(&mut self) {
        (self.step, self.is_done_writing, self.earlier_batch_may_arrive) =
            (Step::Search, true, false);
    }

    /// Records that `Step::Announce` has stored the intent.
    pub fn announced(&mut self) {
        self.step = Step::Write;
    }

    /// Takes the result of `Step::Write`. After a refusal the target is searched again, because an
    /// earlier send of this batch, or a longer batch, may be in its log.
    pub fn wrote(&mut self, is_accepted: bool, done: &mut Done) {
        (self.step, self.is_done_writing) = (Step::Search, true);
        if is_accepted {
            self.searched(Some(self.intent.letters.len()), done);
        }
    }
}
