//! ApiVersions: lists the APIs that this broker serves, with their versions (KIP-35, KIP-511,
//! KIP-584, KIP-1242).

use crate::kafka::broker::Broker;
use crate::kafka::call::Call;
use crate::kafka::outcome::ResponseFrame;
use purlin_base::protocol::messages::api_versions::{
    ApiVersion, ApiVersionsRequest, ApiVersionsResponse, FinalizedFeatureKey, SupportedFeatureKey,
};
use purlin_base::protocol::messages::{SERVED, ServedApi};
use purlin_base::protocol::{ApiKey, ErrorCode, Str};
use purlin_base::types::NodeId;
use purlin_base::types::version::{FEATURE_NAME, MetadataVersion};

/// Clients since this version can read a supported feature whose lowest level is 0; older Java
/// clients fail on it and lose the connection (KAFKA-17011).
const FEATURES_FROM_ZERO_SINCE: i16 = 4;

/// The feature from which clients learn that they may use the transaction protocol of KIP-890,
/// which is always served.
const TRANSACTION_VERSION: (&str, i16) = ("transaction.version", 2);

/// The feature that stands for KIP-848 groups, which are always served.
const GROUP_VERSION: (&str, i16) = ("group.version", 1);

/// The feature that stands for share groups with dead-letter topics, which are always served.
const SHARE_VERSION: (&str, i16) = ("share.version", 2);

/// The feature that stands for streams groups, which are always served.
const STREAMS_VERSION: (&str, i16) = ("streams.version", 1);

/// The features that are not stored, because each is always at this level.
pub(super) const FIXED_FEATURES: [(&str, i16); 4] =
    [TRANSACTION_VERSION, GROUP_VERSION, SHARE_VERSION, STREAMS_VERSION];

/// The characters that a client's software name or version may contain, but not begin or end with.
const INNER_CHARACTERS: [char; 2] = ['-', '.'];

/// Responds to an ApiVersions request whose version is too new, without reading its body. The
/// response uses version 0, which every client can read, and lists only the versions of
/// ApiVersions.
pub(in crate::kafka) fn refuse_version(call: &Call) -> ResponseFrame {
    let versions = SERVED.iter().filter(|api| api.key == ApiKey::ApiVersions);
    let response = ApiVersionsResponse {
        error_code: ErrorCode::UnsupportedVersion,
        api_keys: versions.map(row).collect(),
        ..Default::default()
    };
    let oldest = Call { version: 0, ..call.clone() };
    oldest.response::<ApiVersionsRequest>(&response)
}

/// Handles the request.
pub(in crate::kafka) async fn handle(
    broker: &Broker,
    call: &Call,
    request: ApiVersionsRequest,
) -> ApiVersionsResponse {
    let refusal = |error_code| ApiVersionsResponse { error_code, ..Default::default() };
    let names_software = is_software_name(&request.client_software_name)
        && is_software_name(&request.client_software_version);
    let names_node = request.node_id != NodeId::NONE;
    if (call.version >= 3 && !names_software) || request.cluster_id.is_some() != names_node {
        return refusal(ErrorCode::InvalidRequest);
    }
    if names_software {
        call.trace.software(&request.client_software_name, &request.client_software_version);
    }
    let image = broker.context.metadata.image();
    if let Some(cluster) = &request.cluster_id
        && (cluster.as_str() != image.cluster_id().to_string()
            || request.node_id != broker.context.node_id)
    {
        return refusal(ErrorCode::RebootstrapRequired);
    }
    let features = image.state().features().chain(FIXED_FEATURES);
    let finalized: Vec<_> = features.map(finalized_feature).collect();
    ApiVersionsResponse {
        api_keys: SERVED.iter().map(row).collect(),
        supported_features: supported_features(call.version),
        finalized_features_epoch: i64::try_from(image.applied_count()).unwrap_or(i64::MAX),
        finalized_features: finalized,
        ..Default::default()
    }
}

fn row(api: &ServedApi) -> ApiVersion {
    ApiVersion {
        api_key: api.key.to_i16(),
        min_version: api.advertised_min,
        max_version: *api.versions.end(),
        ..Default::default()
    }
}

fn finalized_feature((name, level): (&str, i16)) -> FinalizedFeatureKey {
    FinalizedFeatureKey {
        name: Str::from(name),
        max_version_level: level,
        min_version_level: level,
        ..Default::default()
    }
}

/// The features that this binary supports, with their lowest and highest levels.
fn supported_features(version: i16) -> Vec<SupportedFeatureKey> {
    // Name, lowest and highest level.
    const FEATURES: [(&str, i16, i16); 5] = [
        (FEATURE_NAME, MetadataVersion::PREVIOUS.level(), MetadataVersion::LATEST.level()),
        (TRANSACTION_VERSION.0, 0, TRANSACTION_VERSION.1),
        (GROUP_VERSION.0, 0, GROUP_VERSION.1),
        (SHARE_VERSION.0, 0, SHARE_VERSION.1),
        (STREAMS_VERSION.0, 0, STREAMS_VERSION.1),
    ];
    FEATURES
        .iter()
        .filter(|(_, level_min, _)| *level_min > 0 || version >= FEATURES_FROM_ZERO_SINCE)
        .map(|(name, level_min, level_max)| SupportedFeatureKey {
            name: Str::from_static(name),
            min_version: *level_min,
            max_version: *level_max,
            ..Default::default()
        })
        .collect()
}

/// Whether `text` has only letters, digits, `-` and `.`, with a letter or digit at each end.
fn is_software_name(text: &str) -> bool {
    !text.is_empty()
        && !text.starts_with(INNER_CHARACTERS)
        && !text.ends_with(INNER_CHARACTERS)
        && text.chars().all(|c| c.is_ascii_alphanumeric() || INNER_CHARACTERS.contains(&c))
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::{Bytes, BytesMut};
    use purlin_base::protocol::header::decode_response;

    /// What librdkafka 2.0.2 asks of a broker before it enables a feature: API and the range of
    /// versions of which one must be advertised.
    type Need = (i16, i16, i16);
    const LIBRDKAFKA_2_0_2: [(&str, &[Need]); 7] = [
        ("MsgVer2", &[(0, 3, 3), (1, 4, 4)]),
        ("ApiVersion", &[(18, 0, 0)]),
        ("BrokerGroupCoordinator", &[(10, 0, 0)]),
        ("LZ4", &[(10, 0, 0)]),
        ("OffsetTime", &[(2, 1, 1)]),
        ("IdempotentProducer", &[(22, 0, 0)]),
        ("ZSTD", &[(0, 7, 7), (1, 10, 10)]),
    ];

    fn range(key: i16) -> Option<(i16, i16)> {
        let row = SERVED.iter().map(row).find(|row| row.api_key == key)?;
        Some((row.min_version, row.max_version))
    }

    #[test]
    fn trap_1_versions_advertising_produce_from_v3() {
        assert_eq!(range(0), Some((0, 13)));
        for (feature, needs) in LIBRDKAFKA_2_0_2 {
            for (key, from, to) in needs {
                let (min, max) = range(*key).expect("served");
                assert!(*from <= max && min <= *to, "{feature} needs API {key} {from}-{to}");
            }
        }
    }

    #[test]
    fn trap_1_versions_min_raised_above_what_old_clients_send() {
        // kafkajs takes the lower of its own maximum and ours, and never looks at our minimum.
        let kafkajs = [(0, 7), (1, 11), (3, 6), (2, 3), (10, 2), (19, 3), (22, 1)];
        for (key, newest) in kafkajs {
            let (min, max) = range(key).expect("served");
            assert!(min <= newest && newest <= max, "API {key}");
        }
    }

    #[test]
    fn trap_client_choices_librdkafka_2_0_old_maxima() {
        for (key, version) in [(1, 11), (3, 4), (2, 2), (19, 4)] {
            let (min, max) = range(key).expect("served");
            assert!(min <= version && version <= max, "API {key}");
        }
    }

    #[test]
    fn trap_1_versions_topic_id_apis_without_topic_id_metadata() {
        assert_eq!((range(0), range(1)), (Some((0, 13)), Some((4, 18))));
        assert_eq!(range(3), Some((0, 13)), "ids are told by Metadata 10 and later");
    }

    #[test]
    fn trap_1_telemetry_advertised_but_unimplemented() {
        assert_eq!((range(71), range(72)), (None, None));
    }

    #[test]
    fn trap_15_versions_api_versions_v99_closes_the_connection() {
        let call = Call {
            version: 99,
            correlation_id: 7,
            client_id: None,
            client_host: Str::EMPTY,
            frame_bytes: 0,
            referrals: Default::default(),
            shares: Default::default(),
            targets: Default::default(),
            conduct: Default::default(),
            cursors: None,
            connection: Default::default(),
            can_retry: false,
            session: std::sync::Arc::new(purlin_security::access::Session {
                principal: purlin_security::access::Principal::anonymous(),
                address: [127, 0, 0, 1].into(),
                listener: "PLAINTEXT".into(),
                groups: Default::default(),
            }),
            access: Default::default(),
            quotas: Default::default(),
            received_at: std::time::Instant::now(),
            trace: Default::default(),
        };
        let mut frame = BytesMut::new();
        for chunk in refuse_version(&call).chunks {
            frame.extend_from_slice(&chunk);
        }
        let body = Bytes::from(frame).slice(4..);
        let (header, response) =
            decode_response::<ApiVersionsRequest>(body, 0).expect("the layout of version 0");
        assert_eq!(header.correlation_id, 7);
        assert_eq!(response.error_code, ErrorCode::UnsupportedVersion);
        let [row] = &response.api_keys[..] else { panic!("one row: {response:?}") };
        assert_eq!((row.api_key, row.min_version, row.max_version), (18, 0, 5));
    }

    #[test]
    fn trap_1_versions_client_software_fields_not_validated() {
        for good in ["apache-kafka-java", "4.0.0", "a", "librdkafka"] {
            assert!(is_software_name(good), "{good}");
        }
        for bad in ["", "-a", "a-", ".1", "1.", "a b", "a_b", "ä"] {
            assert!(!is_software_name(bad), "{bad}");
        }
    }

    #[test]
    fn trap_1_versions_supported_feature_with_min_0_shown_to_old_clients() {
        assert!(supported_features(3).iter().all(|feature| feature.min_version > 0));
    }
}
