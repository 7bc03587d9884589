//! A tenant sends random requests of every API and route. Nothing that belongs to others changes.

use super::tenant_node::{GROUP, TOPIC, TenantNode, set};
use crate::common::data::Chance;
use crate::common::fuzz::{Visitor, visit};
use crate::common::neighbours::registry;
use crate::common::ports::Ports;
use crate::common::rest::{response_in, simple, tunnelled};
use crate::common::share::{OK, Queue};
use crate::common::wait::{LIMIT, Wait};
use crate::common::wire::{Client, batch, create_request, idempotent, patched};
use crate::common::{msg, seed, setting};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use purlin_base::protocol::Request;
use purlin_base::protocol::messages::SERVED;
use purlin_base::protocol::sample::{Tape, Vocabulary};
use purlin_base::types::ProducerId;
use serde_json::{Value, json};
use std::io::Read as _;

/// In the others' records and schemas.
const SECRET: &str = "Confidential";

/// Each is a topic, a group, a transactional id and a subject.
const NAMES: &str =
    "eve-a eve-a eve-b eve-q theirs theirs their-q dlq.theirs new __consumer_offsets";
const VALUES: &str = "true true false 0 1 2 -1 1000 1048576 9223372036854775807 compact full zstd earliest dlq.theirs eve-a x";

const REGISTRY_ROUTES: &str = "/ /schemas/types /v1/metadata/id /v1/metadata/version /purlin/v1/url /purlin/v1/export \
    /purlin/v1/import /contexts /subjects /schemas /schemas/ids/# /schemas/ids/#/schema /schemas/ids/#/versions \
    /schemas/ids/#/subjects /schemas/guids/% /schemas/guids/%/ids /subjects/@ /subjects/@/versions /subjects/@/versions/# \
    /subjects/@/versions/#/schema /subjects/@/versions/#/referencedby /compatibility/subjects/@/versions \
    /compatibility/subjects/@/versions/# /config /config/@ /mode /mode/@ /contexts/.@/subjects/@/versions /mode/:.@:";

const CONSOLE_ROUTES: &str = "info permissions health nodes nodes/1/configs replicas topics topics/@ topics/@/configs \
    topics/@/records topics/@/groups groups group?id=@ share-groups share-group?id=@ dead-letters?id=@ subjects subject?name=@ transactions \
    transaction?id=@ transactions/hanging connectors users acls quotas";

/// `@` is a name, and `%` is her group or theirs. CURSOR and RECEIPT were issued to the others.
const HTTP_REQUESTS: &str = r#"POST /v1/topics/@/records hers
POST /v1/topics/@/records?input=jsonl {"topic":"@","key":"k","value":null}
POST /v1/topics/eve-a/records?schema=@ {}
GET /v1/topics/@/records?offset=earliest&decode=true
GET /v1/topics/@/records?after=CURSOR
POST /v1/queues/%/receive?topic=@
POST /v1/queues/%/ack {"accept":["RECEIPT"]}
POST /v1/queues/%/ack {"reject":["RECEIPT"]}
GET /topics
GET /topics/@
GET /topics/@/partitions/0/offsets
POST /topics/@ {"records":[{"value":"aGVycw=="}]}
POST /consumers/% {"name":"i","auto.offset.reset":"earliest"}
POST /consumers/%/instances/i/assignments {"partitions":[{"topic":"@","partition":0}]}
GET /consumers/%/instances/i/records?timeout=100
POST /consumers/%/instances/i/offsets {"offsets":[{"topic":"@","partition":0,"offset":1}]}
DELETE /consumers/%/instances/i"#;

const BINARY_RECORDS: &str = "Content-Type: application/vnd.kafka.binary.v2+json";
const CONSUMER_JSON: &str = "Content-Type: application/vnd.kafka.v2+json";

fn words(text: &str) -> Vec<String> {
    text.split(' ').map(str::to_owned).collect()
}

fn configs(client: &mut Client, resource_type: i8, name: &str) -> Vec<(String, String)> {
    let resources = vec![msg!(describe_configs::DescribeConfigsResource {
        resource_type,
        resource_name: name.into(),
        configuration_keys: None
    })];
    let row = client
        .call(&msg!(describe_configs::DescribeConfigsRequest { resources }), 4)
        .results
        .remove(0);
    assert!(!row.configs.is_empty(), "{row:?}");
    row.configs.iter().map(|it| (it.name.to_string(), format!("{:?}", it.value))).collect()
}

fn topics(client: &mut Client) -> Vec<(String, [u8; 16], usize)> {
    let topics = client.call(&msg!(metadata::MetadataRequest { topics: None }), 12).topics;
    topics
        .into_iter()
        .map(|it| (it.name.unwrap().to_string(), it.topic_id.0, it.partitions.len()))
        .collect()
}

/// Everything that is not hers.
fn others(site: &TenantNode) -> Vec<String> {
    let mut root = site.login("root");
    let commands = [
        "consume theirs -e -o jsonl --offset 0",
        "consume their-q -e -o jsonl --offset 0",
        "consume dlq.theirs -e --offset 0",
        "group describe theirs -o json",
        "group describe their-q -o json",
        "group list -o jsonl",
        "txn list -o jsonl",
        "acl list",
        "user list",
        "quota list",
        "schema list -o jsonl",
    ];
    // The age of a group's next record grows by itself.
    let without_age = |line: &str| match line.split_once("\"age_ms\":") {
        Some((before, age)) => {
            format!("{before}{}", age.trim_start().trim_start_matches(char::is_numeric))
        }
        None => line.to_owned(),
    };
    let mut facts =
        Vec::from_iter(commands.map(|line| site.run(line)).concat().lines().map(without_age));
    facts.extend(topics(&mut root).iter().map(|it| format!("{it:?}")));
    facts.retain(|it| !it.contains("\"eve-"));
    for (kind, name) in [
        (TOPIC, "theirs"),
        (TOPIC, "dlq.theirs"),
        (TOPIC, "__consumer_offsets"),
        (GROUP, "their-q"),
        (4, "1"),
    ] {
        facts.extend(configs(&mut root, kind, name).iter().map(|it| format!("{name} {it:?}")));
    }
    for path in [
        "/subjects/theirs/versions/latest",
        "/schemas/ids/1/schema",
        "/config",
        "/mode",
        "/config/theirs",
        "/mode/theirs",
    ] {
        facts.push(format!("{:?}", registry(&mut root, &format!("GET {path}"), &Value::Null)));
    }
    facts
}

struct Tenant<'a> {
    site: &'a TenantNode,
    client: Client,
    chance: Chance,
    config_names: Vec<String>,
}

impl Tenant<'_> {
    fn pick(&mut self, choices: &str) -> String {
        let mut choices = words(choices);
        choices.swap_remove(self.chance.below(choices.len() as u64) as usize)
    }

    fn vocabulary(&self, root: &mut Client) -> Vocabulary {
        let numbers = vec![
            ("session_timeout_ms", vec![6000]),
            ("_ms", vec![0, 50]),
            ("acks", vec![-1, 1]),
            ("bytes", vec![1, 100_000]),
            ("resource_type", vec![2, 2, 3, 4, 16, 32, 32]),
            ("validate_only", vec![0]),
            ("replication_factor", vec![-1, 1]),
            ("generation", vec![-1, -1, 0, 1]),
            ("producer_id", vec![-1, 0, 1, 2, 3, 1 << 62]),
            ("", vec![0, 0, 0, 0, 0, 0, 1, 1, -1, -1, 2, 3, i32::MAX.into()]),
        ];
        let mut all = Vocabulary { numbers, ..Vocabulary::default() };
        all.texts = vec![
            ("Config.name", self.config_names.clone()),
            ("Config.value", words(VALUES)),
            ("member_id", words("  m")),
            ("principal", words("User:eve User:*")),
            ("host", words("*")),
            ("Scram", words("root admin eve")),
            ("entity_type", words("user client-id")),
            ("regex", words(".* eve-.*")),
            ("", words(NAMES)),
        ];
        let mut batches =
            Vec::from_iter([0, 1, 1 << 62].map(|id| idempotent(ProducerId(id), 0, 0, 1)));
        // The same as transactional batches, and as control batches.
        for attributes in [0x10, 0x30] {
            batches.extend(Vec::from_iter(
                batches[..3].iter().map(|it| patched(it, 22, &[attributes])),
            ));
        }
        batches.extend(vec![batch(&["hers"]); 4]);
        all.bytes = vec![("records", batches)];
        all.ids = vec![("", topics(root).iter().map(|it| it.1).collect())];
        let bodies = [
            "",
            "x",
            "{}",
            r#""cancel""#,
            r#"{"start":{}}"#,
            r#"{"pin":{"topic":"theirs","pinned":true}}"#,
        ];
        let tags = [
            10_000, 10_001, 10_002, 10_003, 10_100, 10_101, 10_200, 10_300, 10_401, 10_500, 10_501,
        ];
        all.tags = vec![(
            "",
            tags.iter().flat_map(|tag| bodies.map(|body| (*tag, Bytes::from(body)))).collect(),
        )];
        all
    }

    /// Returns whether the node responded, and did not close the connection.
    fn call_kafka<R: Request>(&mut self, vocabulary: &Vocabulary, version: i16) -> bool {
        let bytes = Vec::from_iter((0..512).map(|_| self.chance.next() as u8));
        let request = R::sample(&mut Tape::new(&bytes).with(vocabulary), version);
        self.client.send(&request, version);
        let response = self.client.receive_frame();
        match &response {
            Some(frame) => {
                assert!(!String::from_utf8_lossy(frame).contains(SECRET), "{:?} {version}", R::KEY)
            }
            None => self.client = self.site.login("eve"),
        }
        response.is_some()
    }

    /// Returns how many changes were accepted.
    fn configure(&mut self) -> usize {
        let accepted = self.config_names.clone().into_iter().filter(|config| {
            let (name, value) = (self.pick("eve-b eve-q"), self.pick(VALUES));
            [TOPIC, GROUP]
                .into_iter()
                .any(|kind| set(&mut self.client, kind, &name, config, &value) == OK)
        });
        accepted.count()
    }

    fn call_registry(&mut self, guid: &str) {
        for route in REGISTRY_ROUTES.split(' ') {
            for method in ["GET", "POST", "PUT", "DELETE"] {
                let path = route
                    .replace('@', &self.pick(NAMES))
                    .replace('#', &self.pick("1 2 -1"))
                    .replace('%', guid);
                let line = format!(
                    "{method} {path}{}",
                    self.pick(" ?permanent=true ?force=true ?deleted=true ?subject=eve-a")
                );
                let mut body = simple(&self.pick("A B"));
                match (method, self.chance.below(4)) {
                    ("PUT", _) if route.contains("mode") => {
                        body = json!({ "mode": self.pick("IMPORT READONLY READWRITE READONLY_OVERRIDE") })
                    }
                    ("PUT", _) => body = json!({ "compatibility": self.pick("NONE FULL") }),
                    (_, 0) => body["id"] = self.pick("1 2 2147483647").parse().unwrap(),
                    (_, 1) => {
                        body["references"] =
                            json!([{ "name": "r", "subject": self.pick(NAMES), "version": 1 }])
                    }
                    _ => {}
                }
                let response = response_in(&self.client.call(&tunnelled(&line, &body), 1));
                assert!(!response.1.to_string().contains(SECRET), "{line}: {response:?}");
            }
        }
    }

    /// Returns how many requests succeeded.
    fn call_http(&mut self, address: &str, requests: &str) -> usize {
        let group = self.pick("eve-h eve-h theirs their-h");
        let succeeded = requests.lines().filter(|request| {
            let (first, second) = (self.pick(NAMES), self.pick(NAMES));
            let request =
                request.replacen('@', &first, 1).replace('@', &second).replace('%', &group);
            let parts = words(&request);
            let header = match parts[1].split('/').nth(1) {
                Some("topics") => BINARY_RECORDS.to_owned(),
                Some("consumers") => CONSUMER_JSON.to_owned(),
                _ => format!("Idempotency-Key: {}", self.chance.below(20)),
            };
            let (line, body) = (parts[..2].join(" "), parts[2..].concat());
            let (status, text) = self.site.call(address, "eve", &line, &header, &body);
            let leaks = text.contains(SECRET) || text.contains(&STANDARD.encode(SECRET));
            assert!(status != 500 && !leaks, "{request}: {status} {text}");
            status == 200
        });
        succeeded.count()
    }

    fn call_console(&mut self) {
        let pages = CONSOLE_ROUTES.split(' ').map(|it| format!("/api/v1/{it}"));
        for route in pages.chain(words("/ /metrics /healthz /readyz")) {
            let (status, body) = self.site.get("eve", &route.replace('@', &self.pick(NAMES)));
            assert!(status != 500 && !body.contains(SECRET), "{route}: {status} {body}");
        }
        let (topic, group, user) =
            (self.pick(NAMES), self.pick(NAMES), self.pick("root admin new"));
        let acls = json!({ "acls": [{ "permission": "Allow", "principal": "User:eve", "operation": "All", "resource_type": "Topic", "name": topic }] });
        for (path, body) in [
            (format!("topics/{topic}/search").as_str(), json!({})),
            ("actions/create-topic", json!({ "topic": topic })),
            ("actions/produce", json!({ "topic": topic, "value": "hers" })),
            (
                "actions/alter-topic",
                json!({ "topic": topic, "partitions": 2, "configs": { "retention.ms": "1" } }),
            ),
            ("actions/preview-offsets", json!({ "group": group, "to": "latest" })),
            (
                "actions/reset-offsets",
                json!({ "group": group, "offsets": [{ "topic": topic, "partition": 0, "offset": 1 }] }),
            ),
            ("actions/redrive", json!({ "group": group, "force": true })),
            ("actions/delete-group", json!({ "group": group })),
            ("actions/delete-topic", json!({ "topic": topic })),
            ("actions/create-user", json!({ "user": user })),
            ("actions/set-password", json!({ "user": user })),
            ("actions/delete-user", json!({ "user": user })),
            ("actions/add-acls", acls.clone()),
            ("actions/remove-acls", acls),
        ] {
            let ((status, mut rest), mut text) =
                (self.site.post("eve", path, &body), String::new());
            // TLS may end without its closing message.
            _ = rest.read_to_string(&mut text);
            assert!(status != 500 && !text.contains(SECRET), "{path}: {status} {text}");
        }
    }
}

struct Call<'a, 'b>(&'a mut Tenant<'b>, &'a Vocabulary, i16);

impl Visitor for Call<'_, '_> {
    type Output = bool;
    fn visit<R: Request>(self) -> bool {
        self.0.call_kafka::<R>(self.1, self.2)
    }
}

#[test]
#[ignore = "tests/tier long"]
fn random_requests_of_a_tenant_change_nothing_that_belongs_to_others() {
    send_random_requests(2);
}

#[test]
#[ignore = "tests/tier long"]
fn soak_many_random_requests_of_a_tenant() {
    send_random_requests(setting("PURLIN_TEST_TENANT_ROUNDS", 16));
}

fn send_random_requests(rounds: u64) {
    let ports = Ports::reserve();
    let [http, ..] = ports.addresses("127.0.0.1");
    let site = TenantNode::start(&[&format!("purlin.http.listener={http}")]);
    let mut root = site.login("root");
    site.feed(
        "produce theirs --create --transactional-id theirs",
        &format!("{SECRET}\n").repeat(3),
    );
    site.run("group seek theirs --topic theirs --to earliest");
    root.create_named("dlq.theirs", 1, &[("errors.deadletterqueue.group.enable", "true")]);
    let mut jobs = Queue {
        topic: root.create_named("their-q", 1, &[]),
        client: site.login("root"),
        group: "their-q".into(),
    };
    jobs.seek(0);
    jobs.produce(batch(&[SECRET]));
    jobs.expect_progress(0, 1);
    let issued = |line: &str, pointer: &str| {
        let (_, text) = site.call(&http, "root", line, "Accept: */*", "");
        let body: Value = serde_json::from_str(&text).unwrap();
        body.pointer(pointer).and_then(Value::as_str).expect(&text).to_owned()
    };
    let cursor = issued("GET /v1/topics/theirs/records?offset=earliest&limit=1&wait=30s", "/after");
    assert_eq!(set(&mut root, GROUP, "their-h", "share.auto.offset.reset", "earliest"), OK);
    let receive = "POST /v1/queues/their-h/receive?topic=their-q&wait=30s";
    let receipt = issued(receive, "/records/0/receipt");
    let has_left = || !site.run("group describe their-h -o json").contains("http-node");
    Wait::up_to(LIMIT).every_ms(1000).eventually("no member", || has_left().then_some(()));
    let http_requests = HTTP_REQUESTS.replace("CURSOR", &cursor).replace("RECEIPT", &receipt);
    let schema = registry(&mut root, "POST /subjects/theirs/versions", &simple(SECRET)).ok();
    assert_eq!(site.status_with("healthy"), "healthy");
    let before = others(&site);

    let listed = [TOPIC, GROUP]
        .map(|kind| configs(&mut root, kind, "their-q"))
        .concat()
        .into_iter()
        .map(|it| it.0);
    let config_names = listed
        .chain(words(
            "purlin.restore purlin.restored.from purlin.former.partitions purlin.drain \
             purlin.former.ends purlin.share.dead.letters.author",
        ))
        .collect();
    let mut eve = Tenant {
        site: &site,
        client: site.login("eve"),
        chance: Chance::new(seed::get(56)),
        config_names,
    };
    let (mut responded, mut configured) = (std::collections::BTreeSet::new(), 0);
    let (mut had_group, mut served) = (false, 0);
    for _ in 0..rounds {
        for name in ["eve-a", "eve-b", "eve-q"] {
            eve.client.call(&create_request(name, 1, &[]), 7);
        }
        configured += eve.configure();
        assert_eq!(site.status_with("status"), "healthy", "{}", site.run("cluster health"));
        served += (0..3).map(|_| eve.call_http(&http, &http_requests)).sum::<usize>();
        let vocabulary = eve.vocabulary(&mut root);
        for (number, api) in SERVED.iter().enumerate() {
            for version in api.versions.clone().cycle().take(20) {
                if visit(api.key, Call(&mut eve, &vocabulary, version))
                    .expect("every API is listed")
                {
                    responded.insert(number);
                }
            }
            let groups = root.call(&msg!(list_groups::ListGroupsRequest {}), 4).groups;
            had_group |= groups.iter().any(|it| it.group_id.starts_with("eve-"));
            // A SASL request leaves the connection in the middle of a login.
            eve.client = site.login("eve");
        }
        eve.call_registry(schema["guid"].as_str().unwrap());
        eve.call_console();
        assert_eq!(site.status_with("status"), "healthy", "{}", site.run("cluster health"));
    }
    assert_eq!(responded.len(), SERVED.len());
    assert!(configured > 0 && had_group && served > 0, "her own resources change");
    let after = others(&site);
    assert_eq!(before.iter().zip(&after).find(|it| it.0 != it.1), None);
    assert_eq!(before.len(), after.len());
    assert!(site.get("root", "/metrics").1.contains("purlin_panics_caught_total 0"));
    registry(&mut root, "POST /subjects/later/versions", &simple("Later")).id();
    registry(&mut root, "DELETE /subjects/theirs", &Value::Null).ok();
    site.feed("produce theirs --transactional-id theirs", "more\n");
    site.run(&format!("cluster backup {}", site.folder.path().join("backup").display()));
}
