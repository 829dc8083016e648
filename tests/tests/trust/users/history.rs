//! History goes by a keyspace's id, so a role on its name opens nothing of an earlier holder.

use super::*;

#[test]
fn the_history_of_a_deleted_keyspace_needs_the_clusters_role() {
    let users = Users::new();
    let callers = ["add job --backup", "add reader --read="];
    let [job, reader] = callers.map(|words| users.edit(words));
    let node = users.node().start();
    let folder = users.folder.path().to_str().unwrap();
    let says = |token: &str, words: &str, code: i32| {
        let line = format!("{words} --token {token}");
        let ran = cli::run(&node.endpoint(), line.split(' ').map(|word| word.replace('~', folder)));
        assert_eq!(ran.code, code, "{words}: {ran:?}");
        ran.text() + &ran.stderr
    };
    says(&users.root, "keyspace create shop", 0);
    let owner = users.change(&node, "add owner --keyspace shop --admin");
    says(&owner, "--keyspace shop put card 4111", 0);
    says(&owner, "--keyspace shop backup create ~/own --before now", 0);
    for (token, words) in [
        (&reader, "--keyspace shop history list"),
        (&reader, "--keyspace shop backup create ~/refused --before now"),
        (&owner, "--keyspace default history list"),
        (&owner, "history purge --force"),
        (&job, "history purge --force"),
    ] {
        says(token, words, 5);
    }

    let deleted = says(&users.root, "keyspace delete shop --force", 0);
    let time = deleted.split_once("--before ").unwrap().1.lines().next().unwrap();
    let back_up = |name: &str| format!("--keyspace shop backup create ~/{name} --before {time}");
    says(&owner, &back_up("refused"), 5);
    says(&users.root, "keyspace create shop --keep-access", 0);
    assert!(says(&owner, &back_up("refused"), 3).contains("has no history"));
    assert!(!says(&owner, "--keyspace shop history list", 0).contains("deleted"));

    assert!(says(&job, "--keyspace shop history list", 0).contains("deleted keyspace"));
    says(&job, &back_up("earlier"), 0);
    says(&users.root, "--keyspace copy restore ~/earlier", 0);
    assert_eq!(says(&users.root, "--keyspace copy get card", 0), "4111\n");
}
