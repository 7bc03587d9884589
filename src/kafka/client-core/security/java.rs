//! Writes security settings as a Java client's properties.

use super::{Inner, jaas, pem, verifies_host_name};
use purlin_security::login::{Credentials, Mechanism, TokenSource};
use std::fmt::Write as _;

/// The Java package of Kafka's login modules.
const PACKAGE: &str = "org.apache.kafka.common.security";

/// Properties, as keys and unescaped values.
type Lines = Vec<(&'static str, String)>;

/// Renders a properties file: first `others`, the client's settings that are not about security,
/// and then the security settings.
pub(super) fn render(security: &Inner, others: &[(String, String)]) -> Result<String, String> {
    let mut lines = vec![("security.protocol", security.protocol.name().to_owned())];
    if security.tls.is_some() {
        tls(security, &mut lines)?;
    }
    if let Some(credentials) = &security.credentials {
        sasl(security, credentials, &mut lines)?;
    }
    let others = others.iter().map(|(key, value)| (key.as_str(), value));
    let all = others.chain(lines.iter().map(|(key, value)| (*key, value)));
    Ok(all.map(|(key, value)| format!("{key}={}\n", escaped(value))).collect())
}

fn absolute(path: &str) -> String {
    std::path::absolute(path).map_or_else(|_| path.to_owned(), |path| path.display().to_string())
}

/// The PEM blocks whose label ends in `label`.
fn blocks(pem: &[u8], label: &str) -> String {
    let text = String::from_utf8_lossy(pem);
    let blocks = text.split("-----BEGIN ").skip(1).filter_map(|block| {
        let (name, rest) = block.split_once("-----")?;
        let body = rest.split_once("-----END")?.0;
        name.ends_with(label).then(|| format!("-----BEGIN {name}-----{body}-----END {name}-----\n"))
    });
    blocks.collect()
}

/// Adds the properties for the trust store, the key store and the check of host names.
fn tls(security: &Inner, lines: &mut Lines) -> Result<(), String> {
    let settings = &security.settings;
    if let Some((pem, source)) = pem(settings, "ca")? {
        lines.push(("ssl.truststore.type", "PEM".to_owned()));
        lines.push(match settings.get("ssl.ca.pem") {
            Some(_) => ("ssl.truststore.certificates", blocks(&pem, "CERTIFICATE")),
            None => ("ssl.truststore.location", absolute(&source)),
        });
    }
    if let Some((chain, source)) = pem(settings, "certificate")? {
        let (key, source) = pem(settings, "key")?.unwrap_or((chain.clone(), source));
        let key = blocks(&key, "PRIVATE KEY");
        if !key.starts_with("-----BEGIN PRIVATE KEY") {
            return Err(format!(
                "Java reads only PKCS #8 keys; convert {source} with `openssl pkcs8 -topk8 -nocrypt`"
            ));
        }
        // The certificate and the key are written inline, because Java has no setting for a key in
        // a file of its own.
        lines.push(("ssl.keystore.type", "PEM".to_owned()));
        lines.push(("ssl.keystore.certificate.chain", blocks(&chain, "CERTIFICATE")));
        lines.push(("ssl.keystore.key", key));
    }
    if !verifies_host_name(settings)? {
        lines.push(("ssl.endpoint.identification.algorithm", String::new()));
    }
    Ok(())
}

/// Adds the properties for the SASL mechanism and its JAAS login.
fn sasl(security: &Inner, credentials: &Credentials, lines: &mut Lines) -> Result<(), String> {
    let settings = &security.settings;
    let mut options: Vec<(String, String)> = Vec::new();
    let mut option = |name: &str, key: &str| {
        options.extend(settings.get(key).map(|value| (name.to_owned(), value.to_owned())));
    };
    lines.push(("sasl.mechanism", credentials.mechanism().name().to_owned()));
    if let Credentials::Token { source, extensions } = credentials {
        if matches!(source, TokenSource::Fixed(_)) {
            return Err("Java cannot take a token as a setting; save it to a file, and set \
                 sasl.oauthbearer.token.endpoint.url=file:PATH"
                .to_owned());
        }
        option("clientId", "sasl.oauthbearer.client.id");
        option("clientSecret", "sasl.oauthbearer.client.secret");
        option("scope", "sasl.oauthbearer.scope");
        if let Some(ca) = settings.get("https.ca.location") {
            options.push(("ssl.truststore.type".to_owned(), "PEM".to_owned()));
            options.push(("ssl.truststore.location".to_owned(), absolute(ca)));
        }
        let pairs = extensions.iter().filter_map(|pair| pair.split_once('='));
        options.extend(pairs.map(|(name, value)| (format!("extension_{name}"), value.to_owned())));
        let key = "sasl.oauthbearer.token.endpoint.url";
        lines.push((key, settings.get(key).unwrap_or_default().to_owned()));
        let handler = format!("{PACKAGE}.oauthbearer.OAuthBearerLoginCallbackHandler");
        lines.push(("sasl.login.callback.handler.class", handler));
    } else {
        option("username", "sasl.username");
        option("password", "sasl.password");
    }
    let module = match credentials.mechanism() {
        Mechanism::Scram(_) => "scram.ScramLoginModule",
        Mechanism::Plain => "plain.PlainLoginModule",
        Mechanism::OAuthBearer => "oauthbearer.OAuthBearerLoginModule",
    };
    let options: String =
        options.iter().map(|(name, value)| format!(" {name}={}", jaas::quoted(value))).collect();
    lines.push(("sasl.jaas.config", format!("{PACKAGE}.{module} required{options};")));
    Ok(())
}

/// Java reads properties files as ISO 8859-1, so all but ASCII is escaped.
fn escaped(value: &str) -> String {
    let mut text = String::new();
    for unit in value.encode_utf16() {
        match u8::try_from(unit) {
            Ok(b'\\') => text.push_str("\\\\"),
            Ok(b'\n') => text.push_str("\\n"),
            Ok(byte @ b' '..=b'~') => text.push(char::from(byte)),
            _ => {
                let _ = write!(text, "\\u{unit:04x}");
            }
        }
    }
    text
}
