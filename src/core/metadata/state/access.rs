//! ACLs, users, the users' memberships in access groups, and quotas: how the metadata holds these
//! items, and how it stores each as an *access record*.
//!
//! A record's value is the encoded `Change` that sets the item. The record's key is the encoded
//! `Change` that would remove the item, because that change identifies the item and holds nothing
//! else.

use super::codec::{self, CodecError};
use super::record_format::{RecordChange, VERSION};
use super::{Refusal, State};
use purlin_security::access::{Change, Rules};
use std::sync::Arc;

/// The first byte of the key of every access record.
pub(super) const KEY: u8 = b'x';

impl State {
    /// The ACLs, users and quotas.
    pub fn access(&self) -> &Arc<Rules> {
        &self.access
    }

    /// Notes which users are the same accounts as in `earlier`, and were not deleted and created
    /// again under the same name. A running node calls this when a snapshot replaces `earlier`,
    /// because those users may have open sessions.
    pub(crate) fn continue_accounts(&mut self, earlier: &Self) {
        Arc::make_mut(&mut self.access).carry_over_accounts(&earlier.access);
    }
}

/// Applies access changes. They were validated before they were proposed, and cannot conflict.
pub(super) fn apply(state: &mut State, changes: Vec<Change>) -> Vec<Result<(), Refusal>> {
    for change in changes {
        Arc::make_mut(&mut state.access).apply(change);
    }
    Vec::new()
}

fn key(change: &Change) -> Vec<u8> {
    codec::encode(KEY, &change.removal())
}

/// Passes the key and the value of every access record to `each`.
pub(super) fn visit(state: &State, each: &mut impl FnMut(Vec<u8>, Vec<u8>)) {
    Rules::default().diff(&state.access, |_, item| {
        item.iter().for_each(|item| each(key(item), codec::encode(VERSION, item)));
    });
}

/// Appends to `out` the access records that differ between the two states. It compares the states,
/// because `Delta`, the summary of what has changed, does not list these records.
pub(super) fn changes(before: &State, after: &State, out: &mut Vec<RecordChange>) {
    if Arc::ptr_eq(&before.access, &after.access) {
        return;
    }
    before.access.diff(&after.access, |old, new| {
        let Some(key) = old.as_ref().or(new.as_ref()).map(key) else { return };
        let [before, after] =
            [old, new].map(|item| item.map(|value| codec::encode(VERSION, &value)));
        out.push(RecordChange { key, before, after });
    });
}

/// Adds one stored access record to the state.
pub(super) fn load(state: &mut State, stored_key: &[u8], value: &[u8]) -> Result<(), CodecError> {
    let item: Change = codec::decode(VERSION, value)?;
    if key(&item) != stored_key || item == item.removal() {
        return Err(CodecError::Malformed("the value does not belong to the key".to_owned()));
    }
    Arc::make_mut(&mut state.access).apply(item);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::super::{Delta, forced, record};
    use super::*;
    use purlin_base::types::NodeId;
    use purlin_security::access::{
        Acl, DecoyKey, Entity, Membership, Quota, QuotaKind, ScramCredential, ScramMechanism,
    };
    use std::collections::BTreeMap;

    fn records(state: &State) -> BTreeMap<Vec<u8>, Vec<u8>> {
        let mut all = BTreeMap::new();
        record::visit(state, |key, value| assert!(all.insert(key, value).is_none()));
        all
    }

    fn items(value: u8) -> Vec<Change> {
        let acl = Acl::from_wire((2, 4, "t"), ("User:a", "*", 3, 3)).expect("valid");
        let [salt, stored_key, server_key] = [1, 2, value].map(|byte| vec![byte]);
        let credential = ScramCredential { salt, stored_key, server_key, iterations: 200 };
        let entity = Entity::from_parts([("user", Some("a")), ("client-id", None)]).expect("valid");
        let kind = QuotaKind::Fetch;
        let mechanism = ScramMechanism::Sha512;
        vec![
            Change::AddAcl(acl),
            Change::SetCredential { user: "a".to_owned(), mechanism, credential },
            Change::SetQuota(Quota { entity, kind, rate: kind.rate(value.into()).expect("valid") }),
            Change::SetDecoyKey(Some(DecoyKey([value; 32]))),
            Change::AddMembership(Membership { user: "a".to_owned(), group: "g".to_owned() }),
        ]
    }

    #[test]
    fn the_stored_format_is_stable() {
        let expected: [&[u8]; 5] = [
            b"\x02\x00\x00\x01\x01t\x06User:a\x01*\x01\x01",
            b"\x02\x02\x01a\x01\x01\x01\x01\x02\x01\x02\xc8",
            b"\x02\x04\x01\x01\x01a\x01\x00\x00\x01\xfd\0\0\0\0\0\0\0\x40",
            &[&b"\x02\x06\x01"[..], &[2; 32]].concat(),
            b"\x02\x07\x01a\x01g",
        ];
        for (item, bytes) in items(2).iter().zip(expected) {
            assert_eq!(codec::encode(VERSION, item), bytes, "{item}");
        }
    }

    #[test]
    fn snapshots_the_store_the_digest_and_forced_recovery_keep_every_item() {
        let mut state = State::default();
        for changes in [items(3), items(4), items(4).iter().map(Change::removal).collect()] {
            let before = state.clone();
            apply(&mut state, changes);
            assert_ne!(record::digest(&before), record::digest(&state));

            let mut stored = records(&before);
            for change in record::changes(&before, &state, &Delta::default()) {
                assert_eq!(stored.remove(&change.key), change.before);
                stored.extend(change.after.map(|value| (change.key, value)));
            }
            assert_eq!(stored, records(&state));

            let mut loader = record::Loader::default();
            stored.iter().try_for_each(|(key, value)| loader.add(key, value)).expect("records");
            assert_eq!(loader.finish().expect("a state"), state);
            assert_eq!(
                forced::recover(&state, NodeId(1), &[NodeId(1)].into()).access,
                state.access
            );
        }
        assert_eq!(state, State::default());
    }
}
