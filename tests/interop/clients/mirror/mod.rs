//! Mirrors of Apache Kafka. The numbers are those of tests/support/mirror/README.md.

mod moving;
mod protocol;
mod zookeeper;

use crate::common::broker::apache_kafka_with;
use crate::common::mirror::{self, Pair, QUICK_CLEANER};
use crate::common::pki::Authority;
use crate::common::ports::Ports;
use crate::common::{Node, scratch};

/// One partition for each kind of coordinator.
pub const SMALL: &str = "offsets.topic.num.partitions=1\ntransaction.state.log.num.partitions=1\nshare.coordinator.state.topic.num.partitions=1\n";

fn target() -> Node {
    Node::init(&Vec::from_iter(
        SMALL
            .lines()
            .chain([
                "group.initial.rebalance.delay.ms=0",
                "group.consumer.session.timeout.ms=15000",
                "authorizer.class.name=standard",
                "super.users=User:ANONYMOUS",
            ])
            .flat_map(|it| ["--set", it]),
    ))
}

fn s18_tls_and_scram(pair: &Pair, secure: &str, authority: &Authority) {
    pair.run(r#"
        echo secret-number-2 >password
        for user in copier gone; do a user create $user --password-file password; soon says "$user .*256.*512" a user list; done
        a user set-password gone; a user delete gone; soon fails 'not exist' a user delete gone"#);
    let printed = pair.run(&format!(r#"
        exec 2>&1; cp {} ca.pem
        printf '%s\n' security.protocol=SASL_SSL sasl.mechanism=SCRAM-SHA-512 ssl.truststore.type=PEM ssl.truststore.location=ca.pem \
            'sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required username="copier" password="secret-number-2";' >login
        a topic create $T -p 1; put a 0; soon m create --from {secure} --from-config login --topic $T; m verify
        sed -i s/number-2/number-1/ login; fails AUTHENTICATION m update --from-config login; echo "$said"
        rm login ca.pem; put a 1; m promote; m describe; is '0 1' values b; add_user b copier"#, authority.file));
    assert!(!printed.contains("secret-number"));
}

/// Runs the shared scenarios of these names.
fn run_shared(source: &str, target: &Node, names: &[&str]) {
    let find = |name: &&str| mirror::SHARED.into_iter().find(|(known, _)| known == name);
    let chosen: Vec<_> = names.iter().map(|name| find(name).expect("a scenario")).collect();
    mirror::run_all(source, target.bootstrap(), &chosen);
}

/// These depend most on what the source stores. `cluster` runs all scenarios, with a Purlin source.
#[test]
fn records_transactions_groups_and_logins_are_copied_from_kafka() {
    let (ports, folder) = (Ports::reserve(), scratch("mirror-"));
    let ([secure, ..], authority) =
        (ports.addresses("127.0.0.1"), Authority::new(folder.path(), "ca"));
    let listeners = format!("PLAINTEXT://127.0.0.1:{{port}},SASL_SSL://{secure}");
    let settings = format!(
        "{SMALL}{QUICK_CLEANER}\nadvertised.listeners={listeners}\nlisteners={listeners},CONTROLLER://127.0.0.1:{{controller}}\n\
         listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SASL_SSL:SASL_SSL\n\
         ssl.keystore.type=PEM\nssl.keystore.location={}\nsasl.enabled.mechanisms=SCRAM-SHA-512\n\
         listener.name.sasl_ssl.scram-sha-512.sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required;\n",
        authority.issue("kafka")
    );
    let source = apache_kafka_with(&settings);
    let target = target();
    run_shared(source.bootstrap(), &target, &["s01", "s09", "s12", "s17", "queue"]);
    let pair = Pair::new(source.bootstrap(), target.bootstrap(), "s18");
    s18_tls_and_scram(&pair, &secure, &authority);
    assert!(!target.log().contains("secret-number"));
}

#[test]
fn soak_kafka_passes_the_shared_scenarios() {
    let mut source = apache_kafka_with(&format!("{SMALL}{QUICK_CLEANER}\n"));
    let mut target = target();
    mirror::run_all(source.bootstrap(), target.bootstrap(), &mirror::SHARED);
    let pair = Pair::new(source.bootstrap(), target.bootstrap(), "s13");
    mirror::s13_a_source_that_lost_its_tail_stops_the_copy(&pair, &mut source, || {
        target.kill_nine();
        target.restart();
    });
}

#[test]
fn s15_kafka_2_8_is_copied_and_old_formats_are_named() {
    let authorizer =
        "authorizer.class.name=kafka.security.authorizer.AclAuthorizer\nsuper.users=User:ANONYMOUS";
    let (old, target) =
        (zookeeper::OldKafka::start("interop/clients/mirror/old_kafka", authorizer), target());
    let kafka = old.bootstrap();
    let pair = Pair::new(&kafka, target.bootstrap(), "t");
    pair.run(r#"
        soon a topic create t -p 1; put a 0 1 2
        a topic create t0 -p 1 -c message.format.version=0.9.0; a topic create t1 -p 1 -c message.format.version=0.10.2
        seq 3 | a produce t0 -q --idempotence false; seq 3 | a produce t1 -q --idempotence false -z gzip
        a acl add --user alice --topic t --operation read; a acl add --user '*' --topic t --operation write --deny
        echo long-password >password; a user create alice --password-file password"#);
    crate::common::cluster::block_on(async {
        let cluster =
            crate::common::load::native::connect(&kafka, std::time::Duration::from_secs(60)).await;
        purlin_client_core::Admin::new(cluster)
            .commit("g", &[(("t".to_owned(), 0), purlin_base::types::Offset(2))].into())
            .await
            .unwrap();
    });
    pair.run(r#"
        for line in 't0-0 has the old message format 0' 't1-0 has the old message format 1' "password of user 'alice'" 'fences the source'; do says "$line" mirror --dry-run; done
        mirror; for magic in 0 1; do soon says "t$magic-0: the record at offset 0 has message format $magic" m describe; done
        says alice b acl list; [[ $said != *[Dd]eny* ]]; fails 'message format' m promote
        fails user:alice m promote --topic t; b user create alice --password-file password
        says 'log.message.timestamp.after.max.ms=9223372036854775807' m verify -t t; says 'after.max.ms +9223372036854775807' b topic describe t
        says "purlin acl add -b SOURCE --deny --user .\*. --operation Write --topic t" m promote --topic t; is '0 1 2' values b; is 2 position b g
        a cluster backup saved -t t; b cluster restore saved -t t --as offline; T=offline is '0 1 2' values b"#);
    run_shared(&kafka, &target, &["s02", "s16"]);
}
