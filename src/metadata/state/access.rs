//! ACLs, users and quotas in the metadata, and their records.
//!
//! A record's value is the change that sets the item. Its key is the change that removes it, which
//! names the item and holds nothing else. Before `Feature::Security` there are no such records.

use super::codec::{self, CodecError};
use super::record::{RecordChange, VERSION};
use super::{Refusal, State};
use crate::security::access::{Change, Rules};
use std::sync::Arc;

pub(super) const KEY: u8 = b'x';

impl State {
    /// ACLs, users and quotas.
    pub(crate) fn access(&self) -> &Arc<Rules> {
        &self.access
    }
}

/// Changes were validated before they were proposed, and cannot conflict.
pub(super) fn apply(state: &mut State, changes: Vec<Change>) -> Vec<Result<(), Refusal>> {
    for change in changes {
        Arc::make_mut(&mut state.access).apply(change);
    }
    Vec::new()
}

fn key(change: &Change) -> Vec<u8> {
    codec::encode(KEY, &change.removal())
}

pub(super) fn visit(state: &State, each: &mut impl FnMut(Vec<u8>, Vec<u8>)) {
    Rules::default().diff(&state.access, |_, item| {
        item.iter().for_each(|item| each(key(item), codec::encode(VERSION, item)));
    });
}

/// `Delta` is public and exhaustive, so it cannot name these records.
pub(super) fn changes(before: &State, after: &State, out: &mut Vec<RecordChange>) {
    if Arc::ptr_eq(&before.access, &after.access) {
        return;
    }
    before.access.diff(&after.access, |old, new| {
        let Some(key) = old.as_ref().or(new.as_ref()).map(key) else { return };
        let [before, after] = [old, new].map(|item| item.map(|it| codec::encode(VERSION, &it)));
        out.push(RecordChange { key, before, after });
    });
}

pub(super) fn load(state: &mut State, stored_key: &[u8], value: &[u8]) -> Result<(), CodecError> {
    let item: Change = codec::decode(VERSION, value)?;
    if key(&item) != stored_key || item == item.removal() {
        return Err(CodecError::Malformed("the value does not belong to the key".to_owned()));
    }
    Arc::make_mut(&mut state.access).apply(item);
    Ok(())
}
