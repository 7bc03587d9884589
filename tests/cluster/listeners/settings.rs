//! Mistakes in listener and client settings.

use super::{client, fails, succeeds};
use crate::common::commands::{finish, well_text};
use crate::common::pki::{Authority, replace};
use crate::common::wait::eventually;
use crate::common::{Node, purlin, scratch};

#[test]
#[ignore = "tests/tier long"]
fn listener_mistakes_are_explained() {
    let folder = scratch("listeners-");
    let file = |name: &str, text: &str| replace(&folder.path().join(name), text);
    let ca = Authority::new(folder.path(), "ca");
    let tls = |path: &str| format!("listeners=SSL://:1\nssl.keystore.location={path}");
    let (good, other) = (ca.issue("good"), ca.issue("other"));
    let map = "listener.security.protocol.map=A:PLAINTEXT,B:PLAINTEXT";
    let cases = [
        ("listeners=9092".to_owned(), "NAME://HOST:PORT"),
        ("listeners=INSIDE://:1".to_owned(), "INSIDE has no security protocol"),
        ("listeners=SSL://:1,ssl://:2".to_owned(), "SSL occurs twice"),
        (format!("listeners=A://:1,B://127.0.0.1:1\n{map}"), "the same port"),
        (format!("listeners=A://:1\nadvertised.listeners=B://h:1\n{map}"), "B is not among"),
        (
            format!("listeners=A://:1\nadvertised.listeners=A://0.0.0.0:1\n{map}"),
            "cannot connect to",
        ),
        (
            format!("listeners=A://:1,B://:2\nadvertised.listeners=A://h:1,B://h:1\n{map}"),
            "same address",
        ),
        (
            "listeners=SSL://:1\nlistener.name.sl.ssl.client.auth=required".to_owned(),
            "no listener of",
        ),
        (
            "listeners=SSL://:1\nssl.client.auht=required".to_owned(),
            "did you mean 'ssl.client.auth'",
        ),
        (
            "listeners=SSL://:1\nlistener.name.ssl.ssl.client.auht=required".to_owned(),
            "listener.name.ssl.ssl.client.auht",
        ),
        ("listeners=SASL_PLAINTEXT://:1\nsasl.enabled.mechanisms=PLAIN".to_owned(), "unencrypted"),
        (
            "listeners=SASL_SSL://:1\nsasl.enabled.mechanisms=OAUTHBEARER".to_owned(),
            "jwks.endpoint",
        ),
        ("listeners=SSL://:1\nssl.principal.mapping.rules=RULE:(/x/".to_owned(), "bad pattern"),
        (tls(&good) + "\nssl.client.auth=required", "ssl.truststore.location"),
        (tls(&good) + "\nssl.key.location=" + &other, "does not match"),
        (tls(&ca.file), "PRIVATE KEY"),
        (tls("/nonexistent.pem"), "No such file"),
    ];
    let check =
        |text: &str| finish(purlin().args(["config", "check", &file("a.properties", text)]));
    for (text, cause) in cases {
        fails(&check(&text), 2, cause);
    }
    succeeds(&check(&tls(&good)));

    let mut show = purlin();
    show.args(["config", "show", "-o", "jsonl", "--kafka", "h:7"]);
    show.env("PURLIN_LISTENERS", "PLAINTEXT://:1,SSL://:2");
    let shown = well_text(show.env("PURLIN_LISTENER_NAME_SSL_SSL_CLIENT_AUTH", "requested"));
    assert!(shown.contains("PLAINTEXT://h:7,SSL://:2"), "{shown}");
    assert!(shown.contains("listener.name.ssl.ssl.client.auth"), "{shown}");
}

#[test]
#[ignore = "tests/tier long"]
fn client_mistakes_are_explained_without_secrets() {
    let folder = scratch("listeners-");
    for (text, cause) in [
        ("securty.protocol=SSL", "did you mean 'security.protocol'"),
        ("security.protocol=SASL_SSL\nsasl.pasword=hunter2", "did you mean 'sasl.password'"),
        ("sasl.password=hunter2", "security.protocol is not"),
        ("# note\nsasl.password hunter2", "line 2"),
        ("sasl.jaas.config=Module required password=\"hunter2", "malformed"),
        ("sasl.jaas.config=Module\nhunter2", "line 2"),
        ("security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN", "needs sasl.username"),
        ("security.protocol=SSL\nssl.key.pem=${env:PURLIN_UNSET}", "is not set"),
    ] {
        let file = replace(&folder.path().join("client.properties"), text);
        // Each is refused before anything connects.
        let output = finish(&mut client("", &["topic", "list", "--command-config", &file], &[]));
        fails(&output, 2, cause);
        assert!(!output.all().contains("hunter2"), "{}", output.all());
    }
}

#[test]
#[ignore = "tests/tier long"]
fn a_listener_that_another_node_lacks_is_reported() {
    let listeners = "listeners=PLAINTEXT://:0,SASL_PLAINTEXT://127.0.0.1:0";
    let first = Node::init(&["--set", listeners]);
    let folder = scratch("listeners-");
    let how = ["join", "--seed", &first.ready().rpc];
    let _second = Node::in_dir(&folder.path().join("data")).start(&how);
    let warning = "node 2 has no listener SASL_PLAINTEXT";
    eventually(warning, || first.log().contains(warning).then_some(()));
}
