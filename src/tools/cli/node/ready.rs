//! `purlin node ready`: the container image's health check, which asks the node's `/readyz` because
//! that needs no login.

use purlin_node::image;
use purlin_pipelines::http_client::{self, Client};
use purlin_security::tls::{self, Anchor};
use purlin_settings::config::HostPort;
use purlin_terminal::failure::Failure;
use rustls::ClientConfig;
use std::time::Duration;

/// The timeout of the request. It is shorter than the time that the image allows its health check,
/// so that this command can print the cause before it is killed.
const WAIT_MAX: Duration = Duration::from_secs(3);
const RESPONSE_BYTES_MAX: usize = 4 * 1024;

/// Flags of `node ready`.
#[derive(Debug, clap::Args)]
pub(crate) struct ReadyArgs {
    /// The node's admin port [default: that of the container's node]
    #[arg(long, value_name = "HOST:PORT", value_parser = address)]
    admin: Option<HostPort>,
}

fn address(text: &str) -> Result<HostPort, &'static str> {
    HostPort::parse(text).ok_or("write it as HOST:PORT, such as 127.0.0.1:9644")
}

pub(super) async fn run(args: ReadyArgs) -> Result<(), Failure> {
    let address = args.admin.unwrap_or_else(image::own_admin_address);
    let client =
        client().map_err(|cause| Failure::plain(format!("cannot set up HTTP: {cause}")))?;
    let outcome = tokio::time::timeout(WAIT_MAX, query(&client, &address)).await;
    match outcome.unwrap_or_else(|_| Err("the request timed out".to_owned())) {
        Ok((200, _)) => Ok(()),
        Ok((_, reasons)) => Err(Failure::plain(format!("the node is not ready: {reasons}"))),
        Err(cause) => Err(Failure::new(
            format!("no node responds at {address}: {cause}"),
            "read the node's log; if its admin port is elsewhere, add --admin HOST:PORT",
        )),
    }
}

/// The status and the text of `/readyz`. HTTPS is tried before HTTP, because a secure node counts a
/// plain request as a failed handshake.
async fn query(client: &Client, address: &HostPort) -> Result<(u16, String), String> {
    let get = |scheme: &str| client.get(format!("{scheme}://{address}/readyz?serving")).send();
    let response = match get("https").await {
        Ok(response) => response,
        Err(_) => get("http").await.map_err(http_client::cause)?,
    };
    let status = response.status().as_u16();
    let body = http_client::body(response, RESPONSE_BYTES_MAX).await.map_err(http_client::cause)?;
    Ok((status, String::from_utf8_lossy(&body).trim().replace('\n', "; ")))
}

/// Builds a client that accepts any certificate, as Kubernetes' probes do: it sends no secret, and
/// a joining node has only a temporary certificate. It ignores any proxy in the environment.
fn client() -> Result<Client, String> {
    let config = ClientConfig::builder_with_provider(tls::provider())
        .with_safe_default_protocol_versions()
        .map_err(|error| error.to_string())?
        .dangerous()
        .with_custom_certificate_verifier(tls::verifier(Anchor::Any, false))
        .with_no_client_auth();
    Client::builder()
        .tls_backend_preconfigured(config)
        .no_proxy()
        .build()
        .map_err(http_client::cause)
}
