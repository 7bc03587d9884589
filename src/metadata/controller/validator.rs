//! Validates clients' commands against the controller's current state, then proposes them.

use super::super::proposer::{Proposer, Written};
use super::super::state::configs::defaults;
use super::super::state::{
    self, Command, Delta, Refusal, RefusalKind, Response, features, growth, validated,
};
use super::super::{Error, Image};
use super::membership;
use crate::limits::{CONTROL_RETRY_MS, METADATA_PROPOSAL_TIMEOUT_MS};
use crate::types::{NodeId, TimestampMs};
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::timeout;

const TIMEOUT: Duration = Duration::from_millis(METADATA_PROPOSAL_TIMEOUT_MS);

/// Serialises validated commands, so that each sees the effect of those before it.
#[derive(Debug, Default)]
pub(super) struct Validator(Mutex<()>);

impl Validator {
    pub(super) async fn propose(
        &self,
        proposer: &Proposer,
        command: Command,
        now: TimestampMs,
    ) -> Result<Written, Error> {
        let validates =
            matches!(command, Command::UpdateFeatures(_) | Command::UnregisterBroker(_))
                || validated::needs_validation(proposer.publisher.image().state(), &command);
        if !validates {
            return proposer.write(command, TIMEOUT).await;
        }
        let written = timeout(TIMEOUT, self.validate_and_write(proposer, command, now)).await;
        written.map_err(|_| Error::Timeout(METADATA_PROPOSAL_TIMEOUT_MS))?
    }

    async fn validate_and_write(
        &self,
        proposer: &Proposer,
        command: Command,
        now: TimestampMs,
    ) -> Result<Written, Error> {
        let _turn = while_leading(proposer, self.0.lock()).await?;
        // A new leader's state lags its log.
        let log_end = proposer.log.last().map_or(0, |last| last.index + 1);
        while_leading(proposer, proposer.publisher.wait_applied(log_end)).await?;
        let image = proposer.publisher.image();
        if let Command::UpdateFeatures(update) = &command {
            let Err(refusal) = features::check_upgrade(image.state(), update) else {
                return proposer.write(command, TIMEOUT).await;
            };
            let response = Response::UpdateFeatures(vec![Err(refusal); update.levels.len()]);
            return Ok(Written { response, applied_count: image.applied_count() });
        }
        if let Command::UnregisterBroker(removal) = &command {
            return unregister(proposer, &image, log_end, removal.node_id, command, now).await;
        }
        write_validated(proposer, image.state(), &command, now).await
    }
}

/// Removes a node, after moving its vote and storing the defaults that only it kept.
async fn unregister(
    proposer: &Proposer,
    image: &Image,
    log_end: u64,
    node: NodeId,
    command: Command,
    now: TimestampMs,
) -> Result<Written, Error> {
    let mut after = image.state().clone();
    let response = state::apply(&mut after, log_end, command.clone(), &mut Delta::default());
    if response != Response::UnregisterBroker(Ok(())) {
        return Ok(Written { response, applied_count: image.applied_count() });
    }
    let Some(_turn) = while_leading(proposer, membership::withdraw_vote(proposer, node)).await?
    else {
        let message = format!(
            "the metadata quorum needs the vote of node {node}, because too few other nodes are up \
             to date; start those that are down, and remove it then"
        );
        let refusal = Refusal::new(RefusalKind::PolicyViolation, message);
        let response = Response::UnregisterBroker(Err(refusal));
        return Ok(Written { response, applied_count: image.applied_count() });
    };
    if let Some(retention) = defaults::retention(image.state(), &after) {
        let written = write_validated(proposer, image.state(), &retention, now).await?;
        if let Response::AlterConfigs(outcomes) = &written.response
            && let Some(refused) = outcomes.iter().find(|outcome| outcome.is_err())
        {
            return Ok(Written {
                response: Response::UnregisterBroker(refused.clone()),
                ..written
            });
        }
    }
    let written = proposer.write(command, TIMEOUT).await?;
    // By an older image, the node would get its vote back.
    proposer.publisher.wait_applied(written.applied_count).await;
    Ok(written)
}

async fn write_validated(
    proposer: &Proposer,
    state: &state::State,
    command: &Command,
    now: TimestampMs,
) -> Result<Written, Error> {
    // An entry without accepted items is committed too: it proves that the state was current.
    let (entry, response) = validated::validate(state, command);
    let written = proposer.write(growth::dated(entry, state, now), TIMEOUT).await?;
    Ok(Written { response: validated::with_conflicts(response, written.response), ..written })
}

/// Waits, unless this node stops leading first. The caller may then retry elsewhere.
pub(super) async fn while_leading<T>(
    proposer: &Proposer,
    wait: impl Future<Output = T>,
) -> Result<T, Error> {
    let mut wait = std::pin::pin!(wait);
    while proposer.leads() {
        if let Ok(value) = timeout(Duration::from_millis(CONTROL_RETRY_MS), &mut wait).await {
            return Ok(value);
        }
    }
    Err(proposer.not_controller())
}
