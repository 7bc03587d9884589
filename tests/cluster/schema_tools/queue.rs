//! `purlin consume --share`.

use super::Site;

#[test]
fn a_queue_record_is_accepted_only_once_it_is_written_out() {
    let site = Site::start(&[]);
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

    let filter = "--filter '6 / (.value - 5) < 0 and .value != 3' -f '%o:%s '";
    assert_eq!(shell.run(&format!("{consume} some --offset -4 -e {filter}")), "3:4 ");
    shell.ends(&format!("{consume} late -e"), 0, &["'late' is new"]);
    shell.ends(&format!("{consume} workers --group g"), 2, &["cannot be used with"]);
}
