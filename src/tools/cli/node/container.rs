//! `purlin node container`: the default command of the container image.

use super::or_init::init_or_join;
use super::{InitFlags, NewNode, with_seeds};
use purlin_node::SeedPolicy;
use purlin_node::image::{self, Plan, Role};
use purlin_node::settings::{self, Launch};
use purlin_settings::config::{NodeFlags, StartMode};
use purlin_terminal::failure::Failure;
use std::ffi::OsString;

/// In the image, inserts `node container` if the arguments start with a node's flag instead of a
/// command, as in `docker run purlin --secure`.
pub(crate) fn with_image_command(mut arguments: Vec<OsString>) -> Vec<OsString> {
    let mut words = arguments.iter().skip(1).map(|word| word.to_str().unwrap_or_default());
    // `--log-format` is skipped, because every command has it.
    let first = match words.next() {
        Some("--log-format") => words.nth(1),
        Some(word) if word.starts_with("--log-format=") => words.next(),
        first => first,
    };
    let first = first.and_then(|word| word.strip_prefix("--")?.split('=').next());
    let is_node_flag = |name: &str| {
        let flags = <InitFlags as clap::Args>::augment_args(clap::Command::new("container"));
        flags.get_arguments().any(|flag| flag.get_long() == Some(name))
    };
    if image::is_inside() && first.is_some_and(is_node_flag) {
        arguments.splice(1..1, ["node", "container"].map(OsString::from));
    }
    arguments
}

/// Runs the container's node. Unless its data directory already has a node, it founds a cluster or
/// joins one through `seeds`.
pub(super) fn serve(seeds: &[String], new: NewNode) -> Result<(), Failure> {
    let seed_policy = SeedPolicy { waits_indefinitely: true, uncounted: 0 };
    let launch = Launch { or_start: true, is_image: true, seed_policy, ..new.launch() };
    let security = new.secure.options(false)?;
    let flags = with_seeds(new.node, seeds);
    let Plan { data_dir, warning, role } = Plan::of(&flags)?;
    warning.iter().for_each(|warning| purlin_base::warn!("{warning}"));
    purlin_base::info!(dir = %data_dir.display(), "the node's data directory");
    let flags = NodeFlags { data_dir: Some(data_dir), ..flags };
    if role == Role::Alone {
        return Ok(settings::serve(StartMode::Init, flags, security, launch)?);
    }
    Ok(init_or_join(role == Role::FirstVoter, flags, security, launch)?)
}
