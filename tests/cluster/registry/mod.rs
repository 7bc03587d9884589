//! The schema registry through failovers, and on a secure cluster.

mod failover;
mod security;

use crate::common::rest;
use crate::common::shell::Guard;
use crate::common::wait::Wait;
use crate::common::{purlin, scratch};
use std::io::{BufRead as _, BufReader};
use std::process::Stdio;
use std::time::Duration;

const LIMIT: Duration = Duration::from_secs(90);
const WAIT: Wait = Wait::up_to(LIMIT).every_ms(50);

#[test]
#[ignore = "tests/tier long"]
fn each_dev_cluster_serves_a_registry_of_its_own() {
    let folder = scratch("registry-dev-");
    let start = |()| {
        let mut dev = purlin();
        dev.args(["dev", "-n", "1"]).env("TMPDIR", folder.path()).stdin(Stdio::null());
        Guard(dev.stdout(Stdio::piped()).spawn().unwrap())
    };
    for (dev, name) in [(); 2].map(start).iter_mut().zip(["First", "Second"]) {
        let mut lines = BufReader::new(dev.0.stdout.as_mut().unwrap()).lines().map(Result::unwrap);
        let address =
            |line: String| Some(line.strip_prefix("schema registry: http://")?.to_owned());
        let rest = rest::Rest(lines.find_map(address).expect("the registry's URL"));
        assert_eq!(rest.register("a", &rest::simple(name)).id(), 1);
    }
}
