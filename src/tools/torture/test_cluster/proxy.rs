//! A real proxy in front of the nodes' HTTP ports, with only the settings that it needs to forward.

use crate::network;
use std::fs::{self, File};
use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::time::{Duration, Instant};

/// The directory for the proxy's settings and logs, below the run's folder.
pub(super) const FOLDER: &str = "proxy";

/// How long the proxy may take to begin listening.
const START_MAX: Duration = Duration::from_secs(30);
const POLL_EVERY: Duration = Duration::from_millis(20);

/// A proxy that a run can start.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum ProxyKind {
    /// It buffers bodies, and repeats a failed GET at the next node
    Nginx,
    /// It lets a request wait at a node after its client has gone
    Haproxy,
}

impl ProxyKind {
    /// The name of its program, and of its Debian package.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Nginx => "nginx",
            Self::Haproxy => "haproxy",
        }
    }

    /// Its program, if that is installed.
    #[must_use]
    pub fn program(self) -> Option<PathBuf> {
        let path = std::env::var_os("PATH").unwrap_or_default();
        let folders = std::env::split_paths(&path).chain([PathBuf::from("/usr/sbin")]);
        folders.map(|folder| folder.join(self.name())).find(|file| file.is_file())
    }
}

/// A proxy process, which runs until this value is dropped. Its clients speak plain HTTP, even if
/// the nodes use TLS.
#[derive(Debug)]
pub(super) struct Proxy {
    address: SocketAddr,
    child: Child,
}

impl Proxy {
    /// Starts the proxy in front of `nodes`, each `HOST:PORT`, and waits until it listens.
    pub(super) async fn start(
        kind: ProxyKind,
        results: &Path,
        nodes: &[String],
        has_tls: bool,
    ) -> io::Result<Self> {
        let missing = || io::Error::other(format!("{} is not installed", kind.name()));
        let program = kind.program().ok_or_else(missing)?;
        let folder = results.join(FOLDER);
        let config = folder.join("proxy.conf");
        let log = folder.join("proxy.log");
        fs::create_dir_all(&folder)?;
        let address = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?.local_addr()?;
        let mut command = network::wrapped(&network::die_with_parent(), &program);
        match kind {
            ProxyKind::Nginx => {
                fs::write(&config, nginx_config(address, nodes, has_tls))?;
                command.args(["-e", "stderr", "-p"]).arg(&folder).arg("-c").arg(&config);
            }
            ProxyKind::Haproxy => {
                fs::write(&config, haproxy_config(address, nodes, has_tls))?;
                command.args(["-db", "-n", "400", "-f"]).arg(&config);
            }
        }
        // The proxy gets its own process group, so that Ctrl-C does not reach it. The run's clients
        // still need the proxy after Ctrl-C.
        command.process_group(0).stdin(Stdio::null()).stdout(Stdio::null());
        let mut proxy = Self { address, child: command.stderr(File::create(&log)?).spawn()? };
        let deadline = Instant::now() + START_MAX;
        while tokio::net::TcpStream::connect(address).await.is_err() {
            if proxy.child.try_wait()?.is_some() || Instant::now() > deadline {
                let log_text = fs::read_to_string(&log)?;
                return Err(io::Error::other(format!("{} did not start: {log_text}", kind.name())));
            }
            tokio::time::sleep(POLL_EVERY).await;
        }
        Ok(proxy)
    }

    pub(super) fn url(&self) -> String {
        format!("http://{}", self.address)
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        // Errors mean that it has ended already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Configures nginx as one process that writes only to its folder. The upstream is called
/// `localhost` because nginx sends that name as `Host`, and a node that listens on loopback checks
/// that header.
fn nginx_config(address: SocketAddr, nodes: &[String], has_tls: bool) -> String {
    let servers: String = nodes.iter().map(|node| format!("server {node}; ")).collect();
    let kinds = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"];
    let paths = kinds.map(|kind| format!("{kind}_temp_path {kind};\n")).concat();
    let pass = match has_tls {
        true => "proxy_pass https://localhost; proxy_ssl_protocols TLSv1.2 TLSv1.3;",
        false => "proxy_pass http://localhost;",
    };
    format!(
        "daemon off;\nmaster_process off;\npid nginx.pid;\nevents {{}}\nhttp {{\naccess_log off;\n{paths}\
         upstream localhost {{ {servers}}}\nserver {{ listen {address}; location / {{ {pass} }} }}\n}}\n"
    )
}

/// Configures HAProxy, with the timeouts of Debian's default file.
fn haproxy_config(address: SocketAddr, nodes: &[String], has_tls: bool) -> String {
    let tls = if has_tls { " ssl verify none" } else { "" };
    let server = |(node, number): (&String, u32)| format!("  server node{number} {node}{tls}\n");
    let servers: String = nodes.iter().zip(1..).map(server).collect();
    format!(
        "defaults\n  mode http\n  timeout connect 5s\n  timeout client 50s\n  timeout server 50s\n\
         listen purlin\n  bind {address}\n{servers}"
    )
}
