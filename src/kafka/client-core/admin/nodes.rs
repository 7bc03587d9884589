//! Asks nodes for their health reports, and whether they can be stopped safely.

use super::errors::check;
use super::{ClusterBroker, source_name};
use crate::cluster::Purpose;
use crate::requests::{TOPIC_RESOURCE, command, describe_configs};
use crate::{Cluster, Error};
use bytes::Bytes;
use purlin_admin_api::health::Report;
use purlin_admin_api::tags::{REPORT_TAG, STOP_TAG};
use purlin_base::ordered::CollectTree as _;
use purlin_base::protocol::ErrorCode;
use purlin_base::protocol::messages::describe_cluster::DescribeClusterRequest;
use purlin_base::types::NodeId;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// How long one broker may take to report.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);

const TOPICS_PER_REQUEST: usize = 500;

/// Asks nodes about their own state.
#[derive(Debug, Clone, Copy)]
pub struct Nodes<'a> {
    cluster: &'a Arc<Cluster>,
}

impl<'a> Nodes<'a> {
    pub(super) fn new(cluster: &'a Arc<Cluster>) -> Self {
        Self { cluster }
    }

    /// Asks the brokers for their health reports, and returns an entry for each that responds. Its
    /// value is `None` for Kafka and for Purlin's first release, which send no report.
    pub async fn reports(self, brokers: &[ClusterBroker]) -> BTreeMap<NodeId, Option<Report>> {
        let all = brokers.iter().map(|broker| async {
            let report = tokio::time::timeout(REPORT_TIMEOUT, self.report(broker)).await;
            Some((broker.id, report.ok()?.ok()?))
        });
        futures::future::join_all(all).await.into_iter().flatten().collect_tree()
    }

    async fn report(self, broker: &ClusterBroker) -> Result<Option<Report>, Error> {
        let mut request = DescribeClusterRequest::default();
        request.unknown_tagged_fields.push(REPORT_TAG, Bytes::new());
        // The connection is pooled, since the console asks often and a new one costs a login.
        let connection = match self.cluster.connection(broker.id, Purpose::Report).await {
            // Metadata responses omit fenced brokers, so such a broker is reached by its address.
            Err(Error::Refused { code: ErrorCode::BrokerNotAvailable, .. }) => {
                self.cluster.open(&broker.address).await?
            }
            pooled => pooled?,
        };
        let response = connection.call(&request).await?;
        let Some(json) = response.unknown_tagged_fields.get(REPORT_TAG) else {
            return Ok(None);
        };
        let warn_unreadable = |error: &serde_json::Error| {
            purlin_base::warn!(node = %broker.id, %error, "cannot read a health report; upgrade this tool");
        };
        Ok(serde_json::from_slice(json).inspect_err(warn_unreadable).ok())
    }

    /// Asks whether nodes can be stopped safely. The query and the returned reply are JSON. Kafka
    /// and older releases give no reply.
    pub async fn stop_check(
        self,
        query: &(impl serde::Serialize + Sync),
    ) -> Result<Option<Vec<u8>>, Error> {
        // The client may be connected to a node that has lost the quorum. The refresh makes it ask
        // a node of the majority instead, if there is a majority.
        self.cluster.refresh(Some(&[])).await?;
        let request = command(STOP_TAG, query);
        let response = self.cluster.ask_any(&request).await?;
        let message = response.error_message.as_deref();
        check("the stop check".to_owned(), response.error_code, message)?;
        Ok(response.unknown_tagged_fields.get(STOP_TAG).map(|json| json.to_vec()))
    }

    /// The `min.insync.replicas` of those topics for which it is set, on the topic or as a dynamic
    /// default of the cluster.
    pub async fn configured_min_isr(self, topics: &[&str]) -> Result<BTreeMap<String, i32>, Error> {
        let mut minimums = BTreeMap::new();
        for names in topics.chunks(TOPICS_PER_REQUEST) {
            let request = describe_configs(TOPIC_RESOURCE, names, Some(&["min.insync.replicas"]));
            let response = self.cluster.ask_any(&request).await?;
            for result in &response.results {
                if result.error_code == ErrorCode::UnknownTopicOrPartition {
                    continue;
                }
                let name = result.resource_name.to_string();
                let what = format!("the settings of topic '{name}'");
                check(what, result.error_code, result.error_message.as_deref())?;
                let minimum = (result.configs.first())
                    .filter(|config| {
                        matches!(source_name(config.config_source), "topic" | "cluster")
                    })
                    .and_then(|config| config.value.as_ref()?.parse::<i32>().ok());
                if let Some(minimum) = minimum {
                    minimums.insert(name, minimum);
                }
            }
        }
        Ok(minimums)
    }
}
