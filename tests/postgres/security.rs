//! TLS to the database, and passwords from the environment or a file.

use super::assert_mentions;
use super::pipeline::{Pipeline, Topic};
use super::server::Postgres;
use crate::common::broker::Broker;
use crate::common::commands::{finish, purlin, well_text};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};

const PASSWORD: &str = "s3cr3t &'@%20é";

fn authority(name: &str) -> CertifiedIssuer<'static, KeyPair> {
    let mut parameters = CertificateParams::default();
    parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    parameters.distinguished_name.push(DnType::CommonName, name);
    CertifiedIssuer::self_signed(parameters, KeyPair::generate().unwrap()).unwrap()
}

#[test]
fn connections_use_verified_tls_and_the_password_stays_secret() {
    let (broker, mut server) = (Broker::start(), Postgres::start());
    let table = "CREATE TABLE items (id int PRIMARY KEY);";
    server.sql("copy", table);
    server.sql(
        "shop",
        &format!("{table} INSERT INTO items VALUES (1); CREATE ROLE app LOGIN SUPERUSER PASSWORD $${PASSWORD}$$"),
    );
    let topic = Topic::create(broker.bootstrap(), "t", &["-p", "1"]);
    let (trusted, stranger) = (authority("trusted"), authority("stranger"));
    let port = server.port().to_owned();
    let source = |host: &str, query: &str| {
        let url = format!("postgres://app@{host}:{port}/shop?{query}");
        let settings = "table = 'items'\npassword = { file = 'password' }";
        let source = Pipeline::source(broker.bootstrap(), &url, "t", settings);
        source.write_file("password", &format!("{PASSWORD}\n"));
        source.write_file("our ca.pem", &trusted.pem());
        source.write_file("stranger.pem", &stranger.pem());
        source
    };
    assert_mentions(&source("127.0.0.1", "sslmode=require").failure("run"), "not support TLS");

    let key = KeyPair::generate().unwrap();
    let certificate = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
    server.write_file("server.crt", &certificate.signed_by(&key, &trusted).unwrap().pem());
    server.write_file("server.key", &key.serialize_pem());
    let rules =
        "host all postgres 127.0.0.1/32 trust\nhostssl all app 127.0.0.1/32 scram-sha-256\n";
    server.write_file("pg_hba.conf", rules);
    server.configure("ssl = on");

    let check = |host, query| well_text(&mut source(host, query).command("check"));
    assert_mentions(&check("127.0.0.1", ""), "TLS, server not verified");
    assert_mentions(
        &check("localhost", "sslmode=verify-ca&sslrootcert=our%20ca.pem"),
        "server verified",
    );
    for (host, query, cause) in [
        ("127.0.0.1", "sslmode=disable", "no encryption"),
        ("127.0.0.1", "sslrootcert=stranger.pem", "invalid peer certificate"),
        ("localhost", "sslrootcert=our%20ca.pem", "not valid for name"),
        ("127.0.0.1", "sslrootcert=absent.pem", "cannot read sslrootcert"),
    ] {
        assert_mentions(&source(host, query).failure("run"), cause);
    }
    let source = source("127.0.0.1", "sslmode=verify-full&sslrootcert=our%20ca.pem");
    let mut shown = String::new();
    let mut run = |pipeline: &Pipeline, password: &str| {
        let mut command = pipeline.command("run");
        command.arg("--exit-at-end").env("PURLIN_LOG", "debug").env("COPY_PASSWORD", password);
        let output = finish(&mut command);
        shown += &output.all();
        output.code
    };
    assert_eq!(run(&source, ""), 0);
    server.sql("shop", "INSERT INTO items VALUES (2)");
    assert_eq!(run(&source, ""), 0);
    assert_eq!(topic.outline(), "r1 c2");

    let url = format!("postgres://app@127.0.0.1:{port}/copy?sslrootcert=ca.pem");
    let settings = "table = 'items'\npassword = { env = 'COPY_PASSWORD' }";
    let sink = Pipeline::sink(broker.bootstrap(), &["t"], &url, settings);
    sink.write_file("ca.pem", &trusted.pem());
    assert_eq!(run(&sink, "s3cr3t, but wrong"), 1);
    assert_eq!(run(&sink, PASSWORD), 0);
    assert_eq!(server.sql("copy", "TABLE items ORDER BY id"), "1\n2");

    for name in ["out", "in"] {
        shown += &well_text(&mut purlin(&broker, &["connect", "describe", name, "-o", "json"]));
    }
    assert_mentions(&shown, "password authentication failed");
    assert!(!shown.contains("s3cr3t") && !shown.contains("%73%33"), "{shown}");
}
