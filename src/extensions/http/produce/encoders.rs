//! Loads the encoders for the registry subjects that an HTTP write names in its `schema` and
//! `key_schema` parameters.
//!
//! Each request asks the schema registry for the subject's version, with its own caller's rights.
//! Only the parsed schemas are cached and shared between callers.

use crate::{Call, Error, Params};
use purlin_base::env::sync::Mutex;
use purlin_records::schema_client::{Selector, Version};
use purlin_records::typed::{Encoder, Encoders};
use std::collections::VecDeque;

const CACHED_SCHEMAS_MAX: usize = 64;

/// The most bytes of schema text in the cache. The newest schema is kept at any size.
const CACHED_BYTES_MAX: usize = 1024 * 1024;

/// The encoders for the schema versions that this node has parsed lately, oldest first.
#[derive(Default)]
struct EncoderCache(Mutex<VecDeque<(Version, Encoder)>>);

impl EncoderCache {
    fn get(&self, wanted: &Version) -> Option<Encoder> {
        let is_wanted = |version: &Version| {
            version.id == wanted.id
                && version.subject == wanted.subject
                && version.source == wanted.source
        };
        self.0
            .lock()
            .iter()
            .find(|(version, _)| is_wanted(version))
            .map(|(_, encoder)| encoder.clone())
    }

    fn insert(&self, version: Version, encoder: Encoder) {
        let mut all = self.0.lock();
        while all.len() >= CACHED_SCHEMAS_MAX
            || all.iter().map(|(version, _)| version.source.text.len()).sum::<usize>()
                > CACHED_BYTES_MAX
        {
            all.pop_front();
        }
        all.push_back((version, encoder));
    }
}

pub(super) async fn load(call: &Call, params: &Params) -> Result<Encoders, Error> {
    let mut encoders = Encoders::default();
    for (name, encoder) in [("key_schema", &mut encoders.key), ("schema", &mut encoders.value)] {
        if let Some(subject) = params.text(name)? {
            *encoder = Some(load_by_name(call, subject).await.map_err(|error| error.at(name))?);
        }
    }
    Ok(encoders)
}

/// Loads the encoder for `name`, which is `SUBJECT` or `SUBJECT:VERSION`.
async fn load_by_name(call: &Call, name: &str) -> Result<Encoder, Error> {
    let versioned =
        name.rsplit_once(':').and_then(|(subject, version)| Some((subject, version.parse().ok()?)));
    let (subject, selector) = versioned.unwrap_or((name, Selector::Latest));
    if subject.is_empty() {
        return Err(Error::bad_request("name a subject"));
    }
    let session = call.session().await?;
    let cache = call.port().state::<EncoderCache>();
    let version = session.registry.version(subject, selector, false).await?;
    if let Some(encoder) = cache.get(&version) {
        return Ok(encoder);
    }
    let encoder = Encoder::of_version(&session.registry, subject, &version, None).await?;
    cache.insert(version, encoder.clone());
    Ok(encoder)
}
