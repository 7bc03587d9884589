//! Several listeners, TLS and SASL, on one node that all cases share.

mod certificates;
mod groups;
mod raw;
mod sasl;
mod settings;
mod throttle;
mod tls;
mod tokens;

use crate::common::commands::{finish, purlin_at, well_text};
use crate::common::pki::{Authority, TokenIssuer, replace};
use crate::common::ports::Ports;
use crate::common::shell::Output;
use crate::common::wait::eventually;
use crate::common::{Node, NodeLocation, scratch};
use purlin_base::protocol::messages::describe_cluster::DescribeClusterRequest;
use purlin_base::protocol::messages::find_coordinator::FindCoordinatorRequest;
use purlin_base::protocol::messages::metadata::MetadataRequest;
use purlin_base::protocol::{ErrorCode, Str};
use raw::Raw;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::process::Command;

/// Not normalised by SASLprep, and full of separators.
const PASSWORD: &str = "p\u{aa}ss=w,\"o\\rd \u{2168}";

/// A node whose `--kafka` listener is PLAINTEXT. Only the users `alice` and `orders`, and anonymous
/// clients, may do anything.
struct ListenerNode {
    node: Node,
    /// SSL, with client certificates.
    mutual: String,
    /// SASL_SSL, with short sessions.
    secure: String,
    /// SASL_PLAINTEXT, with every mechanism.
    open: String,
    ca: Authority,
    issuer: TokenIssuer,
    provider: sasl::Provider,
    folder: tempfile::TempDir,
    _ports: Ports,
}

impl ListenerNode {
    fn start() -> Self {
        let (folder, ports) = (scratch("listeners-"), Ports::reserve());
        let [mutual, secure, open] = ports.addresses("127.0.0.1");
        let (ca, issuer) = (Authority::new(folder.path(), "ca"), TokenIssuer::new("first"));
        let provider = sasl::Provider::start(issuer.jwks(), issuer.token("orders", 3600));
        let settings = format!(
            "listeners=PLAINTEXT://:0,MUTUAL://{mutual},SASL_SSL://{secure},OPEN://{open}\n\
             advertised.listeners=OPEN://localhost:0\n\
             listener.security.protocol.map=MUTUAL:SSL,OPEN:SASL_PLAINTEXT\n\
             ssl.keystore.location={}\nssl.truststore.location={}\nssl.client.auth=required\n\
             ssl.principal.mapping.rules=RULE:OU=Tests,CN=([a-zA-Z]+)/$1/L\n\
             listener.name.sasl_ssl.connections.max.reauth.ms=6000\n\
             listener.name.open.purlin.sasl.plain.without.tls.enable=true\n\
             connection.failed.authentication.delay.ms=0\n\
             sasl.oauthbearer.jwks.endpoint.url={}/keys\n\
             sasl.oauthbearer.expected.audience=purlin\n\
             authorizer.class.name=standard\nsuper.users=User:ANONYMOUS;User:alice;User:orders\n",
            ca.issue("server"),
            ca.file,
            provider.url,
        );
        let file = replace(&folder.path().join("server.properties"), &settings);
        let location = NodeLocation::loopback(&folder.path().join("data"));
        let node = Node::at(location).flags(vec!["--config".to_owned(), file]).start(&["init"]);
        let site = Self { node, mutual, secure, open, ca, issuer, provider, folder, _ports: ports };
        for user in ["alice", "b,o=b"] {
            Raw::connect(site.node.bootstrap()).create_user(user, PASSWORD);
        }
        site
    }

    fn file(&self, name: &str, text: &str) -> String {
        replace(&self.folder.path().join(name), text)
    }

    /// The value of a series, such as `name{label="value"}`; 0 if it does not exist yet.
    fn metric(&self, series: &str) -> f64 {
        let page = self.node.admin_get("/metrics").1;
        let value = page.lines().find_map(|line| line.strip_prefix(series)?.trim().parse().ok());
        value.unwrap_or(0.0)
    }

    /// Runs `cause`, and waits for the counter to grow.
    fn counted<T>(&self, series: &str, cause: impl FnOnce() -> T) -> T {
        let before = self.metric(series);
        let result = cause();
        eventually(series, || (self.metric(series) > before).then_some(()));
        result
    }

    fn logs(&self, text: &str) {
        eventually(text, || self.node.log().contains(text).then_some(()));
    }
}

/// `purlin WORDS` with `-X` for each setting.
fn client(address: &str, words: &[&str], settings: &[&str]) -> Command {
    let mut command = purlin_at(address, words);
    command.args(["--connect-timeout", "30"]);
    command.args(settings.iter().flat_map(|setting| ["-X", setting]));
    command
}

/// Describes the topic `t`, which only authorised users may do.
fn describe(address: &str, settings: &[&str]) -> Output {
    finish(&mut client(address, &["topic", "describe", "t"], settings))
}

#[track_caller]
fn succeeds(output: &Output) {
    assert_eq!(output.code, 0, "{}", output.all());
}

#[track_caller]
fn fails(output: &Output, code: i32, cause: &str) {
    let said = output.all();
    assert!(output.code == code && said.contains(cause), "{}: {said}", output.code);
}

fn each_listener_gives_its_own_addresses(site: &ListenerNode) {
    let port = |address: &str| address.rsplit(':').next().and_then(|port| port.parse::<i32>().ok());
    let mut logged_in = Raw::connect(&site.open);
    logged_in.log_in("alice", PASSWORD);
    for (mut raw, host, address) in [
        (Raw::connect(site.node.bootstrap()), "127.0.0.1", site.node.bootstrap()),
        (logged_in, "localhost", site.open.as_str()),
    ] {
        let wanted = (Str::from(host), port(address).expect("a port"));
        let broker = raw.call(&MetadataRequest::default(), 9).brokers.remove(0);
        assert_eq!((broker.host, broker.port), wanted);
        let broker = raw.call(&DescribeClusterRequest::default(), 0).brokers.remove(0);
        assert_eq!((broker.host, broker.port), wanted);
        let find = FindCoordinatorRequest { key: "group".into(), ..Default::default() };
        let found = eventually("a coordinator", || {
            Some(raw.call(&find, 2)).filter(|found| found.error_code == ErrorCode::None)
        });
        assert_eq!((found.host, found.port), wanted);
    }
}

#[test]
fn listeners_encrypt_and_authenticate() {
    let site = ListenerNode::start();
    well_text(&mut client(site.node.bootstrap(), &["topic", "create", "t"], &[]));
    let in_turn: [fn(&ListenerNode); 11] = [
        each_listener_gives_its_own_addresses,
        tls::certificates_are_principals,
        tls::large_records_survive_encryption,
        tls::each_failure_has_a_message_and_a_metric,
        sasl::every_mechanism_logs_in,
        sasl::secrets_come_from_files_and_variables,
        sasl::each_failure_has_a_message_and_a_metric,
        sasl::clients_with_quirks_log_in,
        sasl::nothing_is_served_before_the_login,
        sasl::a_session_keeps_its_user,
        sasl::a_new_signing_key_is_fetched,
    ];
    std::thread::scope(|scope| {
        // These mostly wait.
        scope.spawn(|| sasl::a_silent_client_is_disconnected(&site));
        scope.spawn(|| sasl::the_native_client_renews_its_session(&site));
        // One failure must not hide the others.
        let fails =
            |case: &fn(&ListenerNode)| catch_unwind(AssertUnwindSafe(|| case(&site))).is_err();
        assert_eq!(in_turn.into_iter().filter(fails).count(), 0, "cases failed");
    });
    tls::certificates_are_reloaded(&site);
    let seen = site.node.log() + &site.node.admin_get("/metrics").1;
    assert!(!seen.contains("ss=w") && !seen.contains("eyJ0eXAi"), "a secret leaked:\n{seen}");
}
