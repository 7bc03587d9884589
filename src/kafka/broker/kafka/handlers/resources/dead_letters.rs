//! Authorises a change of a group's dead-letter configs.
//!
//! A share group writes a *dead letter* to a configured topic for each record that it gives up on,
//! optionally with a copy of that record. The *author* is the principal with whose rights the dead
//! letters are written.

use super::ResourceError;
use crate::delivery::author::Author;
use crate::kafka::broker::Broker;
use crate::kafka::call::Call;
use purlin_base::protocol::ErrorCode;
use purlin_metadata::state::ConfigChange;
use purlin_metadata::state::configs::share::DeadLetters;
use purlin_settings::group::DEAD_LETTER_TOPIC;

/// Returns the author to store for the group's dead letters. A change that sets a new topic, or
/// turns on copies of the records, makes the caller the author, and is refused if the caller fails
/// `check`. Setting the same topic again also makes the caller the author. If that caller fails
/// `check`, the change is accepted and the previous author stays.
pub(super) async fn author(
    broker: &Broker,
    call: &Call,
    group: &str,
    change: &ConfigChange,
    [before, after]: [Option<DeadLetters>; 2],
) -> Result<Option<String>, ResourceError> {
    let Some(after) = after else { return Ok(None) };
    let is_new = before.is_none_or(|before| {
        before.topic != after.topic || (after.copies_record && !before.copies_record)
    });
    let is_repeated = match change {
        ConfigChange::Incremental(ops) => ops.iter().any(|op| op.name == DEAD_LETTER_TOPIC.name),
        ConfigChange::Replace(_) => true,
    };
    if !is_new && !is_repeated {
        return Ok(after.author);
    }
    match check(broker, call, group, &after).await {
        Err(_) if !is_new => Ok(after.author),
        checked => checked,
    }
}

/// Checks that the caller may write the dead letters and, if they copy records, read the group's
/// topics. Returns the caller as the encoded author, or `None` if access control is off.
async fn check(
    broker: &Broker,
    call: &Call,
    group: &str,
    letters: &DeadLetters,
) -> Result<Option<String>, ResourceError> {
    let image = broker.context.metadata.image();
    let shares = broker.context.coordinators.shares();
    let mut sources = Vec::new();
    if call.access.is_restricted() && letters.copies_record {
        let rows = shares.progress(group, false).await;
        let rows = rows.map_err(|error| ResourceError {
            code: error.code,
            message: error.message.to_string(),
        })?;
        sources.extend(
            rows.iter().filter_map(|row| Some(image.topic_by_id(row.0.topic)?.name.as_str())),
        );
    }
    let author = Author::of(&call.session);
    let denied = |message| ResourceError { code: ErrorCode::TopicAuthorizationFailed, message };
    let enforced = image.enforced(broker.context.node_id, &broker.context.config);
    author.check(&broker.policy, &image, enforced, letters, &sources).map_err(denied)?;
    Ok(broker.policy.is_enabled().then(|| author.encode()))
}
