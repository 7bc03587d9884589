//! Rejects records that a jq filter cannot match, without sending them to the child process that
//! runs jq.
//!
//! jaq, the jq implementation in use, spends most of its time building values. A prefilter
//! evaluates the common part of the language on the record's own bytes. It rejects a record only if
//! jq would neither match it, nor fail on it, nor warn about it. All other records go to jq, so
//! only jq ever reports anything.

mod evaluate;
mod expression;
#[cfg(test)]
mod tests;
mod value;

use super::record_bytes;
use crate::typed::Numbers;
use evaluate::Evaluation;
use expression::Expression;
use purlin_client_core::consumer::ConsumerRecord;
use serde::{Deserialize, Serialize};
use value::Value;

/// Bytes of the largest record that a prefilter rejects. On a larger one, jq might exceed its
/// limits.
const PREFILTER_RECORD_BYTES_MAX: usize = 1024 * 1024;

/// A jq filter in the subset of the language that can be evaluated here.
#[derive(Serialize, Deserialize)]
pub(super) struct Prefilter(Expression);

impl Prefilter {
    /// Builds the prefilter for a filter. Returns `None` if the filter cannot be evaluated here.
    /// This must run in the jq process, because parsing has no limit on recursion and may overflow
    /// the stack.
    pub(super) fn of(code: &str) -> Option<Self> {
        let term = jaq_core::load::parse(code, |parser| parser.term())?;
        Expression::of(&term, 0).map(Self)
    }

    /// Whether the record certainly does not match. `numbers` locates its strings that a schema
    /// declares numeric. With `wants_warning`, a record that jq might warn about is not rejected.
    pub(super) fn rejects(
        &self,
        record: &ConsumerRecord,
        numbers: &Numbers,
        wants_warning: bool,
    ) -> bool {
        let bytes = record_bytes(record);
        let mut is_false = |result: Value<'_>| (!result.is_true()).then_some(());
        bytes <= PREFILTER_RECORD_BYTES_MAX
            && Evaluation::new(record, numbers, bytes, wants_warning)
                .run(&self.0, Value::Record, &mut is_false)
                .is_some()
    }
}
