//! JSON from outside: its sizes, big integers and depth.

use std::fs;

use super::Project;
use crate::stdout_of;

#[test]
#[ignore = "needs other tools: make test-tools"]
fn json_within_the_limits_is_read_exactly_with_the_default_fuel() {
    let project = Project::new("reader");
    project.write(include_str!("json/reader.ts"));
    let tests = project.folder.join("tests");
    fs::remove_file(tests.join("counter.test.ts")).unwrap();
    fs::write(tests.join("reader.test.ts"), include_str!("json/reader.test.ts")).unwrap();
    stdout_of(&mut project.tool("test"));
}
