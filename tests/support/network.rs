//! A network of a test's own: a namespace for each node, tied together by a bridge, and packets that
//! are dropped between nodes, one way if need be.
//!
//! The test itself runs again inside new namespaces (network, mounts, processes), so that nothing
//! outside is touched, and whatever becomes of the test, the kernel clears all away with its last
//! process. Needs root, `ip`, `nft` and `unshare`; `tests/tier privileged` installs them.

use super::{NodeLocation, tools};
use std::path::Path;
use std::process::{Command, Stdio};

/// Set inside the namespaces.
const INSIDE: &str = "PURLIN_TEST_NETWORK";

/// Runs the calling test in namespaces of its own: `body` there, and only the start
/// of that here.
///
/// # Panics
/// When root or a program is missing, or when the test fails inside.
pub fn in_own_network(body: impl FnOnce()) {
    if std::env::var_os(INSIDE).is_some() {
        return body();
    }
    assert!(
        rustix::process::getuid().is_root(),
        "network namespaces need root: use `tests/tier privileged`"
    );
    for (program, package) in [("ip", "iproute2"), ("nft", "nftables"), ("unshare", "util-linux")] {
        tools::program(program, package).unwrap_or_else(|error| panic!("{error}"));
    }
    // The harness names each thread after its test. A wrong name would run no test, and pass.
    let thread = std::thread::current();
    let name = thread.name().filter(|name| name.contains("::")).expect("a test's own thread");
    let status = Command::new("unshare")
        .args(["--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"])
        .arg(std::env::current_exe().expect("this binary"))
        .args(["--exact", name, "--nocapture"])
        .env(INSIDE, "1")
        .stdin(Stdio::null())
        .status()
        .expect("`unshare` starts");
    assert!(status.success(), "{name} failed inside its namespaces ({status}); see above");
}

/// The namespaces of the nodes `1..=count`. What fails here fails the test.
pub struct Network(purlin_torture::network::Network);

fn done(result: std::io::Result<()>) {
    result.unwrap_or_else(|error| panic!("{error}"));
}

impl Network {
    /// Makes them.
    pub fn new(count: usize) -> Self {
        let made = purlin_torture::network::Network::new(count);
        Self(made.unwrap_or_else(|error| panic!("{error}")))
    }

    /// Where a node runs, with this data directory.
    pub fn location(&self, node: usize, data: &Path) -> NodeLocation {
        use purlin_torture::network::Network as Made;
        NodeLocation { data: data.to_owned(), ip: Made::address(node), within: Made::within(node) }
    }

    /// From now on no packet of `from` reaches `to`. The other way stays as it is.
    pub fn drop_packets(&self, from: usize, to: usize) {
        done(self.0.drop_packets(from, to));
    }

    /// No packet between the two, either way.
    pub fn cut(&self, one: usize, other: usize) {
        done(self.0.cut(one, other));
    }

    /// From now on no packet of the test reaches the node.
    pub fn drop_packets_of_test(&self, to: usize) {
        done(self.0.drop_packets_of_clients(to));
    }

    /// Every packet passes again.
    pub fn heal(&self) {
        done(self.0.heal());
    }
}
