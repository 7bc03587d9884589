//! The leader's side of share groups: ShareFetch, ShareAcknowledge and dead letters. Tests named
//! `scenario_NN_*` cover the numbered scenarios of docs/contributing/TESTING.md, together with
//! those in `delivery::state`.

/// A message with the given fields, and defaults for the rest.
macro_rules! msg {
    ($module:ident::$name:ident { $($field:ident $(: $value:expr)?),* $(,)? }) => {
        purlin::protocol::messages::$module::$name { $($field $(: $value)?,)* ..Default::default() }
    };
}

mod dead_letters;
mod exactly_once;
mod failover;
mod limits;
mod locks;
mod logs;
mod sessions;
pub(crate) mod support;
mod tiered;
