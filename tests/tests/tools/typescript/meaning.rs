//! A switch keeps the meaning of enums, replaced rows and children's results.

use std::fs;

use super::Project;
use crate::stdout_of;

#[test]
#[ignore = "needs other tools: make test-tools"]
fn a_switch_keeps_the_meaning_of_values_or_is_refused() {
    let project = Project::new("hall");
    project.write(include_str!("meaning/hall.ts"));
    let tests = project.folder.join("tests");
    fs::write(tests.join("counter.test.ts"), include_str!("meaning/hall.test.ts")).unwrap();
    stdout_of(&mut project.tool("test"));
}
