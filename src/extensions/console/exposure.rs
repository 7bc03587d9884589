//! Decides whether a web console request comes from this machine. On an admin port without logins,
//! only such requests may see record contents by default.
//!
//! The reason is that the admin port is often open to a whole network, because earlier releases
//! served only metrics on it.

use axum::http::{HeaderMap, header};
use purlin_http_server::hosts::host_name;
use std::net::IpAddr;

/// Headers by which a proxy on this machine shows that the client is elsewhere.
const FORWARDED: [&str; 4] = ["forwarded", "x-forwarded-for", "x-forwarded-host", "x-real-ip"];

/// Why a request does not count as local, if it does not.
pub(super) fn non_local_reason(peer: IpAddr, headers: &HeaderMap) -> Option<&'static str> {
    if !peer.to_canonical().is_loopback() {
        return Some("this request came from another address");
    }
    if FORWARDED.iter().any(|name| headers.contains_key(*name)) {
        return Some("this request came through a proxy");
    }
    // The Host header must name loopback too, because a page of another site can point its own name
    // at 127.0.0.1 (DNS rebinding).
    let mut hosts = headers.get_all(header::HOST).iter();
    match (hosts.next().and_then(|host| host.to_str().ok()), hosts.next()) {
        (Some(host), None) if is_loopback_host(host) => None,
        _ => Some("this request's Host is not localhost or a loopback address"),
    }
}

fn is_loopback_host(authority: &str) -> bool {
    let name = host_name(authority);
    name.eq_ignore_ascii_case("localhost")
        || name.parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_local(peer: &str, headers: &[(&'static str, &str)]) -> bool {
        let mut map = HeaderMap::new();
        for (name, value) in headers {
            map.append(*name, value.parse().expect("a header value"));
        }
        non_local_reason(peer.parse().expect("an address"), &map).is_none()
    }

    #[test]
    fn both_the_peer_and_the_host_must_be_loopback() {
        for host in
            ["localhost", "LOCALHOST:9644", "127.0.0.1:1", "127.8.0.1", "[::1]:9644", "[::1]"]
        {
            for peer in ["127.0.0.1", "::1", "::ffff:127.0.0.1"] {
                assert!(is_local(peer, &[("host", host)]), "{peer} {host}");
            }
            assert!(!is_local("192.0.2.7", &[("host", host)]), "{host}");
        }
        for host in
            ["", "example.com", "localhost.example.com", "127.0.0.1.example.com:80", "0.0.0.0"]
        {
            assert!(!is_local("127.0.0.1", &[("host", host)]), "{host}");
        }
        assert!(!is_local("127.0.0.1", &[]));
        assert!(!is_local("127.0.0.1", &[("host", "localhost"), ("host", "example.com")]));
        assert!(!is_local("127.0.0.1", &[("host", "localhost"), ("x-forwarded-for", "192.0.2.7")]));
    }
}
