//! Certificates that the Web PKI refuses and OpenSSL and Java accept, and the principals of subjects.

use super::{client, describe, fails, succeeds};
use crate::common::commands::well_text;
use crate::common::pki::replace;
use crate::common::wait::eventually;
use crate::common::{Node, ports::Ports, scratch};
use base64::Engine as _;
use rcgen::{KeyPair, PublicKeyData as _, SigningKey as _};

const UTF8: u8 = 12;
const CN: &[u8] = &[0x55, 4, 3];
/// The last numbers of the ECDSA signature algorithms.
const SHA224: u8 = 1;
const SHA256: u8 = 2;

fn der(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let content = parts.concat();
    let [high, low] = u16::try_from(content.len()).expect("short").to_be_bytes();
    let length = match (high, low) {
        (0, ..0x80) => vec![low],
        (0, _) => vec![0x81, low],
        _ => vec![0x82, high, low],
    };
    [&[tag], &length[..], &content].concat()
}

/// A name with one attribute.
fn name(oid: &[u8], tag: u8, value: &[u8]) -> Vec<u8> {
    der(0x30, &[&der(0x31, &[&der(0x30, &[&der(6, &[oid]), &der(tag, &[value])])])])
}

#[derive(Clone, Copy, PartialEq)]
enum Kind {
    Version1,
    Expired,
    Leaf,
    Ca,
}

struct Identity {
    subject: Vec<u8>,
    key: KeyPair,
    /// Its own certificate, then those of its issuers.
    chain: String,
}

impl Identity {
    fn named(common_name: &str, kind: Kind, issuer: Option<&Self>) -> Self {
        Self::new(name(CN, UTF8, common_name.as_bytes()), kind, issuer)
    }

    /// Self-signed without an issuer. rcgen writes neither version 1 nor arbitrary names.
    fn new(subject: Vec<u8>, kind: Kind, issuer: Option<&Self>) -> Self {
        Self::with_digest(subject, kind, issuer, SHA256)
    }

    /// The signature is valid only with [`SHA256`].
    fn with_digest(subject: Vec<u8>, kind: Kind, issuer: Option<&Self>, digest: u8) -> Self {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key");
        let (by, signer) = issuer.map_or((&subject, &key), |it| (&it.subject, &it.key));
        let ecdsa = der(0x30, &[&der(6, &[&[0x2a, 0x86, 0x48, 0xce, 0x3d, 4, 3, digest]])]);
        let end = if kind == Kind::Expired { b"010101000000Z" } else { b"490101000000Z" };
        let is_ca: &[u8] = if kind == Kind::Ca { &[1, 1, 0xff] } else { &[] };
        let constraints =
            der(0x30, &[&der(6, &[&[0x55, 29, 19]]), &der(4, &[&der(0x30, &[is_ca])])]);
        let (version, extensions) = match kind {
            Kind::Version1 | Kind::Expired => (Vec::new(), Vec::new()),
            _ => (der(0xa0, &[&[2, 1, 2]]), der(0xa3, &[&der(0x30, &[&constraints])])),
        };
        let validity = der(0x30, &[&der(0x17, &[b"000101000000Z"]), &der(0x17, &[end])]);
        let public = key.subject_public_key_info();
        let signed = der(
            0x30,
            &[&version, &[2, 1, 1], &ecdsa, by, &validity, &subject, &public, &extensions],
        );
        let signature = der(3, &[&[0], &signer.sign(&signed).expect("signed")]);
        let text = base64::engine::general_purpose::STANDARD
            .encode(der(0x30, &[&signed, &ecdsa, &signature]));
        let issuers = issuer.map_or("", |it| &it.chain);
        let chain =
            format!("-----BEGIN CERTIFICATE-----\n{text}\n-----END CERTIFICATE-----\n{issuers}");
        Self { subject, key, chain }
    }

    fn with_key(&self) -> String {
        self.chain.clone() + &self.key.serialize_pem()
    }
}

#[test]
#[ignore = "tests/tier long"]
fn certificates_are_trusted_and_named_as_by_kafka() {
    let (folder, ports) = (scratch("certificates-"), Ports::reserve());
    let [strict, old, mapped] = ports.addresses("127.0.0.1");
    let file = |name: &str, text: &str| replace(&folder.path().join(name), text);
    // As `openssl req -x509` makes it: a CA, with only a common name.
    let server = Identity::named("localhost", Kind::Ca, None);
    let ca = Identity::named("ca", Kind::Ca, None);
    let old_server = Identity::named("localhost", Kind::Version1, Some(&ca));
    let listed = [Kind::Ca, Kind::Leaf, Kind::Version1, Kind::Expired]
        .map(|kind| Identity::named("orders", kind, None));
    let store: String = listed.iter().chain([&ca]).map(|one| one.chain.as_str()).collect();
    let settings = format!(
        "listeners=PLAINTEXT://:0,SSL://{strict},OLD://{old},MAPPED://{mapped}\n\
         advertised.listeners=SSL://localhost:0,OLD://localhost:0,MAPPED://localhost:0\n\
         listener.security.protocol.map=OLD:SSL,MAPPED:SSL\n\
         ssl.keystore.location={}\nlistener.name.old.ssl.keystore.location={}\n\
         ssl.truststore.location={}\nssl.client.auth=required\n\
         listener.name.mapped.ssl.principal.mapping.rules=\
         RULE:CN=(?<who>n.*)/${{who}}@x/,RULE:CN=l(.*?)/<$1>/,RULE:(.*)/$1!/\n\
         authorizer.class.name=standard\nsuper.users=User:ANONYMOUS;User:CN=orders\n",
        file("server.pem", &server.with_key()),
        file("old.pem", &old_server.with_key()),
        file("store.pem", &store),
    );
    let extra = vec!["--config".to_owned(), file("server.properties", &settings)];
    let node = Node::in_dir(&folder.path().join("data")).flags(extra).start(&["init"]);
    well_text(&mut client(node.bootstrap(), &["topic", "create", "t"], &[]));

    let trusted =
        format!("ssl.ca.location={}", file("ca.pem", &(server.chain.clone() + &ca.chain)));
    let at = |address: &str, identity: &Identity| {
        let own = format!("ssl.certificate.location={}", file("client.pem", &identity.with_key()));
        describe(address, &["security.protocol=SSL", &trusted, &own])
    };
    let by_name = |address: &str| address.replace("127.0.0.1", "localhost");
    let present = |identity: &Identity| at(&by_name(&strict), identity);
    listed[..3].iter().for_each(|identity| succeeds(&present(identity)));
    succeeds(&at(&by_name(&old), &listed[0]));
    fails(&at(&old, &listed[0]), 1, "is not valid for 127.0.0.1");
    fails(&present(&listed[3]), 1, "as expired");

    let orders = |kind, issuer| Identity::named("orders", kind, issuer);
    let intermediate = Identity::named("intermediate", Kind::Ca, Some(&ca));
    succeeds(&present(&orders(Kind::Version1, Some(&ca))));
    succeeds(&present(&orders(Kind::Version1, Some(&intermediate))));
    let impostor = Identity::named("ca", Kind::Ca, None);
    let (leaf, old_leaf) = (orders(Kind::Leaf, Some(&ca)), orders(Kind::Version1, Some(&ca)));
    for issuer in [None, Some(&impostor), Some(&leaf), Some(&old_leaf), Some(&listed[1])] {
        for kind in [Kind::Version1, Kind::Leaf] {
            let output = present(&orders(kind, issuer));
            assert!(output.code == 1 && output.all().contains("certificate"), "{}", output.all());
        }
    }

    for kind in [Kind::Version1, Kind::Leaf] {
        let logged = || node.log().matches("has an unsupported signature").count();
        let before = logged();
        let weak = Identity::with_digest(name(CN, UTF8, b"orders"), kind, Some(&ca), SHA224);
        fails(&present(&weak), 1, "signature algorithm");
        eventually("the cause in the log", || (logged() > before).then_some(()));
    }

    // The principals are those of Java 25's X500Principal, and of Kafka's SslPrincipalMapper.
    let email = [0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 9, 1];
    for (address, subject, principal) in [
        (&strict, name(CN, 20, b"M\xfcller"), "CN=Müller"),
        (&strict, name(CN, 30, b"\0J\0\xf6\x04\x16"), "CN=JöЖ"),
        (&strict, name(CN, 28, b"\0\0\0u"), "CN=#1c0400000075"),
        (&strict, name(CN, 18, b"42"), "CN=#12023432"),
        (&strict, name(&email, 22, b"a@b"), "1.2.840.113549.1.9.1=#1603614062"),
        (&strict, name(CN, UTF8, b" a,b\0"), r"CN=\ a\,b\00"),
        (&mapped, name(CN, UTF8, b"named"), "named@x"),
        (&mapped, name(CN, UTF8, b"lazy"), "<>azy"),
        (&mapped, name(CN, UTF8, b"twice"), "CN=twice!!"),
    ] {
        let identity = Identity::new(subject, Kind::Leaf, Some(&ca));
        fails(&at(&by_name(address), &identity), 1, "AUTHORIZATION");
        let principal = format!("User:{principal}");
        let words = ["acl", "add", "--user", &principal, "--topic", "t", "--operation", "all"];
        well_text(&mut client(node.bootstrap(), &words, &[]));
        eventually(&principal, || at(&by_name(address), &identity).success.then_some(()));
    }
}
