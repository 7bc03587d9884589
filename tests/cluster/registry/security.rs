//! TLS, logins, ACLs and the audit log.

use super::WAIT;
use super::rest::{JSON, Rest, RestResponse, exchange, record, simple};
use crate::common::commands::well_text;
use crate::common::pki::{Authority, TokenIssuer, replace};
use crate::common::ports::Ports;
use crate::common::{Node, NodeLocation, purlin, scratch};
use base64::Engine as _;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// One user's HTTPS client.
#[derive(Clone)]
struct Https {
    rest: Rest,
    ca: PathBuf,
    authorization: String,
    certificate: Option<String>,
}

impl Https {
    fn with(&self, authorization: &str) -> Self {
        Self { authorization: format!("authorization: {authorization}\r\n"), ..self.clone() }
    }

    fn basic(&self, user: &str, password: &str) -> Self {
        let encoded =
            base64::engine::general_purpose::STANDARD.encode(format!("{user}:{password}"));
        self.with(&format!("Basic {encoded}"))
    }

    fn try_call(&self, line: &str, body: &Value) -> std::io::Result<RestResponse> {
        let read = |path: &Path| CertificateDer::pem_file_iter(path).unwrap().map(Result::unwrap);
        let mut roots = rustls::RootCertStore::empty();
        roots.add_parsable_certificates(read(&self.ca));
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let builder = rustls::ClientConfig::builder_with_provider(provider);
        let builder = builder.with_safe_default_protocol_versions().unwrap();
        let builder = builder.with_root_certificates(roots);
        let config = match &self.certificate {
            Some(file) => {
                let key = PrivateKeyDer::from_pem_file(file).unwrap();
                builder.with_client_auth_cert(read(Path::new(file)).collect(), key).unwrap()
            }
            None => builder.with_no_client_auth(),
        };
        let session = rustls::ClientConnection::new(config.into(), "127.0.0.1".try_into().unwrap());
        let mut stream = rustls::StreamOwned::new(session.unwrap(), self.rest.connect()?);
        let body = if body.is_null() { String::new() } else { body.to_string() };
        exchange(&mut stream, line, &format!("{JSON}{}", self.authorization), &body)
    }

    fn call(&self, line: &str, body: &Value) -> RestResponse {
        self.try_call(line, body).expect("a response")
    }

    fn send_request(&self, line: &str) -> RestResponse {
        self.call(line, &Value::Null)
    }
}

#[test]
#[ignore = "tests/tier long"]
fn a_secure_node_requires_tls_and_a_login_and_applies_acls_to_subjects() {
    let folder = scratch("registry-secure-");
    let file = |name: &str, text: &str| replace(&folder.path().join(name), text);
    let (issuer, clients) = (TokenIssuer::new("k"), Authority::new(folder.path(), "clients"));
    let ports = Ports::reserve();
    let [registry, sasl, mutual] = ports.addresses("127.0.0.1");
    let password = file("password", "a long enough password");
    let settings = [
        format!("listeners=SASL_SSL://{sasl},SSL://{mutual}"),
        "listener.name.ssl.ssl.client.auth=required".to_owned(),
        format!("listener.name.ssl.ssl.truststore.location={}", clients.file),
        "ssl.principal.mapping.rules=RULE:^.*CN=([^,]+).*$/$1/".to_owned(),
        format!("sasl.oauthbearer.jwks.endpoint.url=file:{}", file("keys.json", &issuer.jwks())),
        "sasl.oauthbearer.expected.audience=purlin".to_owned(),
    ];
    let mut how = vec!["init", "--admin-password-file", &password, "--secure"];
    how.extend(["--schema-registry", &registry]);
    how.extend(settings.iter().flat_map(|setting| ["--set", setting.as_str()]));
    let within = ["env", "PURLIN_LOG=warn,purlin::audit=info"].map(str::to_owned).into();
    let location = NodeLocation { within, ..NodeLocation::loopback(&folder.path().join("data")) };
    let node = Node::at(location).start(&how);
    let run = |line: &str| {
        let mut command = purlin();
        command.args(line.split(' ')).args(["--connect-timeout", "60", "--command-config"]);
        well_text(command.arg(node.data().join("admin.properties")))
    };

    let nobody = Https {
        rest: Rest(registry.clone()),
        ca: node.data().join("tls/ca.pem"),
        authorization: String::new(),
        certificate: None,
    };
    assert!(nobody.rest.get("/subjects").fails(400).contains("https"));
    nobody.send_request("GET /subjects").fails(401);
    nobody.basic("admin", "wrong").send_request("GET /subjects").fails(401);
    nobody
        .with(&format!("Bearer {}", issuer.token("admin", -3600)))
        .send_request("GET /")
        .fails(401);
    let foreign = Authority::new(folder.path(), "strangers").issue("admin");
    let foreign = Https { certificate: Some(foreign), ..nobody.clone() };
    assert!(foreign.try_call("GET /subjects", &Value::Null).is_err());

    let admin = nobody.basic("admin", "a long enough password");
    let secret = admin.call("POST /subjects/payroll-value/versions", &simple("Payroll")).id();
    run(&format!("user create app --password-file {password}"));
    let app = nobody.basic("app", "a long enough password");
    app.send_request("GET /associations/resources/-/orders").fails(404);
    let register = || app.call("POST /subjects/orders-value/versions", &simple("Order"));
    assert!(register().fails(40301).contains("Write on Subject 'orders-value'"));
    run("acl add --user app --producer --topic orders --subject orders- --prefix");
    assert!(run("acl list --user app").contains("Subject"));
    let id = register().id();

    let logins = [
        nobody.with(&format!("Bearer {}", issuer.token("app", 3600))),
        Https { certificate: Some(clients.issue("app")), ..nobody.clone() },
        app.clone(),
    ];
    for user in &logins {
        user.send_request(&format!("GET /schemas/ids/{id}")).ok();
        assert_eq!(user.send_request("GET /subjects").ok(), json!(["orders-value"]));
    }
    assert_eq!(app.send_request("GET /schemas").ok().as_array().unwrap().len(), 1);
    assert_eq!(app.send_request(&format!("GET /schemas/ids/{secret}/subjects")).ok(), json!([]));
    assert!(
        !app.send_request(&format!("GET /schemas/ids/{secret}")).fails(40301).contains("payroll")
    );
    let mut leak = record("Leak", json!([{ "name": "p", "type": "Payroll" }]));
    leak["references"] = json!([{ "name": "Payroll", "subject": "payroll-value", "version": 1 }]);
    app.call("POST /subjects/orders-leak/versions", &leak).fails(40301);
    for line in [
        "GET /subjects/payroll-value/versions/1",
        "DELETE /subjects/orders-value",
        "PUT /config/orders-value",
        "PUT /mode",
        "GET /purlin/v1/export",
        "POST /purlin/v1/import",
    ] {
        app.send_request(line).fails(40301);
    }
    run("acl remove --user app --subject orders- --prefix --yes");
    app.send_request(&format!("GET /schemas/ids/{id}")).fails(40301);

    for words in [
        ["administrative change", "User:app", "RegisterSchema", "subject orders-value"],
        ["access denied", "User:app", "Subject", "payroll-value"],
        ["login failed", "registry", "basic", "admin"],
    ] {
        let has_all = |line: &str| words.iter().all(|word| line.contains(word));
        WAIT.eventually(words[0], || node.log().lines().any(has_all).then_some(()));
    }
}
