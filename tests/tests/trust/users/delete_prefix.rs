//! `delete --prefix` and the commands that look back, by users with few roles.

use raft_kv_tests::cli;

use super::Users;

#[test]
fn a_prefix_is_deleted_only_with_the_role_for_all_of_it_and_history_stays_closed() {
    let users = Users::new();
    let clerk = users.edit("add clerk --read= --write shop/a");
    let node = users.node().start();
    let run = |token: &str, words: &str, code: i32| {
        let ran =
            cli::run(&node.endpoint(), ["--token", token].into_iter().chain(words.split(' ')));
        assert_eq!(ran.code, code, "{words}: {ran:?}");
        ran
    };
    for words in ["put shop/a1 1", "put shop/b1 2"] {
        run(&users.root, words, 0);
    }
    for (words, role) in [
        ("delete --prefix shop/", "write"),
        ("delete --force --prefix ", "write"),
        ("export shop/a --before now", "backup"),
        ("history changes shop/a --after now", "backup"),
    ] {
        let refusal = run(&clerk, words, 5).stderr;
        assert!(refusal.contains(&format!("needs the role {role}")), "{refusal}");
    }
    assert_eq!(run(&clerk, "delete --prefix shop/ --dry-run", 0).text(), "shop/a1\nshop/b1\n");

    let deleted = run(&clerk, "delete --prefix shop/a", 0);
    assert!(deleted.stderr.contains("history has kept no moment"), "{deleted:?}");
    assert_eq!(run(&clerk, "scan shop/", 0).text(), "shop/b1\t2\n");
}
