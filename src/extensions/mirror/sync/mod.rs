//! The part of a mirror that copies or compares everything of the source cluster except records:
//! topics, groups, access rights, settings and schemas.

pub(crate) mod access;
pub(crate) mod broker_settings;
pub(crate) mod configs;
pub(crate) mod group_configs;
pub(crate) mod groups;
pub(crate) mod late_writes;
pub(crate) mod memberships;
pub(crate) mod quotas;
pub(crate) mod redrives;
pub(crate) mod schemas;
pub(crate) mod topics;
