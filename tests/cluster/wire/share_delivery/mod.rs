//! The leader's side of share groups: ShareFetch, ShareAcknowledge and dead letters. Tests named
//! `scenario_NN_*` cover the numbered scenarios of tests/cluster/wire/README.md, together with
//! those in `delivery::state`.

mod dead_letters;
mod exactly_once;
mod failover;
mod limits;
mod locks;
mod logs;
mod sessions;
mod tiered;

pub(crate) use crate::common::share as support;
