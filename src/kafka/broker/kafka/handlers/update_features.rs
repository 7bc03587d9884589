//! UpdateFeatures: changes the finalised level of a cluster feature (KIP-584, KIP-778). Only
//! Purlin's metadata version can be set.

use std::collections::BTreeSet;

use super::api_versions::FIXED_FEATURES;
use crate::delivery::author;
use crate::kafka::broker::Broker;
use crate::kafka::call::Call;
use crate::kafka::errors;
use purlin_base::protocol::messages::update_features::{
    FeatureUpdateKey, UpdatableFeatureResult, UpdateFeaturesRequest, UpdateFeaturesResponse,
};
use purlin_base::protocol::{ErrorCode, Str};
use purlin_base::types::version::{FEATURE_NAME, MetadataVersion};
use purlin_metadata::Image;
use purlin_metadata::state::{Command, Response, UpdateFeatures};

/// First version with `upgrade_type` in place of the flag `allow_downgrade`.
const KINDS_SINCE: i16 = 1;
/// First version without a result per feature.
const NO_RESULTS_SINCE: i16 = 2;

/// This constant and the next two are the values of `upgrade_type`.
const UPGRADE: i8 = 1;
const SAFE_DOWNGRADE: i8 = 2;
const UNSAFE_DOWNGRADE: i8 = 3;

/// Success, or the error code and message that fail the whole request.
type Outcome = Result<(), (ErrorCode, String)>;

/// Handles the request.
pub(in crate::kafka) async fn handle(
    broker: &Broker,
    call: &Call,
    request: UpdateFeaturesRequest,
) -> UpdateFeaturesResponse {
    let mut named = BTreeSet::new();
    if let Some(repeated) = request.feature_updates.iter().find(|row| !named.insert(&*row.feature))
    {
        let message = format!("feature '{}' is named more than once", &*repeated.feature);
        return failed(ErrorCode::InvalidRequest, message);
    }
    let image = broker.context.metadata.image();
    let checked =
        request.feature_updates.iter().try_for_each(|row| check(broker, &image, row, call.version));
    // As in Kafka 4, any failure fails the whole request, in every version.
    let outcome = if checked.is_ok() { propose(broker, &request).await } else { checked };
    if let Err((code, message)) = outcome {
        return failed(code, message);
    }
    let listed = request.feature_updates.into_iter().filter(|_| call.version < NO_RESULTS_SINCE);
    let rows = listed.map(|row| UpdatableFeatureResult {
        feature: row.feature,
        error_message: None,
        ..Default::default()
    });
    UpdateFeaturesResponse { results: rows.collect(), ..Default::default() }
}

fn failed(error_code: ErrorCode, message: String) -> UpdateFeaturesResponse {
    UpdateFeaturesResponse {
        error_code,
        error_message: Some(Str::from(message)),
        ..Default::default()
    }
}

/// Checks that the feature can be set, and that the change goes in the direction that its upgrade
/// type says. It also refuses an upgrade after which a share group would write to its dead-letter
/// topic with the restricted rights of the anonymous user.
fn check(broker: &Broker, image: &Image, requested: &FeatureUpdateKey, version: i16) -> Outcome {
    let refuse = |code, message| Err((code, message));
    let kind = match (version >= KINDS_SINCE, requested.allow_downgrade) {
        (true, _) => requested.upgrade_type,
        (false, true) => SAFE_DOWNGRADE,
        (false, false) => UPGRADE,
    };
    if !(UPGRADE..=UNSAFE_DOWNGRADE).contains(&kind) {
        return refuse(ErrorCode::InvalidRequest, format!("there is no kind of upgrade {kind}"));
    }
    let name = &*requested.feature;
    let wanted = requested.max_version_level;
    if let Some((_, level)) = FIXED_FEATURES.into_iter().find(|(fixed, _)| *fixed == name) {
        if wanted == level {
            return Ok(());
        }
        let message = format!("feature '{name}' is always at {level}");
        return refuse(ErrorCode::InvalidUpdateVersion, message);
    }
    if name != FEATURE_NAME {
        let message = format!("feature '{name}' is not supported; only {FEATURE_NAME} can be set");
        return refuse(ErrorCode::InvalidUpdateVersion, message);
    }
    let current_level = image.state().metadata_version().level();
    if wanted < current_level && kind == UPGRADE {
        let message = format!(
            "feature '{name}' is at {current_level}; ask for a downgrade to get to {wanted}"
        );
        return refuse(ErrorCode::InvalidUpdateVersion, message);
    }
    if wanted > current_level && kind != UPGRADE {
        let message = format!("feature '{name}' is at {current_level}; {wanted} is no downgrade");
        return refuse(ErrorCode::InvalidUpdateVersion, message);
    }
    author::check_upgrade(image.state(), &broker.policy, MetadataVersion(wanted))
        .or_else(|message| refuse(ErrorCode::InvalidUpdateVersion, message))
}

async fn propose(broker: &Broker, request: &UpdateFeaturesRequest) -> Outcome {
    let level = |row: &FeatureUpdateKey| (row.feature.as_str().to_owned(), row.max_version_level);
    let stored = request.feature_updates.iter().filter(|row| row.feature == FEATURE_NAME);
    let levels = stored.map(level).collect();
    let update = UpdateFeatures { levels, validate_only: request.validate_only };
    match broker.context.metadata.propose(Command::UpdateFeatures(update)).await {
        Ok(Response::UpdateFeatures(results)) => results.into_iter().try_for_each(|result| {
            result.map_err(|refusal| (errors::refusal_code(refusal.kind), refusal.message))
        }),
        Ok(other) => unreachable!("UpdateFeatures returned an unexpected result: {other:?}"),
        Err(error) => Err((errors::metadata_code(&error), error.to_string())),
    }
}
