//! Handles a `~`, or a placeholder such as `${ZONE}`, that no shell or template has expanded in a
//! setting's value. A `Layer` holds the settings of one source, such as the flags or a file.

use super::layer::{Layer, Problems, excerpt};
use purlin_base::types::text::{UNEXPANDED_PATH, has_placeholder, is_unexpanded_path};
use std::path::{Path, PathBuf};

/// Refuses a placeholder in the rack or the object store's URL, where it would go unnoticed: all
/// nodes would be in one rack, or all clusters in one prefix of a bucket. It is called only for a
/// new node, because an existing one may have data under such a value.
pub(super) fn refuse_placeholders(layer: &Layer, problems: &mut Problems) {
    use crate::broker::{BROKER_RACK, REMOTE_URL};
    for key in ["rack", BROKER_RACK.name, REMOTE_URL.name] {
        if let Some(setting) = layer.get(key).filter(|setting| has_placeholder(&setting.value)) {
            let reason = "it would be used without expansion; write the value itself";
            problems.errors.push(setting.invalid(key, reason));
        }
    }
}

/// `path` with a leading `~` replaced by `home`. Returns `None` if the path has no leading `~`, or
/// exists as it is written, since an earlier release may have created a directory named `~`.
pub fn expand_home(path: &Path, home: &Path) -> Option<PathBuf> {
    let rest = path.strip_prefix("~").ok()?;
    (home.is_absolute() && !path.exists())
        .then(|| home.components().chain(rest.components()).collect())
}

/// Expands `~` in the paths of a layer, refuses a path that is still unexpanded and does not exist,
/// and warns of any other value that looks unexpanded.
pub(super) fn expand(layer: &mut Layer, home: &Path, problems: &mut Problems) {
    for (key, setting) in layer {
        let is_path = matches!(&**key, "data-dir" | "config") || key.ends_with(".location");
        if let Some(path) = expand_home(Path::new(&setting.value), home).filter(|_| is_path) {
            setting.value = path.to_string_lossy().into_owned();
        }
        let value = &setting.value;
        if is_path && is_unexpanded_path(value) && !Path::new(value).exists() {
            problems.errors.push(setting.invalid(key, UNEXPANDED_PATH));
            continue;
        }
        let is_unexpanded = match is_path {
            true => is_unexpanded_path(value) || value.contains('$'),
            // Secrets and patterns are not checked, because they may hold any character.
            false => {
                let is_free_text =
                    ["password", "secret", "jaas", "rules"].iter().any(|word| key.contains(word));
                !is_free_text && has_placeholder(value)
            }
        };
        if is_unexpanded {
            problems.warnings.push(format!(
                "{key} of {} is used as it is written, without expansion: {}",
                setting.source_name,
                excerpt(value)
            ));
        }
    }
}
