//! The flags of `purlin mirror failover` that choose whether to fence the source. The source is the
//! cluster that the mirror copies from, and fencing makes it refuse writes to the topics that were
//! failed over.

use super::Mirror;
use purlin_mirror::api::{Command, Description, State};
use purlin_mirror::site::UNKNOWN_REQUEST;
use purlin_terminal::failure::Failure;
use purlin_terminal::output::printable;

#[derive(Debug, Clone, Copy, clap::Args)]
pub(crate) struct FenceFlags {
    /// Never make the source refuse writes, as in a rehearsal [default: if the source works now]
    #[arg(long, conflicts_with = "fence_source")]
    keep_source: bool,
    /// Make the source refuse writes once it can be reached [default: if the source is lost]
    #[arg(long)]
    fence_source: bool,
}

impl FenceFlags {
    /// The flags that leave the source unfenced, as `--keep-source` does.
    pub(super) const KEEP: Self = Self { keep_source: true, fence_source: false };

    /// Asks the cluster to fail over the topics that match `patterns`, and to fence as the flags
    /// say.
    pub(super) async fn fail_over(
        self,
        mirror: &Mirror<'_>,
        patterns: &[String],
    ) -> Result<(), Failure> {
        let fences_source = self.fence_source;
        if fences_source || self.keep_source {
            let command = || Command::FailoverWith { patterns: patterns.to_vec(), fences_source };
            match mirror.query(command).await {
                // A release that does not know this request never fences, so the plain failover
                // below has the effect of `--keep-source`.
                Err(Failure::Failed { cause, .. })
                    if self.keep_source && cause.contains(UNKNOWN_REQUEST) => {}
                outcome => return outcome,
            }
        }
        mirror.query(|| Command::Failover(patterns.to_vec())).await
    }
}

/// Describes whether the failover fenced the source, and how to change that.
pub(super) fn outcome(mirror: &Description) -> String {
    if mirror.fences.is_empty() {
        // A cluster of an older release reports no fences.
        let has_failed_over = mirror.topics.iter().any(|topic| topic.state == State::FailedOver);
        let text = "the source is not fenced; --fence-source does that\n";
        return if has_failed_over { text.to_owned() } else { String::new() };
    }
    let mut text: String =
        mirror.fences.iter().map(|fence| format!("{}\n", printable(fence))).collect();
    text += match mirror.topics.iter().any(|topic| topic.is_source_fenced) {
        true => "to lift a fence, run purlin mirror delete against the source\n",
        false => "to change that, run this again with --keep-source or --fence-source\n",
    };
    text
}
