//! The role for backups, and the roles that refusals of whole commands name.

use std::fs;

use super::*;

#[test]
fn a_backup_needs_only_its_own_role_and_refusals_name_the_role_of_the_command() {
    let users = Users::new();
    let callers = ["add reader --read=", "add watcher --monitor", "add job --backup"];
    let [reader, watcher, job] = callers.map(|words| users.edit(words));
    let (node, empty) = (users.node().start(), users.node().start());
    let folder = users.folder.path().to_str().unwrap();
    let run = |node: &Node, token: &str, words: &str| {
        let words = words.split(' ').map(|word| word.replace('~', folder));
        cli::run(&node.endpoint(), words.chain(["--token".to_owned(), token.to_owned()]))
    };
    fs::write(format!("{folder}/lines"), r#"{"key":"key","value":"new"}"#).unwrap();
    for (token, words) in [
        (&users.root, "put key value"),
        (&users.root, "backup create ~/by-root"),
        (&job, "backup create ~/full"),
        (&job, "backup create ~/next --base ~/full"),
        (&job, "backup compare ~/next"),
    ] {
        let ran = run(&node, token, words);
        assert_eq!(ran.code, 0, "{words}: {ran:?}");
    }
    for (tokens, words, role) in [
        (&[&reader, &watcher][..], "backup create ~/refused", "backup"),
        (&[&reader, &watcher], "backup compare ~/full", "backup"),
        (&[&reader, &watcher, &job], "restore ~/full", "admin"),
        (&[&reader, &watcher], "restore --abort", "admin"),
        (&[&watcher, &job], "export", "read"),
        (&[&reader, &watcher, &job], "import ~/lines", "write"),
    ] {
        for token in tokens {
            let ran = run(&empty, token, words);
            let named = ran.stderr.split("the role ").nth(1).unwrap_or_default();
            assert!(ran.code == 5 && named.starts_with(role), "{words}: {ran:?}");
        }
    }
    assert_eq!(run(&empty, &users.root, "restore ~/next").code, 0);
    assert_eq!(run(&empty, &reader, "get key").text(), "value\n");

    assert_eq!(users.change(&node, "grant job --monitor"), "job: 1 token, monitor, backup");
    assert!(users.run("revoke job --monitor").stderr.contains("could still act as monitor"));
    assert_eq!(users.change(&node, "revoke job --backup"), "job: 1 token, monitor");
    assert_eq!(run(&node, &job, "backup compare ~/next").code, 5);
}
