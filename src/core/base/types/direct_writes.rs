//! Which writes to partition logs bypass the page cache (decisions 041 and 042).

/// The values of `purlin.direct.writes`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum DirectWrites {
    None,
    /// Only followers bypass the cache. Consumers read from leaders, so only a leader's pages are
    /// likely to be used.
    #[default]
    Followers,
    All,
}

impl DirectWrites {
    pub const NAMES: &[&str] = &["none", "followers", "all"];

    /// Parses one of `NAMES`, ignoring case and surrounding spaces.
    pub fn named(name: &str) -> Option<Self> {
        let at = Self::NAMES.iter().position(|known| known.eq_ignore_ascii_case(name.trim()))?;
        Some([Self::None, Self::Followers, Self::All][at])
    }

    /// Whether a replica in this role bypasses the page cache when it writes.
    pub fn includes(self, is_follower: bool) -> bool {
        self == Self::All || (self == Self::Followers && is_follower)
    }
}
