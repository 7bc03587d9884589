//! `purlin node token`, which issues a token with which new nodes join a secure cluster, and
//! `purlin node ca`, which shows and rotates the cluster's built-in certificate authority.

use purlin_node::limits::trust::TOKEN_LIFETIME_S_MAX;
use purlin_security::trust::Stage;
use purlin_security::trust::control::{Authorities, Request, Response};
use purlin_terminal::connect::ClusterArgs;
use purlin_terminal::failure::Failure;
use purlin_terminal::output::{Format, printable, table};
use purlin_terminal::progress::note;
use std::io::IsTerminal as _;

/// Default lifetime of a join token.
const TOKEN_LIFETIME_S: i64 = 24 * 60 * 60;

/// Flags of `node token`.
#[derive(Debug, clap::Args)]
pub(crate) struct TokenArgs {
    /// How long nodes can join with it, such as 15m or 7d; at most 30d [default: 24h]
    #[arg(long, value_name = "DURATION", value_parser = token_lifetime)]
    ttl: Option<i64>,
    #[command(flatten)]
    cluster: ClusterArgs,
}

fn token_lifetime(text: &str) -> Result<i64, String> {
    super::secure::seconds(text, 1..=TOKEN_LIFETIME_S_MAX)
}

/// Commands about the built-in CA.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum CaCommand {
    /// Show the trusted CAs, and how far a rotation has come
    Show {
        /// Print their certificates, for a client's ssl.ca.location
        #[arg(long, conflicts_with = "format")]
        pem: bool,
        #[command(flatten)]
        cluster: ClusterArgs,
    },
    /// Add a new CA beside the current one, and revoke all join tokens
    #[command(after_help = "Examples:\n  \
        purlin node ca rotate\n  \
        purlin node ca show --pem > ca.pem  # give this file to every client\n  \
        purlin node ca rotate --finish")]
    Rotate {
        /// Switch to the new CA and distrust the old one; clients must have the new one first
        #[arg(long)]
        finish: bool,
        #[command(flatten)]
        cluster: ClusterArgs,
    },
}

fn unsupported() -> Failure {
    Failure::new("this broker has no built-in CA", "check --bootstrap, or upgrade the cluster")
}

pub(super) async fn token(args: TokenArgs) -> Result<(), Failure> {
    let request = Request::Token { lifetime_s: args.ttl.unwrap_or(TOKEN_LIFETIME_S) };
    let response =
        args.cluster.admin().await?.operations().trust("creating a token", request).await?;
    let Some(Response::Token(issued)) = response else { return Err(unsupported()) };
    args.cluster.output.one(&issued, |issued| Ok(format!("{}\n", issued.token)))?;
    if args.cluster.output.format == Format::Table && std::io::stdout().is_terminal() {
        note(&printable(&format!(
            "valid until {}: purlin node join --seed {} --token TOKEN --data-dir DIR",
            issued.expires, issued.seed
        )));
    }
    Ok(())
}

pub(super) async fn ca(command: CaCommand) -> Result<(), Failure> {
    let (activity, request, only_pem, cluster) = match command {
        CaCommand::Show { pem, cluster } => ("describing the CA", Request::Describe, pem, cluster),
        CaCommand::Rotate { finish, cluster } => {
            cluster.connect.show_context()?;
            let request = if finish { Request::FinishRotation } else { Request::BeginRotation };
            ("rotating the CA", request, false, cluster)
        }
    };
    let response = cluster.admin().await?.operations().trust(activity, request).await?;
    let Some(Response::Authorities(authorities)) = response else { return Err(unsupported()) };
    cluster.output.one(&authorities, |authorities| {
        if only_pem { Ok(authorities.pem.clone()) } else { describe(authorities) }
    })
}

fn describe(authorities: &Authorities) -> Result<String, Failure> {
    let mut text = table(&["sha256", "expires", "signs"], &authorities.authorities)?;
    for node in &authorities.waiting_for {
        text += &format!("waiting for {node}\n");
    }
    text += match authorities.stage {
        Stage::Stable => "",
        Stage::Announced => {
            "\nA rotation is in progress. Give every client both CAs, and then finish it:\n  \
             purlin node ca show --pem > ca.pem\n  \
             purlin node ca rotate --finish\n\
             A rotation does not change passwords. After a leak, follow \"Locking out a lost disk\" \
             in docs/securing/SECURITY.md.\n"
        }
        Stage::Switched => "\nThe old CA is still trusted; run: purlin node ca rotate --finish\n",
    };
    Ok(text)
}
