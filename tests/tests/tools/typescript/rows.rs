//! The engine converts many rows within the default limits, and exactly as the library's checks do.

use std::fs;

use super::Project;
use crate::{objects::refusal, stdout_of};

const COMMANDS: &str = r#"
sum
@answers 49995000
keys
@answers 10000
list {"count":5000}
@key field
append {"count":2000}
append {"count":1}
@answers 2001
@key small
append {"count":1}
tamper {"by":0}
tamper {"by":1}
@fails a query cannot change a field
fill {"first":0,"count":10}
lazy
@answers "player-5"
pairs
sum
@answers 145
note {"how":"none"}
note {"how":"title"}
note {"how":"vote"}
@answers "2/-1/t//0"
note {"how":"rename"}
@answers "2/-1/t/a/0"
note {"how":"reply"}
note {"how":"none"}
@answers "2/-1/t/b/1"
"#;

#[test]
#[ignore = "needs other tools: make test-tools"]
fn ten_thousand_rows_fit_the_default_fuel_and_plans_agree_with_checks() {
    let project = Project::new("board");
    project.write(include_str!("rows/board.ts"));
    fs::write(project.folder.join("src/compare.ts"), include_str!("rows/compare.ts")).unwrap();
    let fill = (0..10).map(|part| format!("fill {{\"first\":{},\"count\":1000}}\n", 1000 * part));
    let compare = "compare {\"types\":20}\n@answers true\n".repeat(100);
    fs::write(project.folder.join("commands.txt"), String::from_iter(fill) + COMMANDS + &compare)
        .unwrap();
    stdout_of(&mut project.tool("build"));
    // The fuel of `default` and of older keyspaces is the lowest default.
    stdout_of(&mut project.tool("test target/board.wasm --fuel 100000000"));
}

#[test]
#[ignore = "needs other tools: make test-tools"]
fn a_table_has_no_enumerable_members() {
    let project = Project::new("board");
    let source = "import { Table } from 'raftkv-plugin';
        const hidden = (table: object) => table;
        export default class Board {
            plain = new Table<string, number>();
            indexed = new Table<string, number>().index('value');
            members() { return `found ${Object.keys(this.indexed).length + Object.values(this.plain).length}`; }
        }";
    project.write(source);
    let errors = refusal(&mut project.tool("build"));
    for remedy in ["`this.indexed.keys()`", "`this.plain.values()`"] {
        assert!(errors.contains(remedy), "{errors}");
    }
    project.write(&source.replace("(this.", "(hidden(this.").replace(").length", ")).length"));
    fs::write(project.folder.join("commands.txt"), "members\n").unwrap();
    stdout_of(&mut project.tool("build"));
    let said = stdout_of(&mut project.tool("test target/board.wasm"));
    assert!(said.contains("found 0"), "{said}");
}
