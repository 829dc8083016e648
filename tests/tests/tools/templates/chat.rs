//! The chat in production: three nodes with users, a host for static files, and no other backend.

use std::{fs, path::PathBuf, process::Command, thread};

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use raft_kv_sdk::http::Response;
use raft_kv_tests::{
    Cluster, ClusterOptions, MockEndpoint, NodeOptions, wait_for,
    web::{WebFile, hmac, token},
};
use serde_json::{Value, json};

use super::{Browser, Project, WITHIN};
use crate::{objects::edit, stdout_of};

const PEOPLE: [&str; 2] = ["ada", "bob"];
const HOUR: i64 = 3600;

fn static_host(folder: PathBuf) -> MockEndpoint {
    MockEndpoint::start(move |request| {
        let kind = if request.path.ends_with(".js") { "text/javascript" } else { "text/html" };
        let body = fs::read(folder.join(request.path.rsplit('/').next()?)).ok()?;
        Some(Response::new(200).with_header("content-type", kind).with_body(body))
    })
}

struct Production {
    cluster: Cluster,
    project: Project,
    site: MockEndpoint,
    operator_token: String,
    _web_file: WebFile,
}

impl Production {
    /// Follows the README. A window gets its token after the `#` of its URL, as from a sign-in service.
    fn deploy(project: Project) -> Self {
        let site = static_host(project.folder.join("target/web"));
        let web_file = WebFile::open_to("mine", &format!("origins = [{:?}]", site.url()));
        let add = "raft-kv-client user add root --admin --auth-file users.toml";
        let operator_token = stdout_of(&mut project.shell(add)).trim().to_owned();
        let node =
            NodeOptions::new().default_plugin().shards(1).arg("--web-file").arg(web_file.path());
        let node = node.arg("--auth-file").arg(project.folder.join("users.toml"));
        let mut cluster = ClusterOptions::new().node(node).create();
        (0..3).for_each(|place| cluster.launch(place));
        (0..3).for_each(|place| cluster.node_mut(place).wait_until_ready());
        let config = json!({"nodes": cluster.endpoints(), "keyspace": "mine"});
        fs::write(project.folder.join("web/config.json"), config.to_string()).unwrap();
        let of_dev = "(await get(`/dev/token?user=${encodeURIComponent(user)}`)).text()";
        edit(&project.folder, "web/session.ts", of_dev, "location.hash.slice(1)");
        let production = Production { project, cluster, site, operator_token, _web_file: web_file };
        production.build("raft-kv-plugin page");
        stdout_of(&mut production.operator("raft-kv-plugin deploy target/mine.wasm"));
        production
    }

    /// Runs a command that makes the module.
    fn build(&self, line: &str) {
        stdout_of(&mut self.project.shell(line));
    }

    fn operator(&self, lines: &str) -> Command {
        let mut shell = self.project.shell(lines);
        shell.env("RAFT_KV_ENDPOINTS", self.cluster.endpoints().join(","));
        shell.env("RAFT_KV_TOKEN", &self.operator_token);
        shell
    }

    /// The place of the node that leads the chat's only shard.
    fn leader(&self) -> usize {
        let bearer = format!("Bearer {}", self.operator_token);
        wait_for("a leader", WITHIN, || {
            let mut http = self.cluster.node(0).http();
            let view = http.request_with_headers(
                "GET",
                "/admin/cluster",
                &[("authorization", &bearer)],
                b"",
            );
            let view = view.unwrap().json();
            let shards =
                view["shards"].as_array()?.iter().filter(|shard| shard["keyspace"] == "mine");
            let [shard] = Vec::from_iter(shards)[..] else { panic!("not one shard: {view}") };
            self.cluster.place_of(shard["leader"].as_str()?)
        })
    }
}

struct Conversation {
    browser: Browser,
    lines: Vec<String>,
}

impl Conversation {
    /// Each person types a message. `meanwhile` runs while the first is on its way.
    fn round(&mut self, meanwhile: impl FnOnce()) {
        let mut meanwhile = Some(meanwhile);
        for person in PEOPLE {
            let text = format!("<b>ü</b> {}.", self.lines.len());
            self.browser.step(person, "fill", &text);
            self.browser.step(person, "click", "button");
            if let Some(act) = meanwhile.take() {
                act();
            }
            self.lines.push(format!("{person}: {text}"));
            let latest = &self.lines[self.lines.len().saturating_sub(50)..];
            for window in PEOPLE {
                self.browser.sees(window, "#messages", &text);
                assert_eq!(self.browser.step(window, "texts", "#messages p"), json!(latest));
                assert_eq!(self.browser.step(window, "texts", "#problem"), json!([""]));
            }
        }
    }
}

/// The status and the body of a call from a window's script, or the name of the browser's error.
fn post(browser: &mut Browser, window: &str, (url, body): (&str, Value), token: &str) -> String {
    let headers = json!({"authorization": format!("Bearer {token}")});
    let options = json!({"method": "POST", "headers": headers, "body": body.to_string()});
    let show = "async (got) => `${got.status} ${await got.text()}`, (error) => error.name";
    let code = format!("fetch({url:?}, {options}).then({show})");
    browser.step(window, "evaluate", &code).as_str().unwrap().to_owned()
}

fn assert_strangers_are_refused(production: &Production, browser: &mut Browser) {
    let url = |path: &str| format!("{}/ks/mine/{path}", production.cluster.node(0).endpoint());
    let (say, live, valid) = (url("objects/hall/say"), url("live"), token("eve", HOUR));
    let queries = json!({"queries": [{"id": "1", "key": "hall", "method": "history"}]});
    let calls = [(&*say, json!({"text": "intruding"})), (&*live, queries)];
    let signed = valid.rsplit_once('.').unwrap().0;
    let claims = signed.split_once('.').unwrap().1;
    let unsigned = format!("{}.{claims}.", URL_SAFE_NO_PAD.encode(r#"{"alg":"none"}"#));
    let signature = hmac(b"the secret of another sign-in service", signed.as_bytes());
    let foreign = format!("{signed}.{}", URL_SAFE_NO_PAD.encode(signature));
    for (token, reason) in
        [(token("eve", -HOUR), "expired"), (unsigned, "sign"), (foreign, "signature")]
    {
        for call in calls.clone() {
            let answer = post(browser, "ada", call, &token);
            assert!(answer.starts_with("401") && answer.contains(reason), "{reason}: {answer}");
        }
    }
    let unmarked =
        post(browser, "ada", (&url("objects/hall/remove"), json!({"number": 1})), &valid);
    assert!(unmarked.starts_with("403"), "{unmarked}");
    let marked = post(browser, "ada", (&url("objects/hall/history"), json!({})), &valid);
    assert!(marked.starts_with("200"), "{marked}");

    let foreign_site = static_host(production.project.folder.join("target/web"));
    browser.step("eve", "open", &format!("{}/index.html#{valid}", foreign_site.url()));
    for call in calls {
        assert_eq!(post(browser, "eve", call, &valid), "TypeError");
    }
    browser.step(
        "eve",
        "open",
        &format!("{}/index.html#{}", production.site.url(), token("eve", -HOUR)),
    );
    browser.sees("eve", "#problem", "expired");
    assert_eq!(browser.step("eve", "texts", "#messages p"), json!([]));
    browser.step("eve", "open", "about:blank");
}

#[test]
#[ignore = "needs other tools: make test-tools"]
fn two_windows_chat_while_the_leader_is_killed_and_the_plugin_is_upgraded() {
    let mut production = Production::deploy(Project::new("chat"));
    let folder = production.project.folder.clone();
    edit(&folder, "package.json", "0.1.0", "0.2.0");
    let louder = "[...this.people.values()].map(({ id, name }) => ({ id, name: `${name}!` }))";
    edit(&folder, "src/index.ts", "[...this.people.values()]", louder);
    production.build("raft-kv-plugin build");

    let mut chat = Conversation { browser: Browser::start(&folder), lines: Vec::new() };
    for person in PEOPLE {
        let url = format!("{}/index.html#{}", production.site.url(), token(person, HOUR));
        chat.browser.step(person, "open", &url);
    }
    chat.round(|| ());
    assert_strangers_are_refused(&production, &mut chat.browser);
    for person in PEOPLE {
        chat.browser.sees(person, "#present", "ada, bob");
    }

    // The other two follow, so that each window loses the node to which it is connected.
    let leader = production.leader();
    for place in [leader, (leader + 1) % 3, (leader + 2) % 3] {
        chat.round(|| production.cluster.kill(place));
        production.cluster.restart(place);
        production.cluster.node_mut(place).wait_until_ready();
    }

    let mut upgrade =
        production.operator("raft-kv-plugin deploy target/mine.wasm --canary-time 1s");
    let upgrade = thread::spawn(move || stdout_of(&mut upgrade));
    while !upgrade.is_finished() {
        chat.round(|| ());
    }
    upgrade.join().unwrap();
    for person in PEOPLE {
        chat.browser.sees(person, "#present", "ada!, bob!");
        assert_eq!(chat.browser.step(person, "texts", "#present"), json!(["ada!, bob!"]));
    }
    chat.round(|| ());
}
