//! A token's groups in ACLs, on each port of two nodes, so that callers are also stated on the rpc port.

use super::raw::Raw;
use crate::common::cluster::Cluster;
use crate::common::commands::{finish, purlin_at};
use crate::common::pki::{TokenIssuer, replace};
use crate::common::ports::Ports;
use crate::common::rest::{JSON, Rest, RestResponse, exchange, simple};
use crate::common::shell::Output;
use crate::common::wait::eventually;
use crate::common::{Node, msg, now_ms, scratch};
use purlin_base::protocol::ErrorCode;
use serde_json::{Value, json};

struct TokenCluster {
    cluster: Cluster,
    issuer: TokenIssuer,
    /// Each node's HTTP port and registry.
    web: Vec<[Rest; 2]>,
    _ports: [Ports; 2],
    folder: tempfile::TempDir,
}

impl TokenCluster {
    fn start() -> Self {
        let folder = scratch("token-groups-");
        let issuer = TokenIssuer::new("k");
        let keys = replace(&folder.path().join("keys.json"), &issuer.jwks());
        let ports = [Ports::reserve(), Ports::reserve()];
        let mut nodes: Vec<Node> = Vec::new();
        let mut web = Vec::new();
        for (index, own) in ports.iter().enumerate() {
            let [http, registry, _] = own.addresses("127.0.0.1");
            let settings = format!(
                "purlin.security.protocol=SASL_PLAINTEXT authorizer.class.name=standard \
                 super.users=User:root sasl.oauthbearer.jwks.endpoint.url=file:{keys} \
                 purlin.oauthbearer.groups.claim.name=realm.groups offsets.topic.num.partitions=1 \
                 purlin.http.listener={http} purlin.schema.registry.listener={registry}"
            );
            let extra = settings.split(' ').map(|setting| format!("--set={setting}")).collect();
            let how = nodes
                .first()
                .map_or(vec!["init"], |first| vec!["join", "--seed", &first.ready().rpc]);
            let node =
                Node::in_dir(&folder.path().join(index.to_string())).flags(extra).start(&how);
            nodes.push(node);
            web.push([Rest(http), Rest(registry)]);
        }
        Self { cluster: Cluster::of(nodes), issuer, web, _ports: ports, folder }
    }

    fn token(&self, user: &str, groups: Value) -> String {
        self.issuer
            .sign(&json!({"sub": user, "exp": now_ms() / 1000 + 3600, "realm": {"groups": groups}}))
    }

    fn run_as(&self, token: &str, line: &str) -> Output {
        let mut command = purlin_at(&self.cluster.bootstrap(), &Vec::from_iter(line.split(' ')));
        command.args([
            "-X",
            "security.protocol=SASL_PLAINTEXT",
            "-X",
            "sasl.mechanism=OAUTHBEARER",
        ]);
        finish(command.args(["-X", &format!("sasl.oauthbearer.token={token}")]))
    }

    /// Runs a command as the super user, and returns all that it printed.
    fn exits(&self, code: i32, line: &str) -> String {
        let output = self.run_as(&self.token("root", Value::Null), line);
        assert_eq!(output.code, code, "{line}: {}", output.all());
        output.all()
    }

    /// Waits until each node's HTTP port and registry allow or refuse a write. Each node leads one of
    /// the partitions, and one of them the registry.
    #[track_caller]
    fn expect_writes(&self, token: &str, is_allowed: bool) {
        let expected = if is_allowed { 200 } else { 403 };
        for [http, registry] in &self.web {
            for partition in 0..2 {
                let line = format!("POST /v1/topics/t/records?partition={partition}");
                eventually(&line, || (call(http, token, &line, "x").0 == expected).then_some(()));
            }
            let register =
                || call(registry, token, "POST /subjects/t/versions", &simple("T").to_string());
            eventually("the registry", || (register().0 == expected).then_some(()));
        }
    }
}

fn call(port: &Rest, token: &str, line: &str, body: &str) -> RestResponse {
    let headers = format!("{JSON}authorization: Bearer {token}\r\n");
    exchange(&mut port.connect().expect("connects"), line, &headers, body).expect("a response")
}

fn log_in(raw: &mut Raw, token: &str) {
    assert_eq!(raw.handshake("OAUTHBEARER", 1).error_code, ErrorCode::None);
    let response = raw.authenticate(&format!("n,,\u{1}auth=Bearer {token}\u{1}\u{1}"));
    assert_eq!((response.error_code, response.auth_bytes.len()), (ErrorCode::None, 0));
}

fn sees_topic(raw: &mut Raw) -> bool {
    !raw.call(&msg!(metadata::MetadataRequest { topics: None }), 12).topics.is_empty()
}

#[test]
#[ignore = "tests/tier long"]
fn a_tokens_groups_hold_on_every_port_once_the_setting_is_on() {
    let site = TokenCluster::start();
    eventually("both nodes", || {
        site.run_as(&site.token("root", Value::Null), "topic create both -p 1 -r 2")
            .success
            .then_some(())
    });
    site.exits(0, "topic create t -p 2 -r 1");
    let added =
        site.exits(0, "acl add --user-group /shop/devs --operation read,write -t t --subject t");
    assert!(
        added.contains("Group:/shop/devs") && added.contains("purlin.acl.groups.enable=true"),
        "{added}"
    );
    site.exits(0, "acl add --user-group interns --deny --operation write -t t --subject t");
    site.exits(0, "acl add --user bob --operation write -t t --subject t");
    site.exits(0, "acl add --user bob --operation read --subject t");
    let developer = site.token("ann", json!(["/shop/devs"]));
    let intern = site.token("bob", json!("interns,other"));
    let check = "acl check --user ann --user-group /shop/devs --operation write -t t";
    let mut open = Raw::connect(site.cluster.nodes()[0].bootstrap());
    log_in(&mut open, &developer);

    site.expect_writes(&intern, true);
    site.expect_writes(&developer, false);
    assert!(!sees_topic(&mut open) && site.exits(1, check).contains("match nobody"));

    site.exits(0, "cluster config set purlin.acl.groups.enable=true");
    site.expect_writes(&developer, true);
    site.expect_writes(&intern, false);
    assert!(sees_topic(&mut open) && site.exits(0, check).contains("Group:/shop/devs"));
    assert!(site.exits(1, &format!("{check} --user-group interns")).contains("Deny"));
    // The same user at the same address must not get the client that its other token has left.
    let namesake = site.token("ann", json!(["/other/devs"]));
    for [http, registry] in &site.web {
        assert_eq!(call(http, &developer, "GET /topics", "").ok(), json!(["t"]));
        assert_eq!(call(http, &namesake, "GET /topics", "").ok(), json!([]));
        assert_eq!(call(registry, &developer, "GET /subjects", "").ok(), json!(["t"]));
        assert_eq!(call(registry, &namesake, "GET /subjects", "").ok(), json!([]));
        call(http, &developer, "GET /v1/topics/t/records?offset=earliest", "").ok();
    }
    log_in(&mut open, &namesake);
    assert!(!sees_topic(&mut open), "a re-authentication is a login");

    // Bob's own Allow counts, unless his token's groups cannot be read.
    site.expect_writes(&site.token("bob", Value::Null), true);
    site.expect_writes(&site.token("bob", json!({"interns": true})), false);
    site.exits(0, "user group add interns ann");
    site.expect_writes(&developer, false);

    assert_a_consumer_instance_follows_its_callers_token(&site);
    assert_a_pipeline_has_its_tokens_groups(&site);
    assert_long_tokens_work_or_are_explained(&site);
}

fn assert_a_consumer_instance_follows_its_callers_token(site: &TokenCluster) {
    site.exits(0, "acl add --user-group readers --operation read -g c");
    let [http, _] = &site.web[1];
    let first = site.token("dee", json!(["readers"]));
    let renewed = site.token("dee", json!(["readers", "/shop/devs"]));
    let send = |token: &str, line: &str, body: Value| {
        let headers =
            format!("content-type: application/json\r\nauthorization: Bearer {token}\r\n");
        let body = if body.is_null() { String::new() } else { body.to_string() };
        exchange(&mut http.connect().expect("connects"), line, &headers, &body).expect("a response")
    };
    let settings = json!({"name": "i", "auto.offset.reset": "earliest"});
    eventually("the instance", || {
        (send(&first, "POST /consumers/c", settings.clone()).0 == 200).then_some(())
    });
    let subscribed =
        send(&renewed, "POST /consumers/c/instances/i/subscription", json!({"topics": ["t"]}));
    assert_eq!(subscribed.0, 204, "{subscribed:?}");
    let poll = |token| send(token, "GET /consumers/c/instances/i/records?timeout=500", Value::Null);
    eventually("records", || (poll(&renewed).ok() != json!([])).then_some(()));
    assert_eq!(poll(&first).0, 403);
}

fn assert_a_pipeline_has_its_tokens_groups(site: &TokenCluster) {
    let pipeline = "name = 'copy'\n[source]\ntype = 'topic'\ntopic = 't'\n[sink]\ntype = 'topic'\ntopic = 'both'";
    let run = format!(
        "connect run {} --exit-at-end",
        replace(&site.folder.path().join("copy.toml"), pipeline)
    );
    site.exits(
        0,
        "acl add --user-group etl --operation all -t * -g * --transactional-id * --cluster",
    );
    assert!(!site.run_as(&site.token("job", json!([])), &run).success);
    let output = site.run_as(&site.token("job", json!(["etl"])), &run);
    assert!(output.success, "{}", output.all());
}

fn assert_long_tokens_work_or_are_explained(site: &TokenCluster) {
    let many = |count: usize| {
        Vec::from_iter((0..count).map(|n| format!("{n:036}")).chain(["/shop/devs".into()]))
    };
    let long = site.token("cy", json!(many(700)));
    site.expect_writes(&long, true);
    let refusal = call(&site.web[0][1], &site.token("cy", json!(many(1000))), "GET /subjects", "");
    assert!(refusal.fails(401).contains("fewer groups"));
    let mut raw = Raw::connect(site.cluster.nodes()[0].bootstrap());
    raw.handshake("OAUTHBEARER", 1);
    assert_eq!(raw.bare(&long), None);
    eventually("the cause", || {
        site.cluster.logs().contains("raise sasl.server.max.receive.size").then_some(())
    });
}
