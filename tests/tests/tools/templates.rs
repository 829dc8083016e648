//! The projects of `new --template`, used as their READMEs say.

mod browser;
mod chat;

use std::{env, fs, net::SocketAddr, path::PathBuf, process::Command, time::Duration};

use raft_kv_tests::{ReservedPort, binary, http::Connection, wait_for};
use serde_json::json;
use tempfile::TempDir;

use crate::{
    objects::{Running, edit, tool},
    stdout_of,
};
use browser::Browser;

const WITHIN: Duration = Duration::from_secs(120);

/// A project named `mine`, whose own tests have passed.
struct Project {
    parent: TempDir,
    folder: PathBuf,
}

impl Project {
    fn new(template: &str) -> Self {
        let parent = tempfile::Builder::new().prefix("my apps ü ").tempdir().unwrap();
        stdout_of(&mut tool(parent.path(), &format!("new mine --template {template}")));
        let project = Project { folder: parent.path().join("mine"), parent };
        stdout_of(&mut project.shell("npm install --prefer-offline --no-audit; npm test"));
        project
    }

    /// Runs lines in its folder, with the programs on the PATH.
    fn shell(&self, lines: &str) -> Command {
        let programs = binary("raft-kv-plugin").with_file_name("");
        let path = format!("{}:{}", programs.display(), env::var("PATH").unwrap());
        let mut shell = Command::new("sh");
        shell.args(["-ec", lines]).current_dir(&self.folder).env("PATH", path);
        shell
    }

    /// Runs the README's calls against a node.
    fn readme_calls(&self, node: SocketAddr) -> Command {
        let readme = fs::read_to_string(self.folder.join("README.md")).unwrap();
        let block = readme.rsplit_once("```sh").unwrap().1.split_once("```").unwrap().0;
        let mut shell = self.shell(&block.replace("127.0.0.1:5001", &node.to_string()));
        shell.env("RAFT_KV_ENDPOINTS", node.to_string());
        shell
    }

    /// Starts `dev`, and gives the address of its page.
    fn dev(&self, node: &ReservedPort) -> (Running, SocketAddr) {
        let mut dev = tool(&self.folder, &format!("dev --port {} --page-port 0", node.number()));
        let mut dev = Running::start(&mut dev, self.parent.path().join("dev.log"));
        let said = dev.wait_for(" at http://", 1);
        assert!(!said.contains("warning:"), "{said}");
        let address = said.rsplit_once(" at http://").unwrap().1.split_once('/').unwrap().0;
        (dev, address.parse().unwrap())
    }
}

#[test]
#[ignore = "needs other tools: make test-tools"]
fn dev_serves_the_shop_with_its_mock_and_its_webhook() {
    let (project, node, port) = (Project::new("shop"), ReservedPort::take(), ReservedPort::take());
    edit(&project.folder, "endpoints.dev.toml", "9000", &port.number().to_string());
    // Without npm, which would leave it running.
    let mut mock = project.shell(
        "node_modules/.bin/esbuild tests/payments.ts >target/mock.mjs; exec node target/mock.mjs",
    );
    mock.env("PORT", port.number().to_string());
    let mut mock = Running::start(&mut mock, project.folder.join("mock.log"));
    let (_dev, _) = project.dev(&node);
    let said = stdout_of(&mut project.readme_calls(node.address()));
    assert!(said.contains("\"shipped\""), "{said}");
    mock.wait_for("200 /charges { order: 'ada-1', amount: 500 }", 1);

    // With a secret in the project's file, the running node asks for signatures.
    edit(&project.folder, "web.toml", "# secret", "secret");
    wait_for("an unsigned report to be refused", WITHIN, || {
        let (mut http, body) =
            (Connection::open(node.address()).unwrap(), br#"{"order": "ada-1"}"#);
        (http.request("POST", "/ks/mine/webhooks/shipped", body).unwrap().status == 401)
            .then_some(())
    });
}

#[test]
#[ignore = "needs other tools: make test-tools"]
fn dev_serves_the_leaderboard_and_follows_the_changes_of_its_page() {
    let (project, node) = (Project::new("leaderboard"), ReservedPort::take());
    let saved = "\u{feff}[keyspaces.mine]\r\norigins = \"https://app.example\"\r\nrate = 100\r\n";
    fs::write(project.folder.join("web.toml"), saved).unwrap();
    fs::write(project.folder.join("web/.env"), "private").unwrap();
    fs::write(project.folder.join("web/Rules.PDF"), "").unwrap();
    let (mut dev, page) = project.dev(&node);
    let mut browser = Browser::start(&project.folder);
    browser.step("ada", "open", &format!("http://{page}/?user=ada"));
    browser.step("ada", "click", "button");
    browser.sees("ada", "#mine", "in place 1");
    stdout_of(&mut project.readme_calls(node.address()));
    browser.sees("ada", "li:first-child", "cleo: 2000");
    browser.sees("ada", "#mine", "in place 2");

    let mut http = Connection::open(page).unwrap();
    for path in ["/../web.toml", "/%2e%2e/web.toml", "/.env", "/main.ts"] {
        assert_eq!(http.get(path).unwrap().status, 404, "{path}");
    }
    for (path, kind) in [("/", "text/html; charset=utf-8"), ("/Rules.PDF", "application/pdf")] {
        assert_eq!(http.get(path).unwrap().header("content-type"), Some(kind));
    }
    let foreign =
        http.request_with_headers("GET", "/dev/token?user=a", &[("host", "app.example")], b"");
    assert_eq!(foreign.unwrap().status, 403);

    edit(&project.folder, "web/main.ts", "limit: 10", "limit: 'one'");
    assert!(dev.wait_for("page not built", 1).contains("web/main.ts("));
    assert_eq!(http.get("/main.js").unwrap().status, 200);
    edit(&project.folder, "web/main.ts", "limit: 'one'", "limit: 1");
    dev.wait_for("serving the page", 2);
    browser.step("ada", "open", &format!("http://localhost:{}/", page.port()));
    browser.sees("ada", "li", "cleo");
    assert_eq!(browser.step("ada", "texts", "li"), json!(["cleo: 2000"]));
}

#[test]
fn wrong_uses_of_templates_and_pages_are_explained() {
    let parent = tempfile::tempdir().unwrap();
    stdout_of(&mut tool(parent.path(), "new mine --lang typescript --template shop"));
    fs::write(parent.path().join("mine/web.toml"), "[keyspaces.mine]\nissuers = 1\n").unwrap();
    for (words, advice) in [
        ("new other --template blog", "shop, chat, leaderboard"),
        ("new other --template chat --lang rust", "in TypeScript"),
        ("new other --template chat --bytes", "--bytes"),
        ("new mine --template chat", "is there already"),
        ("page mine", "there is no folder mine/web"),
        ("dev mine --page-port 0", "mine/web.toml: line 2"),
    ] {
        let output = tool(parent.path(), words).output().unwrap();
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.code() == Some(2) && said.contains(advice), "{words}: {said}");
    }
    assert!(!parent.path().join("other").exists());
}

#[test]
fn a_malformed_package_file_is_refused_with_the_place_of_its_fault() {
    let parent = tempfile::tempdir().unwrap();
    stdout_of(&mut tool(parent.path(), "new mine --lang typescript"));
    for (text, fault) in [
        (&b"{\n\"name\": \"mine\",\n}"[..], "trailing comma at line 3"),
        (b"// mine\n{}", "at line 1 column 1"),
        (b"\xff\xfe{\0}\0", "is UTF-16: convert it to UTF-8"),
        (b"null", "a JSON object"),
    ] {
        fs::write(parent.path().join("mine/package.json"), text).unwrap();
        for words in ["build", "test"] {
            let output = tool(&parent.path().join("mine"), words).output().unwrap();
            let said = String::from_utf8_lossy(&output.stderr);
            assert!(!output.status.success() && said.lines().count() == 1, "{said}");
            assert!(said.contains("package.json: ") && said.contains(fault), "{said}");
        }
    }
}
