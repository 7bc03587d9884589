//! Commands that would succeed, and leave their data where nobody finds it.

use crate::common::Node;
use crate::common::script::Shell;

#[test]
#[ignore = "tests/tier long"]
fn records_that_are_already_expired_are_refused_unless_they_are_allowed() {
    let node = Node::init(&["--set", "transaction.state.log.num.partitions=1"]);
    let shell = Shell::new(node.bootstrap());
    shell.run(
        "purlin topic create old -p 1 -c retention.ms=-1
         echo recent | purlin produce old --timestamp -6d; echo stale | purlin produce old --timestamp -8d
         purlin consume old -e -o jsonl >records; purlin topic create usual -p 1",
    );
    for line in [
        "purlin consume old -e --offset 1 -o jsonl | purlin produce copy --create -i jsonl",
        "purlin produce copy --create -i jsonl records",
        "echo x | purlin produce copy --create --timestamp -8d",
    ] {
        shell.ends(line, 1, &["topic create copy -c retention.ms=-1", "--allow-expired"]);
    }
    assert!(!shell.run("purlin topic list").contains("copy"));
    shell.ends("purlin produce usual -i jsonl records", 1, &["record 2", "nothing was sent"]);
    shell.ends("cat records | purlin produce usual -i jsonl --transactional-id x", 1, &["aborted"]);
    shell.ends(
        "cat records | purlin produce usual -i jsonl",
        1,
        &["topic alter usual", "--skip 1"],
    );
    assert_eq!(shell.run("purlin consume usual -e"), "recent\n");

    for (index, (configs, flags)) in [
        ("-c retention.ms=-1", ""),
        ("-c message.timestamp.type=LogAppendTime", ""),
        ("-c cleanup.policy=compact", "-k key"),
        ("", "--timestamp -0s"),
        ("", "--allow-expired"),
    ]
    .into_iter()
    .enumerate()
    {
        let read = shell.run(&format!(
            "purlin topic create t{index} -p 1 {configs} >&2
             cat records | purlin produce t{index} -i jsonl {flags}; purlin consume t{index} -e"
        ));
        assert_eq!(read, "recent\nstale\n", "{configs} {flags}");
    }
    shell.run("head -1 records | purlin produce copy --create -i jsonl");
}

#[test]
#[ignore = "tests/tier long"]
fn a_backup_goes_to_the_home_directory_or_is_refused() {
    let node = Node::init(&[]);
    let shell = Shell::new(node.bootstrap());
    shell.run(
        r#"export HOME=$PWD/home; mkdir home; purlin topic create t; echo x | purlin produce t
        purlin cluster backup '~/backup'; test -f home/backup/index
        purlin cluster restore '~/backup' -t t --as back; purlin cluster backup './a~b'"#,
    );
    for location in ["~ann/backup", "$HOME/backup", "nightly/${DAY}", "file:///~/backup"] {
        shell.ends(&format!("purlin cluster backup '{location}'"), 2, &["was not expanded"]);
    }
    shell.ends("purlin cluster backup 'file://~/backup'", 2, &["file:///ABSOLUTE/PATH"]);
    shell.ends("env -u HOME purlin cluster backup '~/backup'", 2, &["was not expanded"]);
    assert_eq!(shell.run("ls"), "a~b\nhome\n");
    // A backup that an earlier release has put there is still found.
    shell.run("mkdir './~'; mv home/backup './~'; HOME=$PWD/home purlin cluster backup '~/backup' --verify");
}
