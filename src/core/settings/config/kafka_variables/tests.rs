//! Kafka's variables, as a start of the image resolves and saves them.

use super::KafkaFiles;
use crate::Owner;
use crate::config::{
    Image, KnownBrokerKeys, NodeFlags, ResolvedSettings, SAVED_SETTINGS_FILE, Sources, StartMode,
};
use std::path::Path;

/// Starts as the image does, with `NAME=VALUE` words, and saves what a node would.
fn start(dir: &Path, variables: &str) -> ResolvedSettings {
    start_beside(dir, variables, &[])
}

/// As [`start`], in a container that has these files of Kafka's settings.
fn start_beside(dir: &Path, variables: &str, files: &[&Path]) -> ResolvedSettings {
    let files = KafkaFiles(files.iter().map(|path| path.to_path_buf()).collect());
    let rows = crate::BROKER.iter().filter(|row| row.owner != Owner::Derived);
    let names: Vec<&str> = rows.map(|row| row.name()).collect();
    let check = |name: &str, value: &str| crate::broker(name).unwrap().check_setting(value);
    let known = KnownBrokerKeys { names: &names, check: &check };
    let variables = variables.split_whitespace().map(|pair| pair.split_once('=').unwrap());
    let variables = variables.map(|(name, value)| (name.to_owned(), value.to_owned()));
    let flags = NodeFlags { data_dir: Some(dir.to_owned()), ..NodeFlags::default() };
    let file = dir.join(SAVED_SETTINGS_FILE);
    let is_new = !file.exists();
    let mode = if is_new { StartMode::Init } else { StartMode::Start };
    let resolved = Sources::read(&flags, variables, known)
        .with_image(Some(Image { is_new }))
        .with_kafka_files(files)
        .merge(mode, known);
    let saved = if is_new {
        Some(resolved.config.render_saved_settings())
    } else {
        resolved.to_save.clone()
    };
    saved.into_iter().for_each(|text| std::fs::write(&file, text).unwrap());
    resolved
}

fn first_start(variables: &str) -> ResolvedSettings {
    start(tempfile::tempdir().unwrap().path(), variables)
}

fn assert_values(resolved: &ResolvedSettings, expected: &str) {
    assert!(resolved.problems.errors.is_empty(), "{:?}", resolved.problems.errors);
    let values = resolved.config.values();
    for (key, value) in expected.split_whitespace().map(|pair| pair.split_once('=').unwrap()) {
        assert_eq!(values.get(key).map_or("", String::as_str), value, "{key}");
    }
}

const VOTERS: &str = "KAFKA_CONTROLLER_QUORUM_VOTERS=3@c:9093,1@a:9093,2@b:9093";

#[test]
fn listeners_and_voters_become_addresses_and_seeds() {
    for (variables, expected, is_first) in [
        ("", "kafka=0.0.0.0:9092 advertise=localhost:0 rpc=0.0.0.0:9192 seed=", false),
        (
            &*format!(
                "{VOTERS} KAFKA_NODE_ID=2 KAFKA_LISTENERS=HOST://:9092,CONTROLLER://:9093,PLAINTEXT://:19092 \
                 KAFKA_ADVERTISED_LISTENERS=HOST://localhost:39092,PLAINTEXT://b:19092 \
                 KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=HOST:PLAINTEXT,CONTROLLER:PLAINTEXT"
            ),
            "listeners=PLAINTEXT://:19092,HOST://:9092 advertise=b:19092 rpc=0.0.0.0:9093 advertise-rpc=b:9093 \
             seed=a:9093,c:9093 node-id=2",
            false,
        ),
        (
            &format!("{VOTERS} KAFKA_BROKER_ID=1 KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://a:29092"),
            "listeners=PLAINTEXT://0.0.0.0:29092 rpc=0.0.0.0:9093 seed=b:9093,c:9093",
            true,
        ),
        (
            &format!(
                "{VOTERS} KAFKA_NODE_ID=4 KAFKA_PROCESS_ROLES=broker KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://d:9092"
            ),
            "rpc=0.0.0.0:9192 advertise-rpc= seed=a:9093,b:9093,c:9093",
            false,
        ),
        (
            "KAFKA_CFG_NODE_ID=0 KAFKA_NODE_ID=7 KAFKA_CFG_CONTROLLER_QUORUM_BOOTSTRAP_SERVERS=b:9093,a:9093 \
             KAFKA_CFG_LISTENERS=PLAINTEXT://:9092,CONTROLLER://:9093 KAFKA_CFG_ADVERTISED_LISTENERS=PLAINTEXT://a:9092",
            "node-id=0 advertise-rpc=a:9093 seed=b:9093",
            true,
        ),
        ("KAFKA_CFG_LISTENERS=PLAINTEXT://:9092", "advertise=", false),
        (
            "KAFKA_ZOOKEEPER_CONNECT=z:2181 KAFKA_BROKER_ID=101 KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR=1",
            "seed=",
            false,
        ),
        (
            "KAFKA_ADVERTISED_HOST_NAME=h KAFKA_ADVERTISED_PORT=1",
            "kafka=0.0.0.0:9092 advertise=h:1",
            false,
        ),
        (
            "PURLIN_ADVERTISED_LISTENERS=PLAINTEXT://h:1 KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://k:9092",
            "advertise=h:1",
            false,
        ),
        (
            "PURLIN_LISTENERS=A://:29092,PLAINTEXT://:9092 PURLIN_LISTENER_SECURITY_PROTOCOL_MAP=A:PLAINTEXT",
            "kafka=0.0.0.0:29092",
            false,
        ),
    ] {
        let resolved = first_start(variables);
        assert_values(&resolved, expected);
        assert_eq!(
            resolved.config.broker.provisions().is_first_voter == Some(true),
            is_first,
            "{variables}"
        );
    }
}

#[test]
fn what_cannot_be_obeyed_is_an_error_if_it_matters_and_shows_no_password() {
    for variable in [
        "KAFKA_SSL_KEYSTORE_PASSWORD=hunter2",
        "KAFKA_SSL_KEYSTORE_TYPE=JKS",
        "KAFKA_LISTENER_NAME_HOST_PLAIN_SASL_JAAS_CONFIG=hunter2",
        "KAFKA_OPTS=-Djava.security.auth.login.config=/hunter2",
        "KAFKA_CLIENT_PASSWORDS=hunter2",
        "KAFKA_SSL_CLIENT_AUHT=required",
        "KAFKA_LOG_RETENTION_DAYS=30",
        "KAFKA_PROCESS_ROLES=controller",
        "KAFKA_CONTROLLER_QUORUM_VOTERS=one@a",
        "KAFKA_CREATE_TOPICS=orders:many:1",
        "KAFKA_MIN_INSYNC_REPLICAS=0",
        "KAFKA_ZOOKEEPER_CONNECT=z:2181 KAFKA_BROKER_ID=2",
        "KAFKA_ZOOKEEPER_CONNECT=z:2181 KAFKA_BROKER_ID=1 KAFKA_DEFAULT_REPLICATION_FACTOR=3",
    ] {
        let errors: Vec<_> =
            first_start(variable).problems.errors.iter().map(ToString::to_string).collect();
        let name = variable.split('=').next().unwrap();
        assert!(
            matches!(&errors[..], [only] if only.contains(name) && !only.contains("hunter2")),
            "{errors:?}"
        );
    }
    let secured = first_start(
        "KAFKA_INTER_BROKER_LISTENER_NAME=IN KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=IN:SSL",
    );
    assert!(secured.config.broker.provisions().secured_by.is_some());
    let usual = first_start(
        "KAFKA_HEAP_OPTS=-Xmx1G CLUSTER_ID=x KAFKA_SECURITY_INTER_BROKER_PROTOCOL=PLAINTEXT KAFKA_JMX_PORT=9101 \
         KAFKA_PORT=tcp://10.0.0.1:9092 KAFKA_PORT_9092_TCP_PORT=9092 KAFKA_SERVICE_HOST=10.0.0.1 KAFKA_NUM_PARTITIONS=",
    );
    assert_values(&usual, "num.partitions=");
    assert_eq!(usual.config.broker.provisions().secured_by, None);
    let ignored =
        "CLUSTER_ID, KAFKA_HEAP_OPTS, KAFKA_JMX_PORT, KAFKA_SECURITY_INTER_BROKER_PROTOCOL";
    assert_eq!(
        usual.problems.warnings,
        [format!("ignoring Kafka's variables that do not apply: {ignored}")]
    );
}

#[test]
fn what_kafka_starts_with_is_taken_unless_ignoring_it_does_harm() {
    const CLASSES: &str = "org.apache.kafka.coordinator.group.assignor";
    let resolved = first_start(&format!(
        "KAFKA_REPLICA_FETCH_MIN_BYTES=1 KAFKA_GROUP_CONSUMER_MIGRATION_POLICY=BIDIRECTIONAL \
         KAFKA_GROUP_CONSUMER_ASSIGNORS={CLASSES}.RangeAssignor,{CLASSES}.UniformAssignor \
         KAFKA_SSL_CLIENT_AUTH=REQUIRED KAFKA_LISTENER_NAME_PLAINTEXT_SSL_CLIENT_AUTH=Required \
         KAFKA_TRANSACTION_PARTITION_VERIFICATION_ENABLE=false \
         KAFKA_TRANSACTION_TWO_PHASE_COMMIT_ENABLE=FALSE KAFKA_SASL_LOGIN_RETRY_BACKOFF_MS=5 \
         KAFKA_LISTENER_NAME_PLAINTEXT_MAX_CONNECTIONS=5"
    ));
    assert_values(
        &resolved,
        "group.consumer.migration.policy=bidirectional group.consumer.assignors=range,uniform \
         ssl.client.auth=required listener.name.plaintext.ssl.client.auth=required",
    );
    for variable in [
        "KAFKA_GROUP_CONSUMER_MIGRATION_POLICY=SIDEWAYS",
        "KAFKA_GROUP_CONSUMER_ASSIGNORS=com.example.RangeAssignor",
        "KAFKA_TRANSACTION_TWO_PHASE_COMMIT_ENABLE=TRUE",
        "KAFKA_SASL_LOGIN_CLASS=com.example.Login",
        "KAFKA_LISTENER_NAME_PLAINTEXT_SSL_CIPHER_SUITES=TLS_AES_256_GCM_SHA384",
    ] {
        assert_eq!(first_start(variable).problems.errors.len(), 1, "{variable}");
    }
}

#[test]
fn topics_and_defaults_of_the_cluster_are_no_settings_of_the_node() {
    let resolved =
        first_start("KAFKA_MIN_INSYNC_REPLICAS=2 KAFKA_CREATE_TOPICS=a:3:1,b:1:2:compact");
    assert_values(&resolved, "min.insync.replicas=");
    let provisions = resolved.config.broker.provisions();
    assert_eq!(provisions.cluster_defaults.as_ref().unwrap()["min.insync.replicas"], "2");
    let topics = provisions
        .topics
        .iter()
        .map(|one| (&*one.name, one.partitions, one.replicas, one.cleanup_policy.as_deref()));
    assert_eq!(Vec::from_iter(topics), [("a", 3, 1, None), ("b", 1, 2, Some("compact"))]);
}

#[test]
fn a_node_of_this_release_follows_the_variables_and_an_older_one_ignores_them() {
    let new = tempfile::tempdir().unwrap();
    assert_values(
        &start(new.path(), "KAFKA_NUM_PARTITIONS=4 KAFKA_NODE_ID=5"),
        "num.partitions=4 node-id=5",
    );
    let later = start(new.path(), "KAFKA_LOG_RETENTION_MS=1 KAFKA_NODE_ID=6");
    assert_values(&later, "num.partitions= log.retention.ms=1 node-id=");
    assert!(later.problems.warnings[0].contains("num.partitions"));
    assert_values(&start(new.path(), ""), "log.retention.ms=");

    let old = tempfile::tempdir().unwrap();
    let saved =
        "kafka = \"0.0.0.0:9092\" # from flag\nadvertise = \"localhost:9092\" # from flag\n";
    std::fs::write(old.path().join(SAVED_SETTINGS_FILE), saved).unwrap();
    let resolved = start(old.path(), "KAFKA_LOG_RETENTION_MS=1 KAFKA_SSL_KEYSTORE_PASSWORD=x");
    assert_values(&resolved, "log.retention.ms= advertise=localhost:9092 admin=0.0.0.0:9644");
    assert!(resolved.problems.warnings[0].contains("PURLIN_LOG_RETENTION_MS"));
    let consent = "KAFKA_LOG_RETENTION_MS=1 PURLIN_PURLIN_KAFKA_VARIABLES_ENABLE=true";
    assert_values(&start(old.path(), consent), "log.retention.ms=1");
}

#[test]
fn a_new_node_reads_a_mounted_file_at_every_start_and_another_keeps_its_settings() {
    let [mount, new, old] = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let file = mount.path().join("server.properties");
    let text = "node.id=2\nlog.retention.ms=-1\nnum.partitions=3\nlog.dirs=/data\nssl.keystore.password=\n\
                controller.quorum.voters=1@a:9093,2@b:9093\nmin.insync.replicas=2\n";
    std::fs::write(&file, text).unwrap();
    let first = start_beside(new.path(), "KAFKA_NUM_PARTITIONS=5", &[&file]);
    assert_values(&first, "log.retention.ms=-1 num.partitions=5 node-id=2 seed=a:9093");
    assert_values(&start_beside(new.path(), "", &[&file]), "log.retention.ms=-1 num.partitions=3");
    assert_eq!(KafkaFiles(vec![file.clone()]).log_dirs(), [Path::new("/data")]);

    start(old.path(), "");
    let kept = start_beside(old.path(), "", &[&file]);
    assert_values(&kept, "log.retention.ms=");
    assert!(kept.problems.warnings[0].contains(super::PROPERTIES_VARIABLE));
    let consent = format!("{}={}", super::PROPERTIES_VARIABLE, file.display());
    assert_values(&start_beside(old.path(), &consent, &[&file]), "log.retention.ms=-1");

    // Without the file, the default retention would delete records.
    std::fs::remove_file(&file).unwrap();
    assert_eq!(start(new.path(), "").problems.errors.len(), 1);
    let consent = format!("{}=", super::PROPERTIES_VARIABLE);
    assert_values(&start(new.path(), &consent), "log.retention.ms=");
}

#[test]
fn a_new_node_refuses_files_that_it_cannot_follow() {
    let mount = tempfile::tempdir().unwrap();
    let file = |name: &str, text: &str| {
        let path = mount.path().join(name);
        std::fs::write(&path, text).unwrap();
        path
    };
    let plain = file("plain.properties", "num.partitions=3");
    let secret = file("secret.properties", "ssl.keystore.password=hunter2");
    let voters = file("voters.properties", "controller.quorum.voters=1@a:9093,2@b:9093");
    for (variables, files, cause) in [
        (String::new(), &[&*plain, &*voters][..], "name the one to read"),
        (String::new(), &[&*secret], "ssl.keystore.password"),
        (format!("PURLIN_CONFIG={}", voters.display()), &[&*voters], "names no other nodes"),
    ] {
        let resolved = start_beside(tempfile::tempdir().unwrap().path(), &variables, files);
        let errors = format!("{:?}", resolved.problems.errors);
        assert!(errors.contains(cause) && !errors.contains("hunter2"), "{errors}");
    }
}
