//! End users and webhooks reach the marked methods, and nothing else.

use raft_kv_sdk::object::{User, WebhookRequest};
use raft_kv_sdk::{prelude::*, testing::TestObjects};
use serde_json::json;

#[object(with(Bill))]
pub struct Room {
    lines: Vec<String>,
}

#[methods]
impl Room {
    #[web]
    pub fn say(&mut self, cx: &Cx, text: String) -> Result<Option<String>> {
        let user = cx.require_user()?;
        self.lines.push(format!("{} {}: {text}", user.id, user.claims["role"]));
        Ok(cx.caller())
    }

    #[web]
    pub fn history(&self) -> Vec<String> {
        self.lines.clone()
    }

    #[web]
    pub fn role(&self, cx: &QueryCx) -> String {
        cx.user().unwrap().claims["role"].to_string()
    }

    #[web]
    pub fn is_guest(&self, cx: &QueryCx) -> bool {
        cx.require_user().is_err()
    }

    pub fn purge(&mut self) {
        self.lines.clear();
    }
}

#[object(added)]
pub struct Bill {
    paid: u64,
}

#[methods(added)]
impl Bill {
    #[webhook]
    fn paid(&mut self, request: WebhookRequest) -> Result<u64> {
        self.paid += request.json::<u64>()?;
        Ok(self.paid)
    }

    #[webhook]
    fn echo(&mut self, request: WebhookRequest) -> (Option<String>, Vec<u8>) {
        (request.header("X-EVENT").map(Into::into), request.body)
    }
}

const ADA: &str = "$web {\"user\":{\"id\":\"ada\",\"issuer\":\"i\",\"claims\":{}}}\n";
const HOOK: &str = "$web {\"webhook\":{\"name\":\"n\",\"headers\":{}}}\n";
const SHARED: &str = "$web {\"shared\":true}\n";

#[test]
fn a_marked_method_sees_the_end_user_and_no_caller() -> Result {
    let (mut chat, ada) = (TestObjects::<Room>::new(), User::new("ada").with_claim("role", 7));
    chat.set_caller(Some("ada"));
    assert_eq!(chat.of::<Room>().with_user(ada).at("hall").say("hi".into()), Ok(None));
    assert_eq!(chat.at("hall").say("hi".into()).unwrap_err().kind(), Forbidden);
    assert_eq!(chat.at("hall").history()?, ["ada 7: hi"]);
    let interface = chat.interface()?;
    assert_eq!(interface["methods"][0]["web"], true);
    assert_eq!(interface["methods"][4].get("web"), None);
    let paid = &interface["types"][0]["methods"][0];
    assert_eq!(
        json!([paid["kind"], paid["webhook"], paid["arguments"]]),
        json!(["timer", true, []])
    );
    Ok(())
}

#[test]
fn a_visitor_reaches_only_what_is_marked_for_it() {
    let mut chat = TestObjects::<Room>::new();
    chat.set_caller(Some("$web"));
    let calls = ["purge", "nothing", "$check", "$show {}", "$cancel {}", "", "Bill.paid {}"];
    let others = [(HOOK, "history"), (SHARED, "purge"), ("", "history"), ("", "$check")];
    for (head, call) in calls.map(|call| (ADA, call)).into_iter().chain(others) {
        let message = [head, call].concat();
        for answer in [chat.apply(message.as_bytes()), chat.query(message.as_bytes())] {
            let error = Error::from(answer.unwrap_err());
            assert!(
                error.kind() == Forbidden && !error.message().contains("say"),
                "{message}: {error}"
            );
        }
    }
    let as_query = chat.query(format!("{ADA}say").as_bytes());
    assert_eq!(Error::from(as_query.unwrap_err()).name(), "not_a_query");
}

#[test]
fn only_the_node_can_name_a_visitor() {
    let mut chat = TestObjects::<Room>::new();
    for message in [format!("{ADA}history"), format!("{HOOK}Bill.paid 1"), "Bill.paid".into()] {
        for caller in [None, Some("root")] {
            chat.set_caller(caller);
            assert!(chat.apply(message.as_bytes()).is_err(), "{message}");
        }
        assert!(chat.receive(None, "hall", message.as_bytes()).is_err(), "{message}");
    }
}

#[test]
fn a_query_that_reads_its_user_is_not_shared() {
    let mut chat = TestObjects::<Room>::new();
    chat.set_caller(Some("$web"));
    let mut shared = |method: &str| chat.query([SHARED, method].concat().as_bytes());
    assert_eq!(shared("history").unwrap(), b"[]");
    for method in ["role", "is_guest"] {
        assert_eq!(Error::from(shared(method).unwrap_err()).name(), "personal");
    }
}

#[test]
fn a_webhook_gets_the_raw_body() {
    let mut chat = TestObjects::<Room>::new();
    let mut bill = chat.of::<Bill>().at("7");
    for body in [&b" \xff\n\0 x\r\n"[..], b""] {
        let request = WebhookRequest::new(body).with_header("X-Event", "push");
        assert_eq!(bill.echo(request), Ok((Some("push".into()), body.into())));
    }
    assert_eq!(bill.paid(WebhookRequest::new("{")).unwrap_err().kind(), Invalid);
    assert_eq!(bill.paid(WebhookRequest::new("\u{feff}5\r\n")), Ok(5));
}
