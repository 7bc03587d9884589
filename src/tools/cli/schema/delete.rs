//! `purlin schema delete`: deletes a subject or a version, softly or permanently.

use super::{CommonFlags, subject_name, with_subject_advice};
use crate::confirm::Confirm;
use purlin_base::types::text::shell_word;
use purlin_records::schema_client::Selector;
use purlin_terminal::failure::Failure;
use purlin_terminal::text::counted;
use serde_json::json;

/// Flags of `schema delete`.
#[derive(Debug, clap::Args)]
#[command(disable_version_flag = true)]
pub(crate) struct DeleteArgs {
    /// The subject
    #[arg(value_parser = subject_name)]
    subject: String,
    /// Delete only this version [default: all]
    #[arg(short = 'v', long = "version", value_name = "VERSION")]
    number: Option<Selector>,
    /// Also remove the schemas, so that records written with them can no longer be decoded.
    /// Otherwise they are only hidden from lists and compatibility checks
    #[arg(long)]
    permanent: bool,
    #[command(flatten)]
    confirm: Confirm,
    #[command(flatten)]
    common: CommonFlags,
}

pub(super) async fn run(args: DeleteArgs) -> Result<(), Failure> {
    let subject = args.subject.as_str();
    let registry = args.common.open_to_change().await?;
    // `selected` starts as the subject's version numbers, each with whether it is soft-deleted. It
    // is `None` if the user may not read them.
    let mut selected = match registry.numbers(subject).await {
        // The deletion goes ahead without the list, because a user may have the right to delete and
        // none to read. Only `latest` cannot be resolved without reading.
        Err(error) if error.is_forbidden() && args.number != Some(Selector::Latest) => None,
        result => Some(with_subject_advice(&registry, subject, result).await?),
    };
    let number = match args.number {
        Some(Selector::Number(number)) => Some(number),
        // `latest` is resolved first, so that a retried request cannot delete a second version.
        Some(Selector::Latest) => {
            let latest = registry.version(subject, Selector::Latest, false).await;
            Some(with_subject_advice(&registry, subject, latest).await?.version)
        }
        None => None,
    };
    let mut target = match number {
        Some(number) => format!("'{subject}' version {number}"),
        None => format!("subject '{subject}'"),
    };
    if let Some(selected) = &mut selected {
        selected.retain(|(version, _)| number.is_none_or(|number| number == *version));
        if selected.is_empty() {
            let next = format!("purlin schema list {} --deleted", shell_word(subject));
            return Err(Failure::new(format!("{target} does not exist"), next));
        }
        selected.retain(|(_, is_deleted)| args.permanent || !is_deleted);
        if selected.is_empty() {
            let next = "--permanent, to remove it for good";
            return Err(Failure::new(format!("{target} is already deleted"), next));
        }
        if number.is_none() {
            target = format!("{target} with {}", counted(selected.len(), "version"));
        }
    }
    args.confirm.prompt(&match args.permanent {
        true => {
            format!("Delete {target} for good? {}", purlin_admin_api::risks::DELETE_SCHEMA.text)
        }
        false => format!("Delete {target}? Records that use it stay readable."),
    })?;
    // A permanent deletion also starts with a soft one, which may have been done already.
    match registry.delete(subject, number, false).await {
        Err(error) if args.permanent && error.is_not_found() => {}
        result => with_subject_advice(&registry, subject, result).await?,
    }
    if args.permanent {
        with_subject_advice(&registry, subject, registry.delete(subject, number, true).await)
            .await?;
    }
    let versions =
        selected.map(|all| all.into_iter().map(|(version, _)| version).collect::<Vec<_>>());
    let result = json!({ "subject": subject, "versions": versions, "permanent": args.permanent });
    let suffix = if args.permanent { " permanently" } else { "" };
    args.common.output.done(&result, &format!("deleted {target}{suffix}"))
}
