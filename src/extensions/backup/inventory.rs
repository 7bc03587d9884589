//! The kinds of state that a cluster holds, for the code that copies it: backups, catalogs,
//! restores and mirrors.
//!
//! A catalog is the description of a cluster that tiered storage keeps in its bucket. A target is
//! the cluster into which a restore or a mirror writes.
//!
//! The code for backups, catalogs, restores and mirrors matches every [`Kind`] without a wildcard,
//! so a new kind does not compile until all four handle it. Which topic configs they copy is not
//! decided here, but by the definition of each config in the `settings` crate.

/// Declares the enum and its list from the same rows, so that the list cannot lack a kind.
macro_rules! kinds {
    ($($(#[$doc:meta])* $kind:ident,)*) => {
        /// A kind of state.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum Kind { $($(#[$doc])* $kind,)* }

        /// Every kind, in the order in which a target gets them.
        pub const INVENTORY: &[Kind] = &[$(Kind::$kind,)*];
    };
}

kinds! {
    /// Which users are in the groups that ACLs name. They come first, so that no ACL allows a
    /// user what its group is denied.
    Memberships,
    /// Users and ACLs. They precede the data, so that no topic is readable without its ACLs.
    Rights,
    /// The registry's entries. They precede the records that name them.
    Schemas,
    /// The dynamic configs of the cluster, of groups and of client metrics subscriptions.
    Settings,
    /// The topics, with their effective configs and their records.
    Topics,
    /// Committed offsets. They follow the records, which they must not pass.
    Groups,
    /// What share groups have finished.
    Queues,
    /// Client quotas. They come last, so that they do not throttle the copy.
    Quotas,
}
