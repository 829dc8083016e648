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

#[test]
fn a_tenant_previews_only_its_own_keyspace_and_only_the_clusters_admin_resumes_it() {
    let users = Users::new();
    let file = users.folder.path().join("audit.log");
    let node = users.node().arg("--audit-file").arg(&file).start();
    let ask = |token: &str, route: &str| send(&node, token, route, "");
    let created = send(&node, &users.root, "POST /admin/keyspace", r#"{"keyspace": "shop"}"#);
    assert_eq!(created.status, 200, "{}", created.text());
    let owner = users.change(&node, "add owner --keyspace shop --admin");
    let mark = ["--token", &owner, "--keyspace", "shop", "history", "mark"];
    wait_for("a moment", PATIENCE, || (cli::run(&node.endpoint(), mark).code == 0).then_some(()));
    let unix_ms = &ask(&owner, "GET /ks/shop/admin/history").json()["spans"][0]["to_unix_ms"];
    let preview =
        |name: &str| format!("POST /ks/{name}/admin/history/preview?before_unix_ms={unix_ms}");
    // A tenant may have two moments open, so each preview has to close its own.
    for _ in 0..3 {
        let answer = ask(&owner, &preview("shop"));
        assert_eq!(answer.json()["complete"], true, "{}", answer.text());
    }
    let resume = "POST /admin/keyspace/shop/resume";
    for route in ["GET /ks/default/admin/history", &preview("default"), resume] {
        assert_eq!(ask(&owner, route).status, 403, "{route}");
    }
    assert_eq!(ask(&users.root, resume).json()["was_paused"], false);
    wait_for("the audit lines", PATIENCE, || {
        let log = std::fs::read_to_string(&file).ok()?;
        (log.contains("keyspace shop: the moment ") && log.contains(resume)).then_some(())
    });
}

#[test]
fn only_the_clusters_admin_restores_over_http_and_each_step_is_audited_as_that_user() {
    let users = Users::new();
    let [boss, job] = ["add boss --admin", "add job --backup"].map(|words| users.edit(words));
    let file = users.folder.path().join("audit.log");
    let node = users.node().arg("--audit-file").arg(&file).start();
    let ask = |token: &str, route: &str| send(&node, token, route, "");
    let created = send(&node, &users.root, "POST /admin/keyspace", r#"{"keyspace": "shop"}"#);
    assert_eq!(created.status, 200, "{}", created.text());
    let owner = users.change(&node, "add owner --keyspace shop --admin");
    let set_price = |price: &str| {
        assert_eq!(send(&node, &owner, "PUT /ks/shop/kv/price", price).status, 200);
    };
    set_price("25");
    let mark = ["--token", &owner, "--keyspace", "shop", "history", "mark"];
    wait_for("a moment", PATIENCE, || (cli::run(&node.endpoint(), mark).code == 0).then_some(()));
    let listed = ask(&owner, "GET /ks/shop/admin/history").json();
    let good = &listed["spans"].as_array().unwrap().last().unwrap()["to_unix_ms"];
    set_price("2500");
    let preview = format!("POST /ks/shop/admin/history/preview?before_unix_ms={good}");
    let preview = ask(&owner, &preview).json();
    let restore = format!(
        "POST /ks/shop/admin/history/restore?unix_ms={}&previewed_unix_ms={}&timeout=2m",
        preview["unix_ms"], preview["present_unix_ms"]
    );
    for (token, status) in [("", 401), (owner.as_str(), 403), (job.as_str(), 403)] {
        assert_eq!(ask(token, &restore).status, status);
        assert_eq!(ask(token, "GET /ks/shop/admin/history/restore").status, status);
    }
    assert_eq!(ask(&owner, "GET /ks/shop/kv/price").text(), "2500");
    assert!(!node.data_dir().join("restores").exists());

    let restored = ask(&boss, &restore);
    assert_eq!(restored.status, 200, "{}", restored.text());
    assert_eq!(ask(&owner, "GET /ks/shop/kv/price").text(), "25");
    let log = wait_for("the audit lines", PATIENCE, || {
        let log = std::fs::read_to_string(&file).ok()?;
        let is_whole =
            log.lines().any(|line| line.contains("&timeout=2m") && line.contains("boss"));
        (is_whole && log.contains("Admin/ReplaceKeyspace")).then_some(log)
    });
    for step in log.lines().filter(|line| line.contains("Admin/ReplaceKeyspace")) {
        assert!(step.contains("boss"), "{step}");
    }
}
