//! The names by which a port without a login may be addressed.
//!
//! A web page can point its own name at any address (DNS rebinding). The browser then takes the
//! port for the page's own origin, and only the request's `Host` header reveals that.

use axum::http::{HeaderMap, header};
use purlin_settings::broker::HTTP_ALLOWED_HOSTS;
use std::net::IpAddr;

/// No site can register a name in these domains.
const PRIVATE_DOMAINS: [&str; 4] = ["localhost", "local", "internal", "svc"];

/// A request's `Host` that is no known name of this cluster.
#[derive(Debug, PartialEq, Eq)]
pub struct ForeignHost(String);

impl ForeignHost {
    /// The sentence of the error response that says why the request was refused.
    pub fn cause(&self) -> String {
        format!("this port needs no login, and {:.200} is not one of its host names", self.0)
    }

    /// The next step that the error advises the user to take.
    pub fn next(&self) -> String {
        format!("Use the node's address, or add {:.200} to {HTTP_ALLOWED_HOSTS}.", self.0)
    }
}

/// Fails if a web page may control the request's host name. `is_known` gets that name in lower
/// case.
pub fn check(headers: &HeaderMap, is_known: &dyn Fn(&str) -> bool) -> Result<(), ForeignHost> {
    // Every browser sends the header, so a request without one passes.
    for value in headers.get_all(header::HOST) {
        let name = normalised(host_name(&String::from_utf8_lossy(value.as_bytes())));
        if !is_private(&name) && !is_known(&name) {
            return Err(ForeignHost(name));
        }
    }
    Ok(())
}

/// A `Host` header without its port and brackets.
pub fn host_name(authority: &str) -> &str {
    let host = match authority.rsplit_once(':') {
        Some((host, port)) if port.parse::<u16>().is_ok() => host,
        _ => authority,
    };
    host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host)
}

fn normalised(name: &str) -> String {
    name.strip_suffix('.').unwrap_or(name).to_ascii_lowercase()
}

/// Whether no public site can own `name`: it is an IP address, a single label, or in a private
/// domain.
fn is_private(name: &str) -> bool {
    // A last label with an underscore counts as private. Docker Compose's host names end in a
    // network name such as `shop_default`, and no top-level domain has an underscore.
    let is_private_domain = |domain| PRIVATE_DOMAINS.contains(&domain) || domain.contains('_');
    name.parse::<IpAddr>().is_ok()
        || name.rsplit_once('.').is_none_or(|(_, domain)| is_private_domain(domain))
}

/// Whether an entry of [`HTTP_ALLOWED_HOSTS`] allows `name`.
pub fn is_listed(name: &str, entry: &str) -> bool {
    let entry = normalised(entry);
    entry.strip_prefix('*').map_or(entry == name, |domain| name.ends_with(domain))
}

/// Whether `name` leads to a node that has `address`, which is a host, `HOST:PORT` or a URL.
pub fn leads_to(name: &str, address: &str) -> bool {
    let rest = address.split_once("://").map_or(address, |(_, rest)| rest);
    let node_name = normalised(host_name(rest.split('/').next().unwrap_or(rest)));
    node_name == name || is_service_of(name, &node_name)
}

/// Whether `node_name` is the DNS name of a StatefulSet's pod, and `name` is that of a Service in
/// the same Kubernetes cluster.
fn is_service_of(name: &str, node_name: &str) -> bool {
    let labels: Vec<&str> = node_name.splitn(5, '.').collect();
    let [pod, service, namespace, "svc", domain] = labels[..] else { return false };
    // A name of the form `X.NAMESPACE` is accepted only if X is this node's StatefulSet, Service or
    // pod, because a namespace such as `dev` is also a public top-level domain.
    let stateful_set = pod.rsplit_once('-').map_or(pod, |(stateful_set, _)| stateful_set);
    let short = name.strip_suffix(namespace).and_then(|rest| rest.strip_suffix('.'));
    name.ends_with(&format!(".svc.{domain}"))
        || short.is_some_and(|short| {
            [stateful_set, service, &format!("{pod}.{service}")].contains(&short)
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn passes(hosts: &[&str], is_known: &dyn Fn(&str) -> bool) -> bool {
        let values = hosts.iter().map(|host| (header::HOST, host.parse().expect("a value")));
        check(&values.collect(), is_known).is_ok()
    }

    #[test]
    fn names_that_no_site_can_have_pass() {
        let private = "10.0.0.1:80 [::1]:80 [::ffff:10.0.0.1] node1:8082 localhost. a.localhost \
                       Mac.LOCAL:1 host.docker.internal p.ns.svc p.ns.svc.cluster.local. n.shop_default";
        for host in private.split(' ') {
            assert!(passes(&[host], &|_| false), "{host}");
        }
        let public = "a.example a.example.:80 localhost.example 10.0.0.1.example a.svc.example \
                      a.notlocal a_b.example a.example:99999";
        for host in public.split(' ') {
            assert!(!passes(&[host], &|_| false), "{host}");
        }
        assert!(passes(&[], &|_| false));
        assert!(!passes(&["localhost", "a.example"], &|_| false));
        assert!(passes(&["A.Example.:80"], &|name| name == "a.example"));
    }

    #[test]
    fn a_listed_domain_covers_only_the_names_below_it() {
        assert!(is_listed("a.b.shop.example", "*.Shop.example") && is_listed("a.example", "*"));
        assert!(!is_listed("myshop.example", "*.shop.example"));
        assert!(!is_listed("a.shop.example", "shop.example"));
    }

    #[test]
    fn a_pod_is_reached_through_its_services() {
        let pod = "purlin-0.purlin-nodes.dev.svc.k8s.example:9092";
        for name in
            "purlin.dev purlin-nodes.dev purlin-0.purlin-nodes.dev purlin.dev.svc.k8s.example"
                .split(' ')
        {
            assert!(leads_to(name, pod), "{name}");
        }
        for name in ["other.dev", "purlin.app", "www.k8s.example", "a.purlin.dev"] {
            assert!(!leads_to(name, pod), "{name}");
        }
        assert!(leads_to("api.example", "https://API.example:8443/kafka"));
    }
}
