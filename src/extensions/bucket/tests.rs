//! URLs, credentials and leases. No test here builds a client of a real store.

use super::credentials::Settings;
use super::faulty::{Fault, SECRET, Server};
use super::location::Provider;
use super::{Lease, Location};
use crate::lease::LEASE_MS;
use std::io::ErrorKind;
use std::time::Duration;
use tokio::time::Instant;

fn parsed(text: &str) -> Result<String, String> {
    Location::parse(text.into()).map(|location| match location {
        Location::Bucket(url) => url.to_string(),
        Location::Directory(path) => format!("directory {}", path.display()),
    })
}

#[test]
fn a_location_is_a_bucket_a_directory_or_an_error() {
    for (text, expected) in [
        ("s3://bucket/prod", "s3://bucket/prod"),
        (" S3A://my.bucket/a/b c/ ", "s3://my.bucket/a/b c"),
        ("gs://bucket", "gs://bucket"),
        ("azure://container/", "az://container"),
        ("file:///var/my%20backups", "directory /var/my backups"),
        ("file://localhost/var", "directory /var"),
        ("./s3://bucket", "directory ./s3://bucket"),
        ("prod-12:30/a", "directory prod-12:30/a"),
    ] {
        assert_eq!(parsed(text).as_deref(), Ok(expected));
    }
    for text in [
        "s3://",
        "s3:///prod",
        "s3:/bucket",
        "s3:host/bucket",
        "s3://key:secret@bucket",
        "s3://localhost:9000/bucket",
        "s3://bucket/a//b",
        "s3://bucket/../b",
        "s3://bucket/a?region=b",
        "https://host/bucket",
        "ops@host:/backups",
        "file://backups",
    ] {
        assert!(parsed(text).is_err(), "{text}");
    }
}

fn settings(provider: Provider, variables: &str) -> Result<Settings, String> {
    let pairs = variables.split(' ').filter_map(|pair| pair.split_once('='));
    Settings::read(provider, pairs.map(|(name, value)| (name.to_owned(), value.to_owned())))
}

#[test]
fn whatever_would_reach_a_metadata_service_needs_consent() {
    for (provider, variables, is_complete) in [
        (Provider::S3, "AWS_ACCESS_KEY_ID=a AWS_SECRET_ACCESS_KEY=b", true),
        (Provider::S3, "AWS_ROLE_ARN=a AWS_WEB_IDENTITY_TOKEN_FILE=/b", true),
        (Provider::S3, "AWS_ENDPOINT_URL=http://127.0.0.1:1", false),
        (Provider::S3, "AWS_ACCESS_KEY_ID= AWS_SECRET_ACCESS_KEY=", false),
        (Provider::S3, "ACCESS_KEY_ID=a SECRET_ACCESS_KEY=b", false),
        (Provider::S3, "AWS_ROLE_ARN=a AWS_CONTAINER_CREDENTIALS_RELATIVE_URI=/b", false),
        (Provider::Google, "GOOGLE_APPLICATION_CREDENTIALS=/a", true),
        (Provider::Google, "AWS_ACCESS_KEY_ID=a AWS_SECRET_ACCESS_KEY=b", false),
        (Provider::Azure, "AZURE_STORAGE_ACCOUNT=a AZURE_STORAGE_KEY=b", true),
        (Provider::Azure, "AZURE_STORAGE_ACCOUNT=a AZURE_CLIENT_ID=b", false),
        (Provider::Azure, "AZURE_STORAGE_KEY=b AZURE_CREDENTIAL_TYPE=managed_identity", false),
    ] {
        let settings = settings(provider, variables).unwrap();
        assert_eq!(settings.check(false).is_ok(), is_complete, "{variables}");
        assert!(settings.check(true).is_ok());
    }
}

#[test]
fn a_key_file_may_be_saved_by_any_editor() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("key");
    let variables = format!("AWS_SECRET_ACCESS_KEY_FILE={}", file.display());
    let read = |content: &str| {
        std::fs::write(&file, content).unwrap();
        settings(Provider::S3, &variables).map(|settings| settings.secrets())
    };
    for content in ["long-secret", "long-secret\n", "\u{feff}long-secret \r\n"] {
        assert_eq!(read(content).unwrap(), ["long-secret"]);
    }
    assert!(read("\n").unwrap_err().contains("empty"));
    assert!(read("id\nlong-secret").unwrap_err().contains("line break"));
    read("long-secret").unwrap();
    assert!(settings(Provider::S3, &format!("{variables} AWS_SECRET_ACCESS_KEY=other")).is_err());
}

#[test]
fn plain_http_needs_an_endpoint_that_says_so() {
    let is_plain = |variables| settings(Provider::S3, variables).unwrap().has_plain_endpoint();
    assert_eq!(is_plain("AWS_REGION=a"), Ok(false));
    assert_eq!(is_plain("AWS_ENDPOINT_URL=https://host"), Ok(false));
    assert_eq!(is_plain("AWS_ENDPOINT_URL=http://host:9000/"), Ok(true));
    assert!(is_plain("AWS_ENDPOINT_URL=host:9000").is_err());
    assert!(is_plain("AWS_ENDPOINT_URL=http://host:230070").is_err());
    assert!(!is_plain("AWS_ENDPOINT_URL=http://me:secret@host").unwrap_err().contains("secret"));
}

#[test]
fn a_body_is_signed_unless_tls_protects_it() {
    for (variables, is_unsigned) in [
        ("AWS_REGION=a", "true"),
        ("AWS_ENDPOINT_URL=https://host", "true"),
        ("AWS_ENDPOINT_URL=http://host", "false"),
        ("AWS_ENDPOINT_URL=https://host AWS_UNSIGNED_PAYLOAD=false", "false"),
        ("AWS_ENDPOINT_URL=http://host AWS_UNSIGNED_PAYLOAD=true", "true"),
    ] {
        let settings = settings(Provider::S3, variables).unwrap();
        let builder = settings.s3_builder(object_store::ClientOptions::new()).unwrap();
        let key = object_store::aws::AmazonS3ConfigKey::UnsignedPayload;
        assert_eq!(builder.get_config_value(&key).unwrap(), is_unsigned, "{variables}");
    }
}

#[tokio::test]
async fn an_error_quotes_no_secret() {
    let error = Server::default().client(Fault::FailFrom(0)).head("a").await.unwrap_err();
    let text = error.to_string();
    assert!(text.contains("503 for [redacted]") && !text.contains(SECRET), "{text}");
}

#[tokio::test(start_paused = true)]
async fn a_lease_has_one_holder_and_only_a_dead_one_costs_a_wait() {
    let server = Server::default();
    let time = Duration::from_millis(LEASE_MS);
    let acquire = async |fault| Lease::acquire(&server.client(fault), "lock").await;
    let first = acquire(Fault::LoseResponses).await.unwrap().unwrap();
    tokio::time::sleep(time * 10).await;
    assert!(acquire(Fault::None).await.unwrap().is_none());
    assert!(first.is_held().await.unwrap());
    first.release().await;

    let begun = Instant::now();
    drop(acquire(Fault::None).await.unwrap().unwrap());
    assert!(begun.elapsed().is_zero());
    acquire(Fault::None).await.unwrap().unwrap().release().await;
    assert!(begun.elapsed() >= time);

    assert_eq!(acquire(Fault::IgnoreConditions).await.unwrap_err().kind(), ErrorKind::Unsupported);
}

#[tokio::test(start_paused = true)]
async fn a_put_without_a_response_is_sent_again() {
    let server = Server::default();
    let limit = std::time::Duration::from_secs(30);
    let [plain, conditional] = [(); 2].map(|()| server.client(Fault::HangAt(0)));
    tokio::time::timeout(limit, plain.put("a", "1".into())).await.unwrap().unwrap();
    let written = tokio::time::timeout(limit, conditional.put_if("b", "2".into(), None)).await;
    assert!(written.unwrap().unwrap().is_some() && plain.head("a").await.unwrap().is_some());
}
