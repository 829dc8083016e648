//! Deliveries in the shapes that each provider sends by default.

use std::{collections::BTreeMap, process::Command};

use raft_kv_tests::{
    Node,
    http::{Response, encoded},
    web::{WebFile, now},
};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use super::{assert_answer, library, mirrored, settings, start};
use crate::stdout_of;

/// Both are also Base64.
const SECRET: &str = "czNjcjN0czNjcjN0czNjcjN0";
const FORGED: &str = "Zm9yZ2VkZm9yZ2VkZm9yZ2Vk";
const ID: &str = "delivery-1";
const SLACK: &str = "import sys; from slack_sdk.signature import SignatureVerifier as V; \
                     print(V(sys.argv[1]).generate_signature(timestamp=sys.argv[2], body=sys.argv[3]))";

type Headers = BTreeMap<String, String>;

fn signed(sender: &str, secret: &str, time: i64, body: &str) -> Headers {
    let arguments = json!({"secret": secret, "id": ID, "time": time, "body": body});
    let headers = match sender {
        // Slack's libraries for Node.js only verify.
        "slack" => {
            let time = time.to_string();
            let tag = stdout_of(Command::new("python3").args(["-c", SLACK, secret, &time, body]));
            json!({"x-slack-request-timestamp": time, "x-slack-signature": tag.trim()})
        }
        "meta" => library("github", arguments),
        _ => library(sender, arguments),
    };
    serde_json::from_value(headers).unwrap()
}

struct Receiver {
    node: Node,
    _file: WebFile,
}

impl Receiver {
    fn start() -> Self {
        let blocks = settings("Webhooks");
        assert_eq!(blocks.len(), 8, "each provider in the manual has a row");
        let (node, _file) = start(&blocks.concat().replace("SECRET", SECRET));
        Receiver { node, _file }
    }

    fn post(&self, target: &str, headers: &Headers, body: &str) -> Response {
        let is_json = body.starts_with('{');
        let kind = if is_json { "application/json" } else { "application/x-www-form-urlencoded" };
        let headers = headers.iter().map(|(name, value)| (&**name, &**value));
        let headers = Vec::from_iter(headers.chain([("content-type", kind)]));
        let target = format!("/ks/default/webhooks/{target}");
        self.node.http().request_with_headers("POST", &target, &headers, body.as_bytes()).unwrap()
    }

    /// The answer to a genuine request, after a forged one was refused.
    fn deliver(&self, sender: &str, body: &str) -> Response {
        let forged = self.post(sender, &signed(sender, FORGED, now(), body), body);
        assert_answer(&forged, 401, "does not fit");
        self.post(sender, &signed(sender, SECRET, now(), body), body)
    }

    /// The calls that an object has had.
    fn count(&self, key: &str) -> String {
        self.node.http().get(&format!("/objects/{key}/count")).unwrap().text()
    }
}

#[test]
#[ignore = "needs other tools: make test-tools"]
fn each_providers_delivery_reaches_its_object_with_its_id_and_no_forged_one() {
    let receiver = Receiver::start();
    let meta = r#"{"object":"page","entry":[{"id":"page-1"}]}"#;
    let hash = hex::encode(Sha256::digest(meta));
    let stripe =
        "{\n  \"id\": \"evt_1\",\n  \"data\": {\"object\": {\"metadata\": {\"order\": \"o1\"}}}\n}";
    let slack = r#"{"type":"event_callback","team_id":"T1","event_id":"Ev1","event":{"text":"é"}}"#;
    // The sender, whether it signs a time, the body, the object and the delivery's id.
    for (sender, is_timed, body, key, id) in [
        ("stripe", true, stripe, "o1", "evt_1"),
        ("github", false, r#"{"action":"opened","issue":{"number":7}}"#, "7", ID),
        ("shopify", false, r#"{"id":820982911946154508}"#, "820982911946154508", ID),
        ("standard", true, r#"{"type":"order.paid","data":{"id":"o2"}}"#, "o2", ID),
        ("svix", true, r#"{"type":"user.created","data":{"id":"user_1"}}"#, "user_1", ID),
        ("slack", true, slack, "T1", "Ev1"),
        ("meta", false, meta, "page-1", &hash),
        ("other", true, "any text", "inbox", ID),
    ] {
        println!("{sender}");
        let (caller, got) = mirrored(&receiver.deliver(sender, body));
        assert_eq!(caller["webhook"]["headers"], json!({"raftkv-delivery-id": id}));
        assert_eq!(got, body);

        let mut headers = signed(sender, SECRET, now() - 60, body);
        headers.insert("raftkv-delivery-id".to_owned(), "chosen by the sender".to_owned());
        let repeat =
            receiver.post(&format!("{sender}?source=a&name=O'Brien&source=b"), &headers, body);
        assert_eq!(mirrored(&repeat), (caller, got));

        assert_answer(&receiver.post(sender, &headers, &format!("{body} ")), 401, "does not fit");
        assert_answer(&receiver.post(sender, &Headers::new(), body), 401, "requires a signature");
        if is_timed {
            let recorded = signed(sender, SECRET, now() - 400, body);
            assert_answer(&receiver.post(sender, &recorded, body), 401, "5 minutes");
        }
        if is_timed && id == ID {
            headers.values_mut().filter(|value| *value == ID).for_each(|value| value.push('2'));
            assert_answer(&receiver.post(sender, &headers, body), 401, "does not fit");
        }
        assert_eq!(receiver.count(key), "2");
    }
}

#[test]
#[ignore = "needs other tools: make test-tools"]
fn events_without_a_key_are_acknowledged_and_forms_arrive_as_json() {
    let receiver = Receiver::start();
    let form = |json: &str| format!("payload={}", encoded(json.as_bytes()));
    let ping = r#"{"zen":"Keep it simple.","hook_id":1}"#;
    for (sender, body) in [
        ("stripe", r#"{"id":"evt_2","type":"balance.available","data":{"object":{}}}"#),
        ("github", ping),
        ("github", &form(ping)),
    ] {
        assert_answer(&receiver.deliver(sender, body), 200, "ignored: the body has no key at /");
    }
    let issue = r#"{"issue": {"number": 8, "id": 9007199254740993, "title": "a+b & é"}}"#;
    assert_eq!(mirrored(&receiver.deliver("github", &form(issue))).1, issue);

    let command = "team_id=T2&command=%2Forder&text=caf%C3%A9+1%2B1";
    let (caller, got) = mirrored(&receiver.deliver("slack", command));
    let fields = json!({"team_id": "T2", "command": "/order", "text": "café 1+1"});
    assert_eq!(serde_json::from_str::<Value>(&got).unwrap(), fields);
    let id = hex::encode(Sha256::digest(command));
    assert_eq!(caller["webhook"]["headers"]["raftkv-delivery-id"], id);
    assert_eq!([receiver.count("8"), receiver.count("T2")], ["1", "1"]);
}

#[test]
#[ignore = "needs other tools: make test-tools"]
fn the_node_answers_the_verification_of_a_url_and_calls_no_method() {
    let receiver = Receiver::start();
    let plain = |answer: Response| (answer.status, answer.text());
    let verification =
        r#"{"type":"url_verification","token":"t","challenge":"3eZb","team_id":"T3"}"#;
    assert_eq!(plain(receiver.deliver("slack", verification)), (200, "3eZb".to_owned()));
    let unsigned = |sender, body| receiver.post(sender, &Headers::new(), body);
    for probe in ["ssl_check=1&token=t", "ssl_check=1&team_id=T3&command=%2Forder"] {
        assert_eq!(plain(unsigned("slack", probe)), (200, String::new()));
    }
    let probe = "token=t&ssl_check=1";
    let headers = signed("slack", SECRET, now(), probe);
    assert_eq!(plain(receiver.post("slack", &headers, probe)), (200, String::new()));
    let message = r#"{"team_id":"T4","event":{"text":"&ssl_check=1&"}}"#;
    assert_eq!(mirrored(&receiver.deliver("slack", message)).1, message);
    assert_answer(&unsigned("slack", "ssl_check=0&team_id=T3"), 401, "requires a signature");
    assert_answer(&unsigned("github", "ssl_check=1"), 401, "requires a signature");
    assert_eq!(receiver.count("T3"), "0");

    let get = |query: &str| {
        let target = format!("/webhooks/meta?hub.mode=subscribe&hub.challenge=1158201444{query}");
        receiver.node.http().get(&target).unwrap()
    };
    assert_eq!(plain(get("&hub.verify_token=VERIFY_TOKEN")), (200, "1158201444".to_owned()));
    for forged in ["", "&hub.verify_token=", "&hub.verify_token=guess"] {
        assert_answer(&get(forged), 401, "challenge-query");
    }
}
