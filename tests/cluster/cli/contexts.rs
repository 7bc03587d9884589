//! Saved contexts, and the client file of a new user.

use crate::common::commands::{finish, well_text};
use crate::common::shell::Output;
use crate::common::{Node, NodeLocation, purlin, scratch};
use serde_json::Value;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::{Command, Stdio};

/// A user with a home directory of their own, which is also their working directory.
struct User<'a>(&'a Path);

impl User<'_> {
    fn command(&self, line: &str) -> Command {
        let mut command = purlin();
        command.args(line.split(' ')).env_remove("XDG_CONFIG_HOME").env("HOME", self.0);
        command.current_dir(self.0).stdin(Stdio::null());
        command
    }

    fn run(&self, line: &str) -> String {
        well_text(&mut self.command(line))
    }

    #[track_caller]
    fn says(&self, line: &str, code: i32, expected: &str) {
        assert_says(&finish(&mut self.command(line)), code, expected);
    }

    fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.run(&format!("{line} -o json"))).unwrap()
    }
}

#[track_caller]
fn assert_says(output: &Output, code: i32, expected: &str) {
    assert!(output.code == code && output.all().contains(expected), "{}", output.all());
}

fn mode(path: &Path) -> u32 {
    path.metadata().unwrap().permissions().mode() & 0o777
}

#[test]
fn contexts_choose_the_cluster_unless_a_flag_or_variable_does() {
    let home = scratch("contexts-");
    let user = User(home.path());
    let secure = NodeLocation::loopback(&home.path().join("data"));
    let (prod, test) = (Node::at(secure).start(&["init", "--secure"]), Node::init(&[]));
    assert_eq!(user.json("context list"), serde_json::json!([]));
    user.says("context add prod --command-config data/admin.properties", 0, "the current one");
    user.says(&format!("context add test -b {}", test.bootstrap()), 0, "context use test");
    user.run("topic create of-prod --connect-timeout 30");
    user.run("topic create of-test --context test");

    let rows = user.json("context list");
    assert_eq!((&rows[0]["current"], &rows[1]["current"]), (&true.into(), &false.into()));
    assert_eq!((&rows[0]["user"], &rows[1]["user"]), (&"admin".into(), &Value::Null));
    let file = Path::new(rows[0]["file"].as_str().unwrap());
    assert_eq!((mode(file), mode(file.parent().unwrap())), (0o600, 0o700));
    let saved = std::fs::read_to_string(file).unwrap();
    let password = saved.lines().find_map(|line| line.strip_prefix("sasl.password=")).unwrap();
    assert!(!rows.to_string().contains(password));

    // Another cluster gets neither the current context's TLS settings nor its login.
    user.says(&format!("topic list -b {}", test.bootstrap()), 0, "of-test");
    user.says(&format!("topic list -X bootstrap.servers={}", test.bootstrap()), 0, "of-test");
    for (name, value) in [("PURLIN_BOOTSTRAP", test.bootstrap()), ("PURLIN_CONTEXT", "test")] {
        assert_says(&finish(user.command("topic list").env(name, value)), 0, "of-test");
    }
    user.says(&format!("topic list -b {}", prod.bootstrap()), 0, "of-prod");
    let overridden =
        finish(user.command("topic list --context test").env("PURLIN_BOOTSTRAP", prod.bootstrap()));
    assert_says(&overridden, 2, "unset PURLIN_BOOTSTRAP");
    user.says(
        &format!("topic list --context test -b {}", prod.bootstrap()),
        1,
        "overrides the address of context test",
    );

    user.run("user create orders --client-file orders.properties");
    assert_eq!(mode(&home.path().join("orders.properties")), 0o600);
    user.says("user set-password orders --client-file orders.properties", 1, "name a new file");
    user.says("topic create x --command-config orders.properties", 1, "AUTHORIZATION_FAILED");
    let refused = "user create other --client-file other.properties --context orders";
    user.run("context add orders --command-config orders.properties");
    user.says(refused, 1, "AUTHORIZATION_FAILED");
    assert!(!home.path().join("other.properties").exists());

    let deleted = finish(&mut user.command("topic delete of-prod -o json"));
    assert_says(&deleted, 0, &format!("context: prod ({})", prod.bootstrap()));
    serde_json::from_slice::<Value>(&deleted.stdout).unwrap();
    user.run("context use test");
    user.says("topic delete of-test", 0, "context: test (");

    // A context that cannot be read fails only the commands that would use it.
    std::fs::write(file.with_file_name("test.properties"), "not a setting").unwrap();
    user.says("topic list", 2, "test.properties: line 1");
    user.run(&format!("topic list -b {}", test.bootstrap()));
    user.says("context delete test", 0, "no context is current");
}

#[test]
#[ignore = "tests/tier long"]
fn a_context_keeps_its_settings_whole_or_is_refused() {
    let home = scratch("contexts-");
    let user = User(home.path());
    std::fs::write(home.path().join("secret"), "hunter2\n").unwrap();
    let login = "-X security.protocol=SASL_PLAINTEXT -X sasl.mechanism=PLAIN -X sasl.username=a\\b";
    let add = |rest: &str| format!("context add one -b localhost {login} {rest}");
    user.run(&add("-X sasl.password=${file:secret}"));
    let row = &user.json("context list")[0];
    assert_eq!(row["user"], "a\\b");
    let saved = std::fs::read_to_string(row["file"].as_str().unwrap()).unwrap();
    assert!(saved.contains("sasl.password=${file:/") && !saved.contains("hunter2"), "{saved}");

    user.says(&add("-X sasl.password=x"), 1, "--replace");
    user.says(&add("--replace -X sasl.password=x\nclient.id=y"), 2, "line break");
    user.says("context add ../up -b localhost", 2, "starts with a letter");
    user.says("context add two", 2, "needs --bootstrap");
    user.says("context add two -b host:port", 2, "not an address");
    user.says("context use on", 1, "does not exist");
    user.says("topic list --context on", 1, "does not exist");
    user.run("context use --none");
    assert_eq!(user.json("context list")[0]["current"], false);
}

#[test]
#[ignore = "tests/tier long"]
fn exported_variables_never_redirect_a_named_context() {
    let (prod, local) = (Node::init(&["--secure"]), Node::init(&[]));
    let shell = crate::common::script::Shell::new(local.bootstrap())
        .with("FILE", prod.data().join("admin.properties").display().to_string());
    let ends = |script: &str, code, words: &[&str]| {
        shell.ends(&format!("LOCAL=$PURLIN_BOOTSTRAP; unset PURLIN_BOOTSTRAP; export PURLIN_COMMAND_CONFIG=$FILE; {script}"), code, words);
    };
    shell.run("purlin context add local -b $PURLIN_BOOTSTRAP");
    ends("purlin topic create t --connect-timeout 30", 0, &[]);
    for script in [
        "purlin topic delete t --context local",
        "PURLIN_CONTEXT=local purlin topic delete t",
        "purlin context add other -b $LOCAL",
        "grep -v ^bootstrap $FILE > login; PURLIN_COMMAND_CONFIG=login purlin topic list --context local",
    ] {
        ends(script, 2, &["PURLIN_COMMAND_CONFIG"]);
    }
    ends(
        "PURLIN_SASL_PASSWORD=other purlin context add prod --command-config $FILE",
        2,
        &["PURLIN_SASL_PASSWORD"],
    );
    shell.ends(
        "PURLIN_SASL_USERNAME=a PURLIN_SASL_PASSWORD=b purlin context add c -b $PURLIN_BOOTSTRAP \
        -X security.protocol=SASL_PLAINTEXT -X sasl.mechanism=PLAIN -X sasl.username=c",
        2,
        &["PURLIN_SASL_PASSWORD"],
    );
    shell.ends("PURLIN_SCHEMA_REGISTRY_URL=http://$PURLIN_BOOTSTRAP purlin schema delete s --context local", 2, &["unset PURLIN_SCHEMA_REGISTRY_URL"]);
    ends("purlin context add prod; purlin topic describe t --context prod", 0, &[]);
    ends(
        "purlin topic delete t",
        0,
        &["PURLIN_COMMAND_CONFIG overrides the current context local"],
    );
}

#[test]
#[ignore = "tests/tier long"]
fn a_context_whose_nodes_are_down_does_not_advise_a_new_cluster() {
    let home = scratch("contexts-");
    let (user, mut node) = (User(home.path()), Node::init(&[]));
    user.run(&format!("context add prod -b {}", node.bootstrap()));
    node.kill_nine();
    user.says("topic list --connect-timeout 0.3", 1, "try: start the nodes of context prod");
}
