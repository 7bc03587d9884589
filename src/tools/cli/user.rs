//! `purlin user`: manages SCRAM users and their groups.

pub(super) mod groups;

use super::confirm::{self, Confirm};
use purlin_admin_api::risks;
use purlin_base::encoding;
use purlin_client_core::Admin;
use purlin_console::limits::access::PASSWORD_BYTES_MAX;
use purlin_records::spelling::did_you_mean;
use purlin_security::access::{
    AclFilter, Principal, ScramCredential, ScramMechanism, check_typed_user_name,
};
use purlin_security::limits::access::SCRAM_ITERATIONS;
use purlin_security::tls::Secret;
use purlin_terminal::client_file;
use purlin_terminal::connect::{ClusterArgs, block_on};
use purlin_terminal::failure::{Failure, warn};
use purlin_terminal::output::printable;
use serde::Serialize;
use serde_json::json;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use zeroize::Zeroizing;

/// The command that shows the current state, which error messages suggest.
const SHOW_COMMAND: &str = "purlin user list";

/// Commands about SCRAM users.
#[derive(Debug, clap::Subcommand)]
pub(super) enum UserCommand {
    /// Create a user, and print its password unless one is given
    #[command(after_help = "Examples:\n  \
        purlin user create alice\n  \
        purlin user create orders --client-file orders.properties")]
    Create(PasswordArgs),
    /// Replace a user's password; open connections stay logged in
    #[command(after_help = "Examples:\n  \
        purlin user set-password alice  # prints a new password\n  \
        purlin user set-password alice --password-file - < secret.txt")]
    SetPassword(PasswordArgs),
    /// List users, with their mechanisms and groups
    List(ClusterArgs),
    /// Delete a user, and close the connections that have logged in with its password
    #[command(after_help = "Examples:\n  \
        purlin user delete alice")]
    Delete(DeleteArgs),
    /// Add users to the groups that ACLs name, remove and list them
    #[command(subcommand)]
    Group(groups::GroupCommand),
}

/// Flags of `user create` and `user set-password`.
#[derive(Debug, clap::Args)]
pub(super) struct PasswordArgs {
    /// The user's name; ACLs call it User:NAME
    #[arg(value_parser = user_name)]
    name: String,
    /// Read the password from this file, or from stdin with - [default: generate one]
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
    /// Write the user's client settings to this new file, instead of printing the password
    #[arg(long, value_name = "FILE")]
    client_file: Option<PathBuf>,
    /// PBKDF2 iterations, from 4096 to 16384
    #[arg(long, value_name = "N", default_value_t = *SCRAM_ITERATIONS.start(), value_parser = parse_iterations)]
    iterations: u32,
    #[command(flatten)]
    cluster: ClusterArgs,
}

/// Flags of `user delete`.
#[derive(Debug, clap::Args)]
pub(super) struct DeleteArgs {
    /// The user's name
    #[arg(value_parser = user_name)]
    name: String,
    #[command(flatten)]
    confirm: Confirm,
    #[command(flatten)]
    cluster: ClusterArgs,
}

/// Parses a user's name. It refuses the principal form `User:NAME`.
pub(super) fn user_name(text: &str) -> Result<String, String> {
    check_typed_user_name(text).map(|()| text.to_owned())
}

fn parse_iterations(text: &str) -> Result<u32, String> {
    let (min, max) = SCRAM_ITERATIONS.into_inner();
    let count = text.parse().ok().filter(|count| SCRAM_ITERATIONS.contains(count));
    count.ok_or_else(|| format!("expected a number from {min} to {max}"))
}

pub(super) fn run(command: UserCommand) -> Result<(), Failure> {
    match command {
        UserCommand::Create(args) => block_on(set_password(args, true)),
        UserCommand::SetPassword(args) => block_on(set_password(args, false)),
        UserCommand::List(args) => block_on(list(args)),
        UserCommand::Delete(args) => block_on(delete(args)),
        UserCommand::Group(command) => groups::run(command),
    }
}

/// Reads a password from a file of one line, or from stdin for `-`. A final line ending is not part
/// of it.
fn read_password(path: &Path) -> Result<Secret, Failure> {
    let invalid = |why: &dyn std::fmt::Display| {
        Failure::Usage(format!("--password-file {}: {why}", path.display()))
    };
    let source: Box<dyn io::Read> = match path.to_str() {
        Some("-") => Box::new(io::stdin()),
        _ => Box::new(std::fs::File::open(path).map_err(|error| invalid(&error))?),
    };
    let mut bytes = Zeroizing::new(Vec::new());
    // The limit allows for UTF-16, a byte order mark, a line ending, and one more character to
    // detect a password that is too long.
    let mut source = source.take(2 * (PASSWORD_BYTES_MAX as u64 + 4));
    source.read_to_end(&mut bytes).map_err(|error| invalid(&error))?;
    let text = encoding::decode(&bytes).map_err(|error| invalid(&error))?;
    let text = Zeroizing::new(text.into_owned());
    let line = text.strip_suffix("\r\n").or(text.strip_suffix('\n')).unwrap_or(&text);
    if line.is_empty() || line.len() > PASSWORD_BYTES_MAX || line.contains(char::is_control) {
        return Err(invalid(&format!("expected one line of 1 to {PASSWORD_BYTES_MAX} bytes")));
    }
    Ok(Secret::new(line))
}

/// The user's mechanisms, and the names of all users.
async fn look_up_user(
    admin: &Admin,
    name: &str,
) -> Result<(Vec<ScramMechanism>, Vec<String>), Failure> {
    let all = admin.users().list().await?;
    let mechanisms = all
        .iter()
        .filter(|credential| credential.user == name)
        .map(|credential| credential.mechanism)
        .collect();
    Ok((mechanisms, all.into_iter().map(|credential| credential.user).collect()))
}

/// The failure for a user that does not exist. It suggests a similar name from `known`.
fn unknown(name: &str, known: &[String]) -> Failure {
    let hint = did_you_mean(name, known.iter().map(String::as_str));
    Failure::new(format!("user '{name}' does not exist{hint}"), SHOW_COMMAND)
}

/// Runs `user create` if `creates` is set, and otherwise `user set-password`.
async fn set_password(args: PasswordArgs, creates: bool) -> Result<(), Failure> {
    let name = args.name.as_str();
    let password = match &args.password_file {
        Some(path) => read_password(path)?,
        None => ScramCredential::random_password(),
    };
    let cluster = args.cluster.connect.cluster_to_change().await?;
    let admin = Admin::new(cluster.clone());
    let (existing, known) = look_up_user(&admin, name).await?;
    if creates && !existing.is_empty() {
        let next = "purlin user set-password, to replace its password";
        return Err(Failure::new(format!("user '{name}' already exists"), next));
    }
    if !creates && existing.is_empty() {
        return Err(unknown(name, &known));
    }
    if !creates {
        confirm::show_risk(risks::SET_PASSWORD);
    }
    // The client file is written before the password is set, so that a failed write does not leave
    // a user whose password nobody has.
    let file = args.client_file.as_deref();
    if let Some(path) = file {
        let settings = client_file::for_user(&cluster, name, password.expose())?;
        client_file::create(path, &client_file::render(settings)?)?;
    }
    if let Err(error) = admin.users().set_password(name, password.expose(), args.iterations).await {
        // The file stays if the outcome is unknown, because its password may have been set.
        if let Some(path) = file.filter(|_| !error.is_outcome_unknown()) {
            let _ = std::fs::remove_file(path);
        }
        return Err(Failure::of_change(error, SHOW_COMMAND));
    }
    let generated = (args.password_file.is_none() && file.is_none()).then(|| password.expose());
    let file = file.map(|path| path.display().to_string());
    let mut result = json!({ "user": name, "password": generated });
    if let Some(file) = &file {
        result["client_file"] = json!(file);
    }
    args.cluster.output.one(&result, |_| {
        let verb = if creates { "created user" } else { "set the password of user" };
        let password = generated.map(|text| format!("password: {text}\n")).unwrap_or_default();
        let file = file.as_ref().map(|path| format!("client file: {path}\n")).unwrap_or_default();
        Ok(format!("{verb} {}\n{password}{file}", printable(name)))
    })
}

/// One user in `user list`. `iterations` has the PBKDF2 count for each of `mechanisms`.
#[derive(Serialize)]
struct Row<'a> {
    user: &'a str,
    mechanisms: Vec<&'static str>,
    iterations: Vec<u32>,
    groups: Vec<&'a str>,
}

async fn list(args: ClusterArgs) -> Result<(), Failure> {
    let admin = args.admin().await?;
    let all = admin.users().list().await?;
    let stored = admin.users().memberships().await?.unwrap_or_default();
    let rows = all.chunk_by(|a, b| a.user == b.user).filter_map(|credentials| {
        Some(Row {
            user: &credentials.first()?.user,
            mechanisms: credentials.iter().map(|credential| credential.mechanism.name()).collect(),
            iterations: credentials.iter().map(|credential| credential.iterations).collect(),
            groups: stored.groups_of(&credentials.first()?.user).collect(),
        })
    });
    let mut columns = vec!["user", "mechanisms", "iterations"];
    columns.extend((!stored.memberships.is_empty()).then_some("groups"));
    args.output.rows(&columns, &rows.collect::<Vec<_>>())
}

async fn delete(args: DeleteArgs) -> Result<(), Failure> {
    let name = args.name.as_str();
    let cluster = args.cluster.connect.cluster_to_change().await?;
    // Deleting one's own user is refused, because it may be the only super user.
    if cluster.security().properties().any(|setting| setting == ("sasl.username", name)) {
        let cause = format!("you are logged in as {}", printable(name));
        return Err(Failure::new(cause, "log in as another administrator to delete this user"));
    }
    let admin = Admin::new(cluster);
    let (mechanisms, known) = look_up_user(&admin, name).await?;
    if mechanisms.is_empty() {
        return Err(unknown(name, &known));
    }
    let filter =
        AclFilter { principal: Some(Principal::user(name).to_string()), ..Default::default() };
    // A cluster without an authoriser fails this request, which counts as no ACLs.
    let acls = admin.acls().list(&filter).await.map_or(0, |acls| acls.len());
    let groups = admin.users().memberships().await?.unwrap_or_default().groups_of(name).count();
    args.confirm.confirm_risk(risks::DELETE_USER, &format!("Delete user {name}?"))?;
    admin
        .users()
        .delete(name, &mechanisms)
        .await
        .map_err(|error| Failure::of_change(error, SHOW_COMMAND))?;
    if acls > 0 {
        warn(
            "the user's ACLs remain, and apply to a new user, token or certificate of that name; \
             purlin acl remove --user NAME revokes them",
        );
    }
    if groups > 0 {
        warn(
            "the name stays in its groups, also for a new user, token or certificate of that \
             name; purlin user group list --user NAME shows them",
        );
    }
    let deleted = json!({ "user": name, "acls_left": acls, "groups_left": groups });
    args.cluster.output.done(&deleted, &format!("deleted user {name}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_file_is_read_as_a_client_reads_it() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        let wide = b"\xff\xfes\0e\0c\0r\0e\0t\0\r\0\n\0";
        for text in [&b"secret"[..], b"secret\r\n", b"\xef\xbb\xbfsecret\n", wide] {
            std::fs::write(&file, text).expect("written");
            assert_eq!(read_password(file.path()).expect("one line").expose(), "secret");
            assert_eq!(Secret::read(file.path()).expect("one line").expose(), "secret");
        }
    }
}
