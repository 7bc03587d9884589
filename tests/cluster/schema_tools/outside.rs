//! Logins, other registries, and failover.

use super::{RegistryNode, SMALL, Shell};
use crate::common::cluster::Cluster;
use crate::common::commands::LIMIT;
use crate::common::shell::Guard;
use crate::common::wait::Wait;
use crate::common::{Node, try_http_get};
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::process::Stdio;
use std::sync::mpsc;

/// A registry that has one schema, and reports the head of each request in lower case.
fn mock() -> (String, mpsc::Receiver<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let (sender, heads) = mpsc::sync_channel(64);
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let mut stream = stream.unwrap();
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
            if sender.send(head.join("\n").to_lowercase()).is_err() {
                return;
            }
            let body = r#"{"schema":"\"bytes\"","references":null}"#;
            let _ = write!(
                stream,
                "HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{body}",
                body.len()
            );
        }
    });
    (url, heads)
}

#[test]
#[ignore = "tests/tier long"]
fn a_login_goes_only_to_the_registry_that_it_is_for() {
    let site = RegistryNode::start(&["--secure"]);
    let (url, heads) = mock();
    let file = |name| site.node.data().join(name).display().to_string();
    let shell = (site.shell().with("PURLIN_COMMAND_CONFIG", file("admin.properties")))
        .with("CA", file("tls/ca.pem"))
        .with("OWN", site.address.as_str())
        .with("OTHER", url);
    shell.run(
        r#"echo '"string"' | purlin schema register t-value -
           echo '"int"' | purlin schema register secret -
           printf '"hi"\n"hi"\n' | purlin produce t --create --schema t-value
           echo 'p@ss word' | purlin user create ann --password-file -
           purlin acl add --user ann --operation read --topic t"#,
    );
    let ann = "-X sasl.username=ann -X 'sasl.password=p@ss word'";
    shell.ends(&format!("purlin consume t -e --decode {ann}"), 1, &["acl add --subject"]);
    shell.run("purlin acl add --user ann --operation read --subject t-value");
    assert_eq!(shell.run(&format!("purlin consume t -n 1 -e --decode {ann}")), "\"hi\"\n");

    let https = "purlin schema list --schema-registry https://ann:p%40ss%20word@$OWN";
    shell.ends(https, 2, &["trusted CA", "schema.registry.ssl"]);
    let listed = shell.run(&format!("{https} -X schema.registry.ssl.ca.location=$CA"));
    assert!(listed.contains("t-value") && !listed.contains("secret"), "{listed}");
    let anonymous =
        "purlin schema list --schema-registry https://$OWN -X schema.registry.ssl.ca.location=$CA";
    shell.ends(anonymous, 1, &["basic.auth.user.info"]);

    let sent = |flags: &str| {
        let printed = shell.run(&format!("purlin consume t -e --decode {flags}"));
        assert_eq!(printed, "\"aGk=\"\n".repeat(2));
        let heads: Vec<String> = heads.try_iter().collect();
        assert_eq!(heads.len(), 1, "a schema is fetched once: {heads:?}");
        heads[0].lines().find_map(|line| line.strip_prefix("authorization: ").map(str::to_owned))
    };
    assert_eq!(sent("--schema-registry $OTHER"), None);
    let token = "-X schema.registry.bearer.auth.token=t0ken";
    assert_eq!(sent(&format!("-X schema.registry.url=$OTHER {token}")).unwrap(), "bearer t0ken");
    let saved = format!("-X schema.registry.url=https://$OWN {token}");
    assert_eq!(sent(&format!("{saved} --schema-registry $OTHER")), None);
}

/// The URL that a node's console shows: that of the first node that responds.
fn registry_url(node: &Node) -> String {
    let deadline = Wait::up_to(LIMIT).every_ms(200).start();
    loop {
        let (_, body) = try_http_get(&node.ready().admin, "/api/v1/subjects").unwrap_or_default();
        let subjects: serde_json::Value = serde_json::from_str(&body).unwrap_or_default();
        if let Some(url) = subjects["url"].as_str() {
            return url.to_owned();
        }
        deadline.pause(|| format!("no URL: {body}"));
    }
}

#[test]
#[ignore = "tests/tier long"]
fn a_consumer_fetches_new_schemas_after_its_node_is_killed() {
    let flags = [&["--schema-registry", "127.0.0.1:0"], &SMALL[..]].concat();
    let mut cluster = Cluster::start_with(3, &flags);
    let shell = Shell::new(&cluster.bootstrap());
    shell.run(
        r#"purlin topic create t -p 1 -r 3
           echo '"int"' | purlin schema register one -; echo 1 | purlin produce t --schema one"#,
    );
    let mut consumer = shell.command("exec purlin consume t --from-beginning --decode -n 2");
    let mut consumer = Guard(consumer.stdout(Stdio::piped()).spawn().unwrap());
    let (sender, lines) = mpsc::sync_channel(64);
    let output = BufReader::new(consumer.0.stdout.take().unwrap());
    std::thread::spawn(move || output.lines().try_for_each(|line| sender.send(line.unwrap())));
    let next = || lines.recv_timeout(LIMIT).unwrap();
    assert_eq!(next(), "1");

    let dead = registry_url(&cluster.nodes()[1]);
    cluster.nodes_mut()[0].kill_nine();
    shell.run(r#"echo '"string"' | purlin schema register two -"#);
    let live = registry_url(&cluster.nodes()[1]);
    assert_ne!(dead, live);
    shell.run(&format!(
        r#"echo '"2"' | purlin produce t --schema two --schema-registry {dead},{live}"#
    ));
    assert_eq!(next(), "\"2\"");
}
