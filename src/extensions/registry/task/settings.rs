//! Serves the schema registry's `/config` and `/mode`, which read and change the settings of a
//! *scope*: a subject, a context (a namespace of subjects) or the whole registry.

use super::{RequestHandler, event};
use crate::body::{from_json, to_json};
use crate::route::Verb;
use crate::state::subject::Name;
use crate::state::{Change, Config, Error, Mode, Store, code};
use purlin_admin_api::events::kind;
use purlin_schema::{Level, Policy};
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Confluent's settings that change what is registered. They are refused, because ignoring one
/// would mislead.
const UNSUPPORTED: [&str; 6] = [
    "alias",
    "compatibilityGroup",
    "defaultMetadata",
    "defaultRuleSet",
    "overrideMetadata",
    "overrideRuleSet",
];

/// The body of a PUT, and of its response.
#[derive(Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
struct Update {
    #[serde(skip_serializing_if = "Option::is_none")]
    compatibility: Option<String>,
    /// An alias of `compatibility`. It is accepted because GET responds with this name.
    #[serde(skip_serializing)]
    compatibility_level: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    compatibility_policy: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    normalize: Option<bool>,
}

/// Parses the body of a PUT. Returns the settings, and the response body that echoes them.
fn read_config(body: &str) -> Result<(Config, String), Error> {
    let invalid = |message: String| Error::new(code::INVALID_CONFIG, message);
    let fields: BTreeMap<String, Option<IgnoredAny>> = from_json(body)?;
    if let Some(name) = UNSUPPORTED.iter().find(|name| matches!(fields.get(**name), Some(Some(_))))
    {
        return Err(invalid(format!("This registry does not support the config {name}.")));
    }
    let mut update: Update = from_json(body)?;
    let bad_level = || {
        let all = Level::ALL.map(Level::name).join(", ");
        invalid(format!("Invalid compatibility level. Valid values are {all}."))
    };
    let bad_policy = || invalid("Invalid compatibilityPolicy; use STRICT or LENIENT.".to_owned());
    let level = update.compatibility.as_deref().or(update.compatibility_level.as_deref());
    let policy = update.compatibility_policy.as_deref();
    let config = Config {
        level: level.map(|name| Level::from_name(name).ok_or_else(bad_level)).transpose()?,
        policy: policy.map(|name| Policy::from_name(name).ok_or_else(bad_policy)).transpose()?,
        normalize: update.normalize,
    };
    if config == Config::default() {
        return Err(bad_level());
    }
    update.compatibility = config.level.map(|level| level.name().to_owned());
    update.compatibility_policy = config.policy.map(|policy| policy.name().to_owned());
    Ok((config, to_json(&update)))
}

fn read_mode(body: &str) -> Result<Mode, Error> {
    #[derive(Deserialize)]
    struct Body {
        mode: Option<String>,
    }
    let name = from_json::<Body>(body)?.mode.unwrap_or_default().to_ascii_uppercase();
    serde_json::from_value(name.into()).map_err(|_| {
        let message =
            "Invalid mode. Valid values are READWRITE, READONLY, READONLY_OVERRIDE, IMPORT.";
        Error::new(code::INVALID_MODE, message)
    })
}

impl RequestHandler<'_> {
    /// Fails unless the scope has a setting of its own, or the request accepts an inherited one.
    fn check_present(&self, scope: &str, verb: Verb, is_set: bool, code: u32) -> Result<(), Error> {
        match verb {
            _ if is_set || scope.is_empty() => Ok(()),
            Verb::Get if self.route.flag("defaultToGlobal") => Ok(()),
            Verb::Get => {
                Err(Error::new(code, format!("Subject '{scope}' has no setting of its own.")))
            }
            _ => Err(Error::no_subject(scope)),
        }
    }

    /// Writes the change of a setting, and records an event if its `stored` text changes.
    async fn write_setting(
        &self,
        name: &str,
        scope: &str,
        change: Change,
        stored: &(dyn Fn(&Store) -> Option<String> + Sync),
    ) -> Result<(), Error> {
        let earlier = self.view.read(|store| Ok(stored(store)))?;
        self.view.write(change).await?;
        if let Ok(later) = self.view.read(|store| Ok(stored(store)))
            && later != earlier
        {
            (self.record)(
                event(kind::CONFIG_CHANGED, scope).detail(name).was(earlier).became(later),
            );
        }
        Ok(())
    }

    pub(crate) async fn config(&self, scope: &Name, verb: Verb) -> Result<String, Error> {
        let current = |store: &Store| {
            self.check_present(scope, verb, store.own_config(scope).is_some(), code::NO_CONFIG)?;
            Ok(to_json(&store.config(scope)))
        };
        let (config, response) = match verb {
            Verb::Get => return self.view.read(current),
            Verb::Put => read_config(self.body).map(|(config, echo)| (Some(config), echo))?,
            Verb::Delete => (None, self.view.read(current)?),
        };
        let change = Change::Config { scope: Arc::clone(scope), config };
        let stored = |store: &Store| store.own_config(scope).map(|config| to_json(&config));
        self.write_setting("schema config", scope, change, &stored).await?;
        Ok(response)
    }

    pub(crate) async fn mode(&self, scope: &Name, verb: Verb) -> Result<String, Error> {
        let current = |store: &Store| {
            self.check_present(scope, verb, store.own_mode(scope).is_some(), code::NO_MODE)?;
            Ok(store.mode(scope))
        };
        let shown =
            if verb == Verb::Put { read_mode(self.body)? } else { self.view.read(current)? };
        if verb != Verb::Get {
            let mode = (verb == Verb::Put).then_some(shown);
            let force = self.route.flag("force");
            let change = Change::Mode { scope: Arc::clone(scope), mode, force };
            let name = |mode: Mode| to_json(&mode).trim_matches('"').to_owned();
            let stored = |store: &Store| store.own_mode(scope).map(name);
            self.write_setting("schema mode", scope, change, &stored).await?;
        }
        Ok(json!({ "mode": shown }).to_string())
    }
}
