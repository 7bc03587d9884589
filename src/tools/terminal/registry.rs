//! Which schema registry a command uses, and how its failures are reported.

use super::connect::Connect;
use super::failure::{Failure, warn};
use purlin_base::types::text::shell_word;
use purlin_client_core::Cluster;
use purlin_records::schema_client::{Error, ExternalSettings, Registry};
use purlin_records::spelling::did_you_mean;
use std::sync::Arc;

/// The environment variable that names a schema registry other than the cluster's own.
const VARIABLE: &str = "PURLIN_SCHEMA_REGISTRY_URL";

/// The flag of every command that uses schemas.
#[derive(Clone, clap::Args)]
pub struct RegistryFlag {
    /// Use this schema registry instead of the cluster's own; also PURLIN_SCHEMA_REGISTRY_URL, or
    /// the client setting schema.registry.url
    #[arg(long, value_name = "URL", help_heading = "Schemas")]
    schema_registry: Option<String>,
}

/// Omits the URL, because it may hold a password.
impl std::fmt::Debug for RegistryFlag {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RegistryFlag").finish_non_exhaustive()
    }
}

impl RegistryFlag {
    pub fn is_given(&self) -> bool {
        self.schema_registry.is_some()
    }

    /// Opens the outside registry, which is one other than the cluster's own, if the flag, the
    /// environment variable or the client settings name one. An empty URL gives `None`.
    pub fn outside(&self, connect: &Connect) -> Result<Option<Registry>, Failure> {
        let mut settings = connect.outside_registry()?;
        let variable = || std::env::var(VARIABLE).ok().filter(|urls| !urls.is_empty());
        if let Some(urls) = self.schema_registry.clone().or_else(variable) {
            let is_same = urls.trim_end_matches('/') == settings.urls.trim_end_matches('/');
            if !is_same && !self.is_given() {
                connect.check_registry_override(VARIABLE)?;
            }
            if !settings.urls.is_empty() && !is_same {
                if !urls.is_empty() && (settings.user_info.is_some() || settings.token.is_some()) {
                    warn("the login in the client settings is another registry's, and is not sent");
                }
                settings = ExternalSettings::default();
            }
            settings.urls = urls;
        }
        let is_named = !settings.urls.is_empty();
        Ok(is_named.then(|| Registry::outside(&settings)).transpose()?)
    }

    /// Opens the outside registry if one is named, or else that of the connected `cluster`.
    pub async fn open_outside_or_own(
        &self,
        connect: &Connect,
        cluster: &Arc<Cluster>,
    ) -> Result<Registry, Failure> {
        match self.outside(connect)? {
            Some(registry) => Ok(registry),
            None => Ok(Registry::of_cluster(cluster).await?),
        }
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        let next = match (&error, error.code()) {
            (Error::Settings(_), _) => return Self::Usage(error.to_string()),
            (Error::Absent, _) => {
                "start the nodes with --schema-registry HOST:PORT; or name another registry, with \
                 --schema-registry URL"
            }
            (Error::Unavailable(_), _) => {
                "purlin cluster health; for another registry, check its URL"
            }
            (_, Some(40100..40200)) => {
                "check the login; another registry's is the client setting \
                 schema.registry.basic.auth.user.info"
            }
            (_, Some(40300..40400)) => "purlin acl add --subject SUBJECT, as an administrator",
            (_, Some(Error::INCOMPATIBLE)) => {
                "purlin schema diff SUBJECT --file FILE, to see the change; purlin schema \
                 compatibility SUBJECT, for the rule"
            }
            (_, Some(Error::NOT_PERMITTED)) => "purlin schema mode [SUBJECT]",
            (_, Some(Error::REFERENCED)) => "delete the schemas that refer to it first",
            _ => return Self::plain(error.to_string()),
        };
        Self::new(error.to_string(), next)
    }
}

/// The failure of a request about `subject`, with a suggestion if that does not exist.
pub async fn explain(registry: &Registry, subject: &str, error: Error) -> Failure {
    match error.code() {
        Some(Error::SUBJECT_NOT_FOUND) => {
            let known = registry.subjects(false).await.unwrap_or_default();
            let near = did_you_mean(subject, known.iter().map(String::as_str));
            let cause = format!("subject '{subject}' does not exist{near}");
            Failure::new(cause, "purlin schema list --deleted")
        }
        Some(Error::VERSION_NOT_FOUND) => Failure::new(
            format!("subject '{subject}' has no such version"),
            format!("purlin schema list {} --deleted", shell_word(subject)),
        ),
        _ => error.into(),
    }
}
