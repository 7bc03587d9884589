//! The cluster's metadata version, which is a feature in the sense of KIP-584.

use super::controller::{self, is_not_controller};
use super::errors::check;
use crate::{Cluster, Error, requests};
use purlin_base::protocol::Str;
use purlin_base::protocol::messages::update_features::{FeatureUpdateKey, UpdateFeaturesRequest};
use purlin_base::types::version::{FEATURE_NAME, MetadataVersion};
use std::sync::Arc;

/// Reads and raises the metadata version.
#[derive(Debug, Clone, Copy)]
pub struct Features<'a> {
    cluster: &'a Arc<Cluster>,
}

impl<'a> Features<'a> {
    pub(super) fn new(cluster: &'a Arc<Cluster>) -> Self {
        Self { cluster }
    }

    /// Whether the cluster is Purlin, judged by its support for Purlin's metadata version feature.
    /// Purlin's first release lacks that feature, and so counts as Kafka.
    pub async fn is_purlin(self) -> Result<bool, Error> {
        let response = self.cluster.ask_any(&requests::api_versions()).await?;
        check("the cluster's features".to_owned(), response.error_code, None)?;
        Ok(response.supported_features.iter().any(|feature| feature.name.as_str() == FEATURE_NAME))
    }

    /// The finalised metadata version, as one broker knows it.
    pub async fn metadata_version(self) -> Result<MetadataVersion, Error> {
        let response = self.cluster.ask_any(&requests::api_versions()).await?;
        check("the cluster's features".to_owned(), response.error_code, None)?;
        let finalized = response
            .finalized_features
            .iter()
            .find(|feature| feature.name.as_str() == FEATURE_NAME);
        Ok(finalized
            .map_or(MetadataVersion::INITIAL, |feature| MetadataVersion(feature.max_version_level)))
    }

    /// Raises the cluster's metadata version, which cannot be undone.
    pub async fn finalize(self, version: MetadataVersion, dry_run: bool) -> Result<(), Error> {
        let request = UpdateFeaturesRequest {
            timeout_ms: controller::timeout_ms(self.cluster),
            feature_updates: vec![FeatureUpdateKey {
                feature: Str::from_static(FEATURE_NAME),
                max_version_level: version.level(),
                ..Default::default()
            }],
            validate_only: dry_run,
            ..Default::default()
        };
        let response = controller::call(self.cluster, &request, |response| {
            is_not_controller(response.error_code)
        })
        .await?;
        let what = || format!("finalising metadata version {version}");
        check(what(), response.error_code, response.error_message.as_deref())?;
        let mut results = response.results.iter();
        results.try_for_each(|row| check(what(), row.error_code, row.error_message.as_deref()))
    }
}
