//! Pipelines over TLS with a login, and with only the permissions that docs/reference/RIGHTS.md lists.

use super::harness::{PipelineDir, file_sink, topic};
use crate::common::Node;
use crate::common::ports::Ports;

#[test]
#[ignore = "tests/tier long"]
fn pipelines_log_in_over_tls_with_the_documented_permissions() {
    let mut admin = PipelineDir::new("");
    let issued = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    admin.write("ca.pem", issued.cert.pem());
    admin.write("node.pem", issued.cert.pem() + &issued.signing_key.serialize_pem());
    let ports = Ports::reserve();
    let [secure, ..] = ports.addresses("127.0.0.1");
    let settings = format!(
        "listeners=PLAINTEXT://:0,SASL_SSL://{secure}\nssl.keystore.location={}\n\
         authorizer.class.name=standard\nsuper.users=User:ANONYMOUS\n",
        admin.path("node.pem").display()
    );
    admin.write("server.properties", settings);
    let node = Node::init(&["--config", admin.path("server.properties").to_str().unwrap()]);
    admin.bootstrap = node.bootstrap().to_owned();
    admin.write("password", "correct-horse\n");
    admin.output("user create pipes --password-file password");

    let site = PipelineDir::new(&secure);
    let login = format!(
        "security.protocol=SASL_SSL\nssl.ca.location={}\nsasl.mechanism=SCRAM-SHA-256\n\
         sasl.username=pipes\nsasl.password=${{file:{}}}\n",
        admin.path("ca.pem").display(),
        admin.path("password").display()
    );
    site.write("login", login);
    let run = |name: &str| format!("connect run {name}.toml -e --command-config login");
    site.write("logs/app.log", "1\n");
    site.file_pipeline("safe", "", "");
    site.pipeline(
        "safe-copy",
        &format!("{}{}", topic("source", "safe"), topic("sink", "safe-copy")),
    );
    site.pipeline("safe-out", &format!("{}{}", topic("source", "safe-copy"), file_sink("out")));
    // Neither a wrong password nor a missing permission is retried, or blamed on a record.
    let wrong = format!("{} -X sasl.password=hunter2", run("safe").replace(" -e", ""));
    assert!(!site.fails(&wrong, 1, &["SASL_AUTHENTICATION_FAILED"]).all().contains("hunter2"));
    site.fails(&run("safe").replace(" -e", ""), 1, &["AUTHORIZATION_FAILED"]);

    let topics = "--topic _purlin_connect --topic safe";
    for (resource, operations) in [
        (topics, "read,write,describe-configs,create"),
        ("--group purlin-connect-safe", "read,delete"),
        ("--transactional-id purlin-connect-safe", "write"),
    ] {
        admin.output(&format!("acl add --user pipes --operation {operations} {resource} --prefix"));
    }
    for name in ["safe", "safe-copy", "safe-out"] {
        site.output(&run(name));
        site.output(&format!("connect delete {name}.toml --command-config login"));
    }
    assert_eq!(site.read("out"), "1\n");
}
