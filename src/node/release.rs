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

/// Whether `release` is `oldest` or a later one. It compares the numbers, because as text 0.10.0
/// sorts before 0.9.0. A suffix such as `-rc.1` is ignored, and text without a leading number is
/// older than every release.
pub(crate) fn is_at_least(release: &str, oldest: &str) -> bool {
    numbers(release).ge(numbers(oldest))
}

/// The major, minor and patch number of a release, as far as they can be read.
fn numbers(release: &str) -> impl Iterator<Item = u64> {
    release.split(['.', '-', '+']).take(3).map_while(|number| number.parse::<u64>().ok())
}

#[cfg(test)]
mod tests {
    use super::is_at_least;

    #[test]
    fn releases_are_ordered_by_their_numbers() {
        let ascending = ["unknown", "0.1.3", "0.1.4", "0.1.10", "0.9.0", "0.10.0", "1.0.0"];
        for (rank, release) in ascending.into_iter().enumerate() {
            for (oldest_rank, oldest) in ascending.into_iter().enumerate() {
                assert_eq!(is_at_least(release, oldest), rank >= oldest_rank, "{release} {oldest}");
            }
        }
    }

    #[test]
    fn a_suffix_does_not_change_a_release() {
        assert!(is_at_least("0.10.0-rc.1", "0.10.0"));
        assert!(!is_at_least("0.9.0+11", "0.9.1"));
    }
}
