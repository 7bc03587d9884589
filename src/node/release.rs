//! Which build this is.

/// The version, followed by the commit in parentheses if that is known.
pub const VERSION: &str = env!("BUILD_VERSION");

/// The abbreviated commit, if the build script found it.
pub(crate) fn commit() -> Option<&'static str> {
    Some(env!("BUILD_COMMIT")).filter(|commit| !commit.is_empty())
}

/// The one older release that can run in a cluster with this build, at the previous metadata
/// version.
pub(crate) const PREVIOUS_RELEASE: &str = "0.1.4";
