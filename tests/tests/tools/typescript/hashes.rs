//! Native hashes beside those of Node.js.

use std::fs;

use super::Project;
use crate::stdout_of;

#[test]
#[ignore = "needs other tools: make test-tools"]
fn hashes_agree_with_node_and_a_mebibyte_fits_the_default_fuel() {
    let project = Project::new("hasher");
    project.write(include_str!("hashes/hasher.ts"));
    let tests = project.folder.join("tests");
    fs::remove_file(tests.join("counter.test.ts")).unwrap();
    fs::write(tests.join("hasher.test.ts"), include_str!("hashes/hasher.test.ts")).unwrap();
    stdout_of(&mut project.tool("test"));
}
