//! An import by a user who may write only some of its keys.

use raft_kv_tests::cli;

use super::Users;

#[test]
fn an_import_names_the_forbidden_line_and_the_lines_that_it_wrote() {
    let users = Users::new();
    let token = users.edit("add shop --write shop/");
    let node = users.node().start();
    let input = b"key,value\nshop/a,1\nbank/b,2\nshop/c,3\n";
    let ran = cli::run_with_stdin(&node.endpoint(), ["--token", token.as_str(), "import"], input);
    assert!(ran.stderr.starts_with("error: line 3: "), "{}", ran.stderr);
    assert!(ran.stderr.ends_with("; keys imported: 2 (line 2, line 4)\n"), "{}", ran.stderr);
    assert_eq!(ran.code, 5);
    let stored = cli::run(&node.endpoint(), ["--token", users.root.as_str(), "scan", ""]);
    assert_eq!(stored.text(), "shop/a\t1\nshop/c\t3\n");
}
