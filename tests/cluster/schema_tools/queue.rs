//! `purlin consume --share`.

use super::RegistryNode;
use crate::common::shell::Guard;
use crate::common::wire::eventually;

#[test]
#[ignore = "tests/tier long"]
fn a_queue_record_is_accepted_only_once_it_is_written_out() {
    let site = RegistryNode::start(&[]);
    let shell = site.shell();
    shell.run(
        r#"echo '"int"' | purlin schema register job -
           seq 6 | purlin produce jobs --create --schema job"#,
    );
    let consume = "purlin consume jobs --decode --share";
    assert_eq!(shell.run(&format!("{consume} workers --from-beginning -n 2")), "1\n2\n");
    shell.ends(&format!("{consume} workers -n 1 > /dev/full"), 1, &["No space"]);
    // The group has started, so the flag moves nothing.
    let rest = shell.run(&format!("{consume} workers --from-beginning -e | sort"));
    assert_eq!(rest, "3\n4\n5\n6\n");
    assert_eq!(shell.run(&format!("{consume} workers -e")), "");

    let filter = "--drop-unmatched --filter '6 / (.value - 5) < 0 and .value != 3' -f '%o:%s '";
    assert_eq!(shell.run(&format!("{consume} some --offset -4 -e {filter}")), "3:4 ");
    shell.ends(&format!("{consume} late -e"), 0, &["'late' is new"]);
    shell.ends(&format!("{consume} workers --group g"), 2, &["cannot be used with"]);
}

#[test]
#[ignore = "tests/tier long"]
fn a_filter_finishes_no_job_unless_that_is_asked_for() {
    let site = RegistryNode::start(&[]);
    let shell = site.shell();
    shell.run("seq 8 | purlin produce jobs --create");
    shell.run("purlin group alter g -c share.delivery.count.limit=2");
    let consume = "purlin consume jobs --share g --from-beginning";
    shell.ends(&format!("{consume} -e --filter '.value == 2'"), 2, &["--drop-unmatched"]);
    assert_eq!(shell.run(&format!("{consume} -n 1")), "1\n");
    // No run uses up a delivery of the jobs that it leaves.
    for job in ["3\n", "4\n", "5\n"] {
        let next = format!("{consume} -n 1 --filter '.value > 2' --drop-unmatched");
        assert_eq!(shell.run(&next), job);
    }
    assert_eq!(shell.run(&format!("{consume} -e")), "6\n7\n8\n");
}

#[test]
#[ignore = "tests/tier long"]
fn a_start_that_cannot_be_set_skips_no_backlog() {
    let site = RegistryNode::start(&[]);
    let shell = site.shell();
    shell.run("seq 2 | purlin produce jobs --create; echo other | purlin produce others --create");
    let mut member = shell.command("exec purlin consume others --share g --from-beginning > taken");
    let _member = Guard(member.spawn().expect("it starts"));
    eventually(|| shell.output("grep -q other taken").success.then_some(()));
    let consume = "purlin consume jobs --share g --from-beginning -e";
    shell.ends(consume, 1, &["has members", "share.auto.offset.reset"]);
    shell.run("purlin group alter g -c share.auto.offset.reset=earliest");
    assert_eq!(shell.run(consume), "1\n2\n");
}
