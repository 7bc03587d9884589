//! Wrong passwords from an address that valid clients share.

use super::raw::Raw;
use super::{PASSWORD, client, fails};
use crate::common::commands::finish;
use crate::common::wait::eventually;
use crate::common::{Node, ports::Ports, scratch};
use purlin_base::protocol::ErrorCode;
use purlin_base::protocol::messages::sasl_authenticate::SaslAuthenticateRequest;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

/// The verdict, unless the node closes the connection.
fn try_log_in(address: &str, user: &str, password: &str) -> Option<ErrorCode> {
    let mut raw = Raw(std::net::TcpStream::connect(address).ok()?);
    let handshake = purlin_base::protocol::messages::sasl_handshake::SaslHandshakeRequest {
        mechanism: "PLAIN".into(),
        ..Default::default()
    };
    raw.try_call(&handshake, 1)?;
    let auth_bytes = format!("\0{user}\0{password}").into();
    Some(raw.try_call(&SaslAuthenticateRequest { auth_bytes, ..Default::default() }, 2)?.error_code)
}

#[test]
#[ignore = "tests/tier long"]
fn clients_with_an_old_password_are_slowed_and_valid_ones_are_not() {
    let (folder, ports) = (scratch("throttle-"), Ports::reserve());
    let [address, ..] = ports.addresses("127.0.0.1");
    let extra = vec![
        format!("--set=listeners=PLAINTEXT://:0,SASL_PLAINTEXT://{address}"),
        "--set=purlin.sasl.plain.without.tls.enable=true".to_owned(),
    ];
    let mut node = Node::in_dir(&folder.path().join("data")).flags(extra).start(&["init"]);
    for user in ["alice", "bob"] {
        Raw::connect(node.bootstrap()).create_user(user, PASSWORD);
    }
    let (begun, refusals) = (Instant::now(), AtomicU64::new(0));
    std::thread::scope(|scope| {
        // Moved in, so that its end ends the clients, also after a failure.
        let node = &mut KilledOnDrop(&mut node);
        for _ in 0..60 {
            scope.spawn(|| {
                // A busy node may close a connection, and the delay needs all of these clients.
                loop {
                    if try_log_in(&address, "alice", "outdated").is_some() {
                        refusals.fetch_add(1, Ordering::Relaxed);
                    } else if std::net::TcpStream::connect(&address).is_err() {
                        break;
                    }
                }
            });
        }
        let failures = || {
            let page = node.0.admin_get("/metrics").1;
            let line = page.lines().find(|line| line.contains("reason=\"bad_credentials\""));
            line.and_then(|line| line.rsplit(' ').next()?.parse::<u64>().ok()).unwrap_or(0)
        };
        eventually("every client's retry", || (failures() >= 80).then_some(()));
        for user in ["alice", "bob"].repeat(10) {
            assert_eq!(try_log_in(&address, user, PASSWORD), Some(ErrorCode::None), "{user}");
        }
        let login = [
            "security.protocol=SASL_PLAINTEXT",
            "sasl.mechanism=PLAIN",
            "sasl.username=bob",
            "sasl.password=typo",
        ];
        let words = ["topic", "list", "--connect-timeout", "7"];
        let mut command = crate::common::commands::purlin_at(&address, &words);
        let output = finish(command.args(login.iter().flat_map(|setting| ["-X", setting])));
        fails(&output, 1, "with many wrong passwords");
        // This refusal waits for longer than a login may take.
        fails(
            &finish(&mut client(&address, &["topic", "list"], &login)),
            1,
            "wrong user name or password",
        );

        let allowed = 20 + 5 * (begun.elapsed().as_secs() + 1);
        assert!(refusals.load(Ordering::Relaxed) <= allowed, "{refusals:?} of {allowed}");
        assert!(!node.0.admin_get("/metrics").1.contains("reason=\"throttled\""));
    });
}

struct KilledOnDrop<'a>(&'a mut Node);

impl Drop for KilledOnDrop<'_> {
    fn drop(&mut self) {
        self.0.kill_nine();
    }
}
