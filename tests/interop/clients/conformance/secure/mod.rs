//! Third-party clients and Kafka's tools on three nodes that `--secure` set up.
//!
//! The programs here take `BOOTSTRAP CA MECHANISM USER SECRET TOPIC PAUSE_MS`. They produce the
//! numbers 0 to 9 with that pause, consume them in a group named after the topic, and print them.

use super::java::{CONSUMER, PRODUCER, java, tool, tool_well};
use crate::common::commands::{LIMIT, finish, well_text};
use crate::common::pki::{Authority, TokenIssuer, replace};
use crate::common::ports::Ports;
use crate::common::shell::run_well;
use crate::common::wait::eventually;
use crate::common::{Node, purlin, scratch, tools};
use std::process::Command;

const ACLS: &str = "org.apache.kafka.tools.AclCommand";
const CONFIGS: &str = "org.apache.kafka.tools.ConfigCommand";
const TOPICS: &str = "org.apache.kafka.tools.TopicCommand";
const SOURCES: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/tests/interop/clients/conformance/secure");
const PASSWORD: &str = "correct-horse";

struct SecureCluster {
    nodes: Vec<Node>,
    /// The first node's listener with sessions of 4 s, and the one for client certificates.
    short: String,
    mutual: String,
    /// The built-in CA, and `admin.properties` for librdkafka and for Java.
    ca: String,
    admin: String,
    java_admin: String,
    clients_ca: Authority,
    token: String,
    folder: tempfile::TempDir,
    _ports: Vec<Ports>,
}

impl SecureCluster {
    fn start() -> Self {
        let folder = scratch("secure-clients-");
        let path = |name: &str| folder.path().join(name);
        let (clients_ca, issuer) =
            (Authority::new(folder.path(), "clients"), TokenIssuer::new("key"));
        let jwks = replace(&path("keys.json"), &issuer.jwks());
        let ports: Vec<Ports> = (0..3).map(|_| Ports::reserve()).collect();
        let start = |index: usize, how: &[&str]| {
            let [short, mutual, _] = ports[index].addresses("127.0.0.1");
            let settings = [
                format!("listeners=SASL_SSL://:0,SHORT://{short},SSL://{mutual}"),
                "listener.security.protocol.map=SHORT:SASL_SSL".to_owned(),
                "listener.name.short.connections.max.reauth.ms=4000".to_owned(),
                "ssl.client.auth=required".to_owned(),
                format!("ssl.truststore.location={}", clients_ca.file),
                format!("sasl.oauthbearer.jwks.endpoint.url=file:{jwks}"),
                "sasl.oauthbearer.expected.audience=purlin".to_owned(),
                "group.initial.rebalance.delay.ms=0".to_owned(),
                "offsets.topic.num.partitions=3".to_owned(),
            ];
            let extra = settings.into_iter().flat_map(|one| ["--set".to_owned(), one]).collect();
            Node::in_dir(&path(&format!("d{index}"))).flags(extra).start(how)
        };
        let mut nodes = vec![start(0, &["init", "--secure"])];
        let admin = path("d0/admin.properties").display().to_string();
        for index in 1..3 {
            let token = well_text(purlin().args(["node", "token", "--command-config", &admin]));
            let seed = nodes[0].ready().rpc.clone();
            nodes.push(start(index, &["join", "--seed", &seed, "--token", token.trim()]));
        }
        let for_java = well_text(purlin().args(["config", "java", &admin]));
        let [short, mutual, _] = ports[0].addresses("127.0.0.1");
        Self {
            nodes,
            short,
            mutual,
            ca: path("d0/tls/ca.pem").display().to_string(),
            admin,
            java_admin: replace(&path("java-admin.properties"), &for_java),
            clients_ca,
            token: issuer.token("app", 3600),
            folder,
            _ports: ports,
        }
    }

    fn bootstrap(&self) -> &str {
        self.nodes[0].bootstrap()
    }

    fn file(&self, name: &str, text: &str) -> String {
        replace(&self.folder.path().join(name), text)
    }

    /// One of Kafka's tools, as the administrator.
    fn manage(&self, class: &str, words: &str) -> String {
        let mut all =
            vec!["--bootstrap-server", self.bootstrap(), "--command-config", &self.java_admin];
        all.extend(words.split(' '));
        tool_well(class, &all)
    }

    fn topic(&self, name: &str) -> String {
        let topic = format!("app-{name}");
        let words = ["topic", "create", &topic, "-p", "3", "--command-config", &self.admin];
        well_text(purlin().args(words));
        topic
    }

    /// The settings of the user `app`, with librdkafka's keys.
    fn login(&self, mechanism: &str, password: &str) -> String {
        format!(
            "security.protocol=SASL_SSL\nssl.ca.location={}\nsasl.mechanism={mechanism}\n\
             sasl.username=app\nsasl.password={password}\n",
            self.ca
        )
    }

    fn for_java(&self, name: &str, settings: &str) -> String {
        let file = self.file(&format!("{name}.properties"), settings);
        self.file(
            &format!("{name}-java.properties"),
            &well_text(purlin().args(["config", "java", &file])),
        )
    }

    fn numbers(&self) -> String {
        self.file("numbers", "0\n1\n2\n3\n4\n5\n6\n7\n8\n9\n")
    }
}

fn had<T>(result: Result<T, String>) -> T {
    result.unwrap_or_else(|error| panic!("{error}"))
}

fn prints_the_numbers(command: &mut Command) {
    let text = had(run_well(command, LIMIT)).text();
    let mut lines: Vec<&str> = text.lines().collect();
    lines.sort_unstable();
    assert_eq!(lines.concat(), "0123456789", "{command:?}");
}

fn kafkas_tools_create_a_user_with_acls_and_a_quota(site: &SecureCluster) {
    let user = "--entity-type users --entity-name app";
    for config in [
        format!("SCRAM-SHA-256=[password={PASSWORD}]"),
        format!("SCRAM-SHA-512=[iterations=8192,password={PASSWORD}]"),
        "producer_byte_rate=10000000".to_owned(),
    ] {
        site.manage(CONFIGS, &format!("--alter {user} --add-config {config}"));
    }
    eventually("the user's settings", || {
        let said = site.manage(CONFIGS, &format!("--describe {user}"));
        let wanted = ["SCRAM-SHA-512=iterations=8192", "SCRAM-SHA-256", "producer_byte_rate"];
        wanted.iter().all(|one| said.contains(one)).then_some(())
    });
    site.manage(
        ACLS,
        "--add --allow-principal User:app --allow-principal User:OU=Tests,CN=app --producer \
         --consumer --topic app- --group app- --resource-pattern-type prefixed",
    );
    eventually("the ACLs", || {
        site.manage(ACLS, "--list").contains("User:app, host=*, operation=WRITE").then_some(())
    });
}

fn kcat(site: &SecureCluster) {
    let run = |file: &str| {
        let mut command = Command::new(had(tools::kcat()));
        command.args(["-q", "-F", file, "-b", site.bootstrap()]);
        command
    };
    let listed = had(run_well(run(&site.admin).args(["-L", "-m", "30"]), LIMIT)).text();
    assert!(listed.contains("3 brokers"), "{listed}");
    for mechanism in ["SCRAM-SHA-256", "SCRAM-SHA-512", "PLAIN"] {
        let topic = site.topic(&format!("kcat-{mechanism}"));
        let file = site.file("kcat.properties", &site.login(mechanism, PASSWORD));
        had(run_well(run(&file).args(["-P", "-t", &topic, "-l", &site.numbers()]), LIMIT));
        prints_the_numbers(run(&file).args(["-C", "-t", &topic, "-c", "10"]));
    }
    let wrong = site.file("kcat.properties", &site.login("SCRAM-SHA-256", "guess"));
    eventually("kcat's error", || {
        let said = finish(run(&wrong).args(["-L", "-m", "1", "-d", "security"])).all();
        said.contains("wrong user name or password").then_some(())
    });
}

fn java_clients(site: &SecureCluster) {
    let url = format!("file:{}", site.file("token", &site.token));
    let bearer = site.login("OAUTHBEARER", "") + "sasl.oauthbearer.token.endpoint.url=" + &url;
    let certificate = format!(
        "security.protocol=SSL\nssl.ca.location={}\nssl.certificate.location={}\n",
        site.ca,
        site.clients_ca.issue("app")
    );
    let topic = site.topic("java");
    let mutual = site.for_java("mutual", &certificate);
    let target_args = ["--bootstrap-server", &site.mutual, "--topic", &topic];
    tool_well(
        PRODUCER,
        &[&target_args[..], &["--command-config", &mutual, "<", &site.numbers()]].concat(),
    );
    // The URL of the token has to be allowed for the whole JVM.
    let mut consumer = had(java(CONSUMER));
    let allowed = format!("-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls={url}");
    consumer.env("JAVA_TOOL_OPTIONS", allowed);
    consumer.args(["--bootstrap-server", &site.short, "--topic", &topic]);
    consumer.args(["--command-config", &site.for_java("bearer", &bearer)]);
    prints_the_numbers(consumer.args([
        "--group",
        &topic,
        "--from-beginning",
        "--max-messages",
        "10",
    ]));

    let list = |mechanism, password| {
        let file = site.for_java("password", &site.login(mechanism, password));
        tool(TOPICS, &["--bootstrap-server", site.bootstrap(), "--command-config", &file, "--list"])
            .all()
    };
    for mechanism in ["SCRAM-SHA-512", "PLAIN"] {
        let listed = list(mechanism, PASSWORD);
        assert!(listed.contains(&topic) && !listed.contains("__consumer_offsets"), "{listed}");
    }
    let refused = list("SCRAM-SHA-256", "guess");
    assert!(refused.contains("wrong user name or password"), "{refused}");
}

/// Runs a program once per mechanism. The first run outlasts its sessions.
fn program(site: &SecureCluster, name: &str, command: impl Fn() -> Command, mechanisms: &[&str]) {
    for (index, mechanism) in mechanisms.iter().enumerate() {
        let topic = site.topic(&format!("{name}-{mechanism}"));
        let secret = if *mechanism == "OAUTHBEARER" { &site.token } else { PASSWORD };
        let renews = index == 0 && mechanisms.len() > 1;
        let (address, pause) = if renews { (&*site.short, "500") } else { (site.bootstrap(), "0") };
        prints_the_numbers(
            command().args([address, &site.ca, mechanism, "app", secret, &topic, pause]),
        );
    }
}

pub fn every_client_logs_in() {
    let (python, modules) = (had(tools::kafka_python()), had(tools::kafkajs()));
    let franz = had(tools::franz_go_program("secure", "conformance/secure/client.go"));
    let site = &SecureCluster::start();
    kafkas_tools_create_a_user_with_acls_and_a_quota(site);
    let python = |library: &str| {
        let mut command = Command::new(&python);
        command.arg(format!("{SOURCES}/client.py")).arg(library);
        command
    };
    let node = || {
        let mut command = Command::new("node");
        command.arg(format!("{SOURCES}/client.js")).env("NODE_PATH", modules.join("node_modules"));
        command
    };
    let all = ["SCRAM-SHA-256", "SCRAM-SHA-512", "PLAIN", "OAUTHBEARER"];
    // kcat shows librdkafka's other mechanisms.
    let [of_librdkafka, of_kafkajs]: [&[&str]; 2] = if crate::runs_every_combination() {
        [&all, &all]
    } else {
        [&["SCRAM-SHA-256", "OAUTHBEARER"], &["SCRAM-SHA-256", "PLAIN"]]
    };
    std::thread::scope(|scope| {
        scope.spawn(|| program(site, "librdkafka", || python("librdkafka"), of_librdkafka));
        scope.spawn(|| program(site, "kafkajs", node, of_kafkajs));
        scope.spawn(|| program(site, "franz", || Command::new(&franz), &all));
        program(site, "python", || python("kafka-python"), &["SCRAM-SHA-512"]);
        kcat(site);
        java_clients(site);
    });

    site.manage(ACLS, "--remove --force --topic app- --resource-pattern-type prefixed");
    let file = site.file("app.properties", &site.login("PLAIN", PASSWORD));
    let words =
        ["topic", "describe", "app-java", "-b", site.bootstrap(), "--command-config", &file];
    let is_denied = || finish(purlin().args(words)).all().contains("TOPIC_AUTHORIZATION_FAILED");
    eventually("the revocation", || is_denied().then_some(()));
}
