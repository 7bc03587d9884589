//! Purlin's own administration: node health reports and the metadata version.

use super::{Admin, ClusterBroker, check, moved};
use crate::cluster::Purpose;
use crate::{Error, requests};
use bytes::Bytes;
use purlin_admin_api::health::Report;
use purlin_admin_api::tags::REPORT_TAG;
use purlin_base::ordered::CollectTree as _;
use purlin_base::protocol::messages::describe_cluster::DescribeClusterRequest;
use purlin_base::protocol::messages::update_features::{FeatureUpdateKey, UpdateFeaturesRequest};
use purlin_base::protocol::{ErrorCode, Str};
use purlin_base::types::NodeId;
use purlin_base::types::version::{FEATURE_NAME, MetadataVersion};
use std::collections::BTreeMap;
use std::time::Duration;

/// How long one broker may take to report.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);

#[doc(hidden)]
impl Admin {
    /// Whether the cluster has Purlin's metadata version, as every release but the first does.
    pub async fn is_purlin(&self) -> Result<bool, Error> {
        let response = self.cluster.call_any(&requests::api_versions()).await?;
        super::check("the cluster's features".to_owned(), response.error_code, None)?;
        Ok(response.supported_features.iter().any(|feature| feature.name.as_str() == FEATURE_NAME))
    }

    /// The finalised metadata version, as one broker knows it.
    pub async fn metadata_version(&self) -> Result<MetadataVersion, Error> {
        let response = self.cluster.call_any(&requests::api_versions()).await?;
        super::check("the cluster's features".to_owned(), response.error_code, None)?;
        let found = response
            .finalized_features
            .iter()
            .find(|feature| feature.name.as_str() == FEATURE_NAME);
        Ok(found
            .map_or(MetadataVersion::INITIAL, |feature| MetadataVersion(feature.max_version_level)))
    }

    /// An entry for each broker that responds. Kafka and the first release respond without a report.
    pub async fn reports(&self, brokers: &[ClusterBroker]) -> BTreeMap<NodeId, Option<Report>> {
        let all = brokers.iter().map(|broker| async {
            let report = tokio::time::timeout(REPORT_TIMEOUT, self.report(broker)).await;
            Some((broker.id, report.ok()?.ok()?))
        });
        futures::future::join_all(all).await.into_iter().flatten().collect_tree()
    }

    async fn report(&self, broker: &ClusterBroker) -> Result<Option<Report>, Error> {
        let mut request = DescribeClusterRequest::default();
        request.unknown_tagged_fields.push(REPORT_TAG, Bytes::new());
        // The connection is pooled, since the console asks often and a new one costs a login.
        let connection = match self.cluster.connection(broker.id, Purpose::Report).await {
            // Metadata omits fenced brokers.
            Err(Error::Refused { code: ErrorCode::BrokerNotAvailable, .. }) => {
                self.cluster.open(&broker.address).await?
            }
            pooled => pooled?,
        };
        let response = connection.call(&request).await?;
        let Some(json) = response.unknown_tagged_fields.get(REPORT_TAG) else {
            return Ok(None);
        };
        let unreadable = |error: &serde_json::Error| {
            purlin_base::warn!(node = %broker.id, %error, "cannot read a health report; upgrade this tool");
        };
        Ok(serde_json::from_slice(json).inspect_err(unreadable).ok())
    }

    /// Raises the cluster's metadata version, which cannot be undone.
    pub async fn finalize(&self, version: MetadataVersion, dry_run: bool) -> Result<(), Error> {
        let request = UpdateFeaturesRequest {
            timeout_ms: self.timeout_ms(),
            feature_updates: vec![FeatureUpdateKey {
                feature: Str::from_static(FEATURE_NAME),
                max_version_level: version.level(),
                ..Default::default()
            }],
            validate_only: dry_run,
            ..Default::default()
        };
        let response = self.to_controller(&request, |response| moved(response.error_code)).await?;
        let what = || format!("finalising metadata version {version}");
        check(what(), response.error_code, response.error_message.as_deref())?;
        let mut results = response.results.iter();
        results.try_for_each(|row| check(what(), row.error_code, row.error_message.as_deref()))
    }
}
