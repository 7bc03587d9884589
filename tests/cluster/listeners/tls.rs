//! TLS: principals, failures and reloads.

use super::{ListenerNode, client, describe, fails, succeeds};
use crate::common::commands::{well, well_text};
use crate::common::pki::Authority;
use crate::common::wait::eventually;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use std::io::Read as _;
use std::sync::Arc;

/// As `openssl x509 -req` issues it without extensions.
const VERSION_1: &str = include_str!("version1.pem");

fn settings(ca: &str, certificate: &str) -> [String; 3] {
    [
        "security.protocol=SSL".to_owned(),
        format!("ssl.ca.location={ca}"),
        format!("ssl.certificate.location={certificate}"),
    ]
}

fn describe_with(site: &ListenerNode, ca: &str, certificate: &str) -> crate::common::shell::Output {
    describe(&site.mutual, &settings(ca, certificate).each_ref().map(String::as_str))
}

fn failures(reason: &str) -> String {
    format!("purlin_tls_failures_total{{port=\"kafka\",reason=\"{reason}\"}}")
}

pub fn certificates_are_principals(site: &ListenerNode) {
    succeeds(&describe_with(site, &site.ca.file, &site.ca.issue("Orders")));
    fails(&describe_with(site, &site.ca.file, &site.ca.issue("Guest")), 1, "AUTHORIZATION");
    site.logs("User:guest");
}

pub fn large_records_survive_encryption(site: &ListenerNode) {
    let line = |number: usize| format!("{number}:{}\n", "x".repeat(number * number * 37 % 400_000));
    let text: String = (0..120).map(line).collect();
    let input = std::fs::File::open(site.file("records", &text)).expect("written");
    let settings = settings(&site.ca.file, &site.ca.issue("orders"));
    let run =
        |words: &[&str]| client(&site.mutual, words, &settings.each_ref().map(String::as_str));
    well_text(&mut run(&["topic", "create", "large", "-p", "1"]));
    well(run(&["produce", "large"]).stdin(input));
    assert!(well_text(&mut run(&["consume", "large", "--from-beginning", "-n", "120"])) == text);
}

pub fn each_failure_has_a_message_and_a_metric(site: &ListenerNode) {
    let (ca, foreign) = (&site.ca.file, Authority::new(site.folder.path(), "foreign"));
    let good = site.ca.issue("orders");
    for (reason, ca, certificate, cause) in [
        ("expired", ca, site.ca.issue_until("old", 2001), "rejected our certificate as expired"),
        ("unknown_ca", ca, foreign.issue("stranger"), "does not trust the CA of our certificate"),
        ("unknown_ca", &foreign.file, good.clone(), "is not signed by a trusted CA"),
        ("no_certificate", ca, String::new(), "requires a client certificate"),
    ] {
        fails(&site.counted(&failures(reason), || describe_with(site, ca, &certificate)), 1, cause);
    }
    site.logs("expired at 2001-01-01T00:00:00Z");
    let plaintext = site.counted(&failures("plaintext"), || describe(&site.mutual, &[]));
    fails(&plaintext, 1, "is a TLS port; set security.protocol");

    let trusting = settings(ca, &good);
    let mut trusting = trusting.each_ref().map(String::as_str).to_vec();
    let by_name = site.mutual.replace("127.0.0.1", "localhost");
    fails(&describe(&by_name, &trusting), 1, "is not valid for localhost");
    trusting.push("ssl.endpoint.identification.algorithm=none");
    succeeds(&describe(&by_name, &trusting));
    let foreign_ca = format!("ssl.ca.location={}", foreign.file);
    trusting.push(&foreign_ca);
    fails(&describe(&by_name, &trusting), 1, "is not signed by a trusted CA");

    site.counted(&failures("unknown_ca"), || present(site, VERSION_1, &good));
    let unmapped = site.ca.issue("user1");
    let pem = std::fs::read_to_string(&unmapped).expect("written");
    site.counted(&failures("no_principal"), || present(site, &pem, &unmapped));
    site.logs("no user name for 'OU=Tests,CN=user1'");
}

/// Offers a certificate without checking it, and waits until the node hangs up.
fn present(site: &ListenerNode, certificate: &str, key_file: &str) {
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let key = PrivateKeyDer::from_pem_file(key_file).expect("a key");
    let key = provider.key_provider.load_private_key(key).expect("a key");
    let chain = vec![CertificateDer::from_pem_slice(certificate.as_bytes()).expect("PEM")];
    let mut roots = rustls::RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(&site.ca.file).expect("PEM")).expect("a CA");
    let config = rustls::ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS12])
        .expect("supported")
        .with_root_certificates(roots)
        .with_client_cert_resolver(Arc::new(SingleCertAndKey::from(CertifiedKey::new(chain, key))));
    let name = "127.0.0.1".try_into().expect("an address");
    let session = rustls::ClientConnection::new(Arc::new(config), name).expect("a session");
    let mut stream = rustls::StreamOwned::new(session, super::Raw::connect(&site.mutual).0);
    assert_eq!(stream.read(&mut [0]).unwrap_or(0), 0);
}

pub fn certificates_are_reloaded(site: &ListenerNode) {
    let (next, own) = (Authority::new(site.folder.path(), "next"), site.ca.issue("orders"));
    site.file("server.pem", "half a file");
    site.logs("keeping the loaded certificates");
    succeeds(&describe_with(site, &site.ca.file, &own));
    next.issue_until("server", 2100);
    let expiry = "purlin_certificate_expiry_timestamp_seconds{certificate=\"MUTUAL\"}";
    eventually("the reload", || (site.metric(expiry) as i64 == 4_102_444_800).then_some(()));
    eventually("the new certificate", || {
        describe_with(site, &next.file, &own).success.then_some(())
    });
    fails(&describe_with(site, &site.ca.file, &own), 1, "is not signed by a trusted CA");
}
