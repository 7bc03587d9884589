//! TLS to the database, and passwords from the environment or a file.

use super::pipeline::{Pipeline, Topic};
use super::server::Postgres;
use super::{LIMIT, assert_mentions};
use crate::common::broker::Broker;
use crate::common::commands::{finish, purlin, well, well_text};
use crate::common::scratch;
use crate::common::shell::run_well;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use std::path::Path;
use std::process::Command;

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
    let (trusted, foreign) = (authority("trusted"), authority("stranger"));
    let port = server.port().to_owned();
    let source = |host: &str, query: &str| {
        let url = format!("postgres://app@{host}:{port}/shop?{query}");
        let settings = "table = 'items'\npassword = { file = 'password' }";
        let source = Pipeline::source(broker.bootstrap(), &url, "t", settings);
        source.write_file("password", &format!("{PASSWORD}\n"));
        source.write_file("our ca.pem", &trusted.pem());
        source.write_file("stranger.pem", &foreign.pem());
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

/// Makes `server.crt` and `server.key` with one of the recipes in PostgreSQL's manual, and
/// `root.crt` to verify it by.
fn openssl(script: &str) -> tempfile::TempDir {
    let folder = scratch("openssl-");
    let mut shell = Command::new("bash");
    run_well(shell.args(["-euc", script]).current_dir(folder.path()), LIMIT).unwrap();
    folder
}

#[test]
fn certificates_from_plain_openssl_work_wherever_psql_connects() {
    const REQUEST: &str =
        "openssl req -new -nodes -out server.csr -keyout server.key -subj /CN=localhost";
    const SELF_SIGNED: &str = "
        openssl req -new -x509 -days 365 -nodes -out server.crt -keyout server.key -subj /CN=localhost
        cp server.crt root.crt";
    let version_1 = format!(
        "{REQUEST}; openssl x509 -req -in server.csr -signkey server.key -out server.crt
         cp server.crt root.crt"
    );
    // The hash of the signature, not that of the key, decides the channel binding.
    let from_company_ca = format!(
        "openssl req -new -x509 -nodes -out root.crt -keyout root.key -subj /CN=company; {REQUEST}
         openssl x509 -req -sha384 -in server.csr -CA root.crt -CAkey root.key -out server.crt"
    );
    let (broker, mut server) = (Broker::start(), Postgres::start());
    server.sql(
        "shop",
        "CREATE TABLE items (id int PRIMARY KEY); CREATE ROLE app LOGIN SUPERUSER PASSWORD 'pw'",
    );
    let rules =
        "host all postgres 127.0.0.1/32 trust\nhostssl all app 127.0.0.1/32 scram-sha-256\n";
    server.write_file("pg_hba.conf", rules);
    let topic = Topic::create(broker.bootstrap(), "t", &["-p", "1"]);
    let folders = [SELF_SIGNED, &version_1, &from_company_ca].map(openssl);
    let mut rows = 0;
    for (folder, other) in folders.iter().zip(folders.iter().cycle().skip(1)) {
        let foreign = other.path().join("root.crt");
        for name in ["server.crt", "server.key"] {
            server.write_file(name, &std::fs::read_to_string(folder.path().join(name)).unwrap());
        }
        server.configure("ssl = on");
        let root = folder.path().join("root.crt");
        let verified = |mode, root: &Path| format!("sslmode={mode}&sslrootcert={}", root.display());
        for (host, query, connects) in [
            ("127.0.0.1", "channel_binding=require".to_owned(), true),
            ("127.0.0.1", verified("verify-ca", &root), true),
            ("localhost", verified("verify-full", &root) + "&channel_binding=require", true),
            ("127.0.0.1", verified("verify-full", &root), false),
            ("localhost", verified("verify-ca", &foreign), false),
        ] {
            let url = format!("postgres://app:pw@{host}:{}/shop?{query}", server.port());
            let mut psql = Command::new(Postgres::programs().join("psql"));
            assert_eq!(finish(psql.args(["-Xc", "SELECT", &url])).success, connects, "psql {url}");
            let source = Pipeline::source(broker.bootstrap(), &url, "t", "table = 'items'");
            // A check opens both kinds of connection too.
            if connects {
                well(&mut source.command("check"));
            } else {
                assert_mentions(&source.failure("run"), "invalid peer certificate");
            }
        }
        // `SSL_CERT_FILE` stands in for the system's store.
        let url = format!("postgres://app:pw@localhost:{}/shop?sslmode=verify-full", server.port());
        let source = Pipeline::source(broker.bootstrap(), &url, "t", "table = 'items'");
        rows += 1;
        server.sql("shop", &format!("INSERT INTO items VALUES ({rows})"));
        well(source.command("run").arg("--exit-at-end").env("SSL_CERT_FILE", &root));
    }
    assert_eq!(topic.count(), rows);

    // A login without a password has no channel to bind. That is not retried.
    let url = format!("{}?channel_binding=require", server.url("shop"));
    let source = Pipeline::source(broker.bootstrap(), &url, "t", "table = 'items'");
    assert_mentions(&source.failure("run"), "channel binding");
}
