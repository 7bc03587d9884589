//! A user sees only what the ACLs allow, in every view.

use super::{batch, column, json_of};
use crate::common::commands::{finish, purlin_at};
use crate::common::direct::PRODUCE_VERSION;
use crate::common::wait::eventually;
use crate::isolation::tenant_node::{PASSWORD, TenantNode};
use serde_json::{Value, json};

fn as_user(site: &TenantNode, user: &str, line: &str) -> Value {
    let mut command = purlin_at(site.node.bootstrap(), &Vec::from_iter(line.split(' ')));
    for setting in [
        "security.protocol=SASL_PLAINTEXT".to_owned(),
        "sasl.mechanism=PLAIN".to_owned(),
        format!("sasl.username={user}"),
        format!("sasl.password={PASSWORD}"),
        format!("client.id={user}-tool"),
    ] {
        command.args(["-X", &setting]);
    }
    let output = finish(command.args(["-o", "json"]));
    assert!(output.success, "{line}: {}", output.all());
    json_of(&output)
}

#[test]
fn a_tenant_sees_its_own_topics_groups_clients_requests_and_events() {
    let site = TenantNode::start(&[]);
    site.run("topic create eve-orders secret-pay watched -p 2");
    site.run("acl add --user eve --operation describe --topic watched");
    site.run("topic alter secret-pay --yes -c retention.ms=987654321");
    site.run("topic alter watched --yes -c retention.ms=987654321");

    // The skew of this topic is visible with Describe, but its key needs Read.
    let mut root = site.login("root");
    let request = batch("watched", 0, 900, |_| Some("secret-key".to_owned()));
    for _ in 0..6 {
        eventually("an accepted write", || {
            let response = root.call(&request, PRODUCE_VERSION);
            response.responses[0].partition_responses[0].error_code.is_ok().then_some(())
        });
    }
    site.run("quota set --default-user producer_byte_rate=10K");
    for (user, topic, group) in
        [("root", "secret-pay", "secret-app"), ("eve", "eve-orders", "eve-app")]
    {
        let mut client = site.login(user);
        let request = batch(topic, 0, 150, |_| None);
        eventually("a throttled write", || {
            (client.call(&request, PRODUCE_VERSION).throttle_time_ms > 0).then_some(())
        });
        as_user(&site, user, &format!("consume {topic} -g {group} --from-beginning -n 1"));
    }

    let views = ["top", "client list", "cluster slow --limit 1000", "cluster events"];
    for line in views {
        let all = as_user(&site, "root", line).to_string();
        assert!(all.contains("secret-") && all.contains("eve-"), "{line}: {all}");
        let own = as_user(&site, "eve", line).to_string();
        assert!(own.contains("eve-"), "{line}: {own}");
        for hidden in ["secret-", "root", "987654321", "__consumer_offsets"] {
            assert!(!own.contains(hidden), "{line} shows {hidden}: {own}");
        }
    }

    let top = as_user(&site, "eve", "top");
    assert_eq!(column(&top["topics"], "topic"), ["watched", "eve-orders"]);
    assert_eq!(column(&top["groups"], "group"), ["eve-app"]);
    assert_eq!(top["others"]["topics"]["bytes_in"], 0.0);
    let hot = json!([{ "topic": "watched", "partition": 0, "share": 1.0, "key": null }]);
    assert_eq!(top["hot_partitions"], hot);
    let top = as_user(&site, "root", "top partitions --topic watched");
    assert_eq!(top["hot_partitions"][0]["key"]["key"], "secret-key");
}
