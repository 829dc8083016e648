//! The Rust stub of the awkward types, against a stand-in for the client that returns each argument.

#![deny(warnings)]

extern crate self as raft_kv_client;

#[path = "stubs/awkward.rs"]
mod awkward;

use std::pin::pin;
use std::task::{Context, Poll, Waker};

use serde_json::{Value, from_value, json, to_value};

use awkward::{Adjacent, ErrorName, External, Internal, Untagged};
pub use stand_in::*;

fn now<T>(future: impl Future<Output = T>) -> T {
    match pin!(future).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(value) => value,
        Poll::Pending => panic!("the stand-in never waits"),
    }
}

#[test]
fn every_sample_passes_through_its_type_unchanged() {
    let mut samples: Value = serde_json::from_str(include_str!("stubs/samples.json")).unwrap();
    let object = awkward::Objects::new(&RaftKVClient).at("key");
    macro_rules! check {
        ($($method:ident: $type:ty),*) => {$(
            let values = samples.as_object_mut().unwrap().remove(stringify!($method)).unwrap();
            for sample in values.as_array().unwrap() {
                let value: $type = from_value(sample.clone()).unwrap();
                assert_eq!(&to_value(now(object.$method(&value)).unwrap()).unwrap(), sample);
            }
        )*};
    }
    check!(colour: _, external: _, internal: _, adjacent: _, untagged: _, mixed: _, tree: _);
    check!(forest: _, flat: _, open: _, error: _, promise: _, objects: _, list: Vec<_>);
    check!(patch: _);
    assert_eq!(samples, json!({}));
}

#[test]
fn enums_have_their_variants() {
    assert_eq!(json!(External::Pair(1, "a".into())), json!({ "Pair": [1, "a"] }));
    assert_eq!(
        json!(Internal::New { x: 0.5, id: None }),
        json!({ "type": "New", "x": 0.5, "id": null })
    );
    assert_eq!(json!(Adjacent::Unit), json!({ "t": "Unit" }));
    assert_eq!(json!(Untagged::Integer(7)), json!(7));
}

#[test]
fn renamed_arguments_and_errors_keep_their_names_on_the_wire() {
    let object = awkward::Objects::new(&RaftKVClient).at("key");
    let error = now(object.then("a", "b", "c", "d", None, None)).unwrap_err();
    let sent = r#"then {"self":"a","stale":"b","from":"c","type":"d","_call":null,"str":null}"#;
    assert_eq!((error.name(), error.to_string()), (Some(ErrorName::Self_), sent.to_owned()));
}

#[test]
fn an_absent_argument_is_left_out_and_null_is_sent() {
    let object = awkward::Objects::new(&RaftKVClient).at("key");
    for (answer, sent) in [
        (now(object.edit(None, None, 1)), r#"{"count":1}"#),
        (
            now(object.edit(Some(None), &Value::Null, 1)),
            r#"{"coupon":null,"extra":null,"count":1}"#,
        ),
        (now(object.edit(Some(Some("TEN")), None, 1)), r#"{"coupon":"TEN","count":1}"#),
    ] {
        assert_eq!(answer.unwrap_err().to_string(), format!("edit {sent}"));
    }
}

#[test]
fn watch_goes_on_after_an_unknown_event_and_its_token_skips_none() {
    let mut watch = now(awkward::Objects::new(&RaftKVClient).watch_all()).unwrap();
    assert!(matches!(now(watch.next()), Err(awkward::Error::Json(_))));
    assert_eq!(watch.token(), "before");
    assert_eq!(now(watch.next()).unwrap(), ("key".to_owned(), Some(vec![External::Unit])));
    assert_eq!(watch.token(), "after");
}

#[test]
fn a_call_of_an_added_type_names_it() {
    let samples: Value = serde_json::from_str(include_str!("stubs/samples.json")).unwrap();
    let (object, colour) =
        (awkward::AsyncObjects::new(&RaftKVClient).at("key"), &samples["colour"][0]);
    let error = now(object.paint(&from_value(colour.clone()).unwrap())).unwrap_err();
    assert_eq!(error.to_string(), format!(r#"Async.paint {{"colour":{colour}}}"#));
}

#[test]
fn a_live_query_has_the_types_of_its_method() {
    let object = awkward::Objects::new(&RaftKVClient).live("key");
    let mut results = now(object.external(&External::Unit)).unwrap();
    assert_eq!(now(results.next()).unwrap(), External::Unit);
    assert!(matches!(now(results.next()), Err(awkward::Error::Json(_))) && !results.is_ended());
}

#[test]
fn a_call_for_a_transaction_has_the_types_of_its_method() {
    let object = awkward::Objects::new(&RaftKVClient).calls("key");
    assert_eq!(object.external(&External::Unit).unwrap().0.unwrap(), External::Unit);
}

mod stand_in {
    #[derive(Clone)]
    pub struct RaftKVClient;
    #[derive(Clone)]
    pub struct Objects(String);
    pub struct Subscription(Vec<u8>);
    pub struct Call<T>(pub T);
    pub struct WatchOptions;
    pub struct Watch(&'static str);

    #[derive(Debug)]
    pub struct Error {
        pub name: &'static str,
        message: String,
    }
    pub struct Event {
        pub key: Vec<u8>,
        pub value: Vec<u8>,
    }

    impl RaftKVClient {
        pub fn objects(&self) -> Objects {
            Objects(String::new())
        }

        pub async fn watch_with(&self, _: WatchOptions) -> Result<Watch, Error> {
            Ok(Watch("before"))
        }
    }

    impl Objects {
        pub fn of_type(&self, name: &str) -> Self {
            Self(format!("{name}."))
        }

        pub async fn call(&self, _: &str, method: &str, arguments: &str) -> Result<Vec<u8>, Error> {
            Err(Error { name: "self", message: format!("{}{method} {arguments}", self.0) })
        }

        pub async fn query(&self, _: &str, _: &str, arguments: &str) -> Result<Vec<u8>, Error> {
            Ok(arguments[r#"{"value":"#.len()..arguments.len() - 1].into())
        }

        pub fn prepare(&self, key: &str, method: &str, arguments: &str) -> Call<Vec<u8>> {
            Call(super::now(self.query(key, method, arguments)).expect("the query echoes"))
        }

        pub async fn subscribe(
            &self,
            key: &str,
            method: &str,
            arguments: &str,
        ) -> Result<Subscription, Error> {
            self.query(key, method, arguments).await.map(Subscription)
        }
    }

    impl Call<Vec<u8>> {
        pub fn decoded_by<T>(self, decode: fn(Vec<u8>) -> T) -> Call<T> {
            Call(decode(self.0))
        }
    }

    impl Subscription {
        pub async fn next(&mut self) -> Result<Vec<u8>, Error> {
            Ok(std::mem::take(&mut self.0))
        }

        pub fn is_ended(&self) -> bool {
            false
        }
    }

    impl WatchOptions {
        pub fn topic(_: String) -> Self {
            Self
        }

        pub fn topic_prefix(_: String) -> Self {
            Self
        }

        pub fn of_type(self, _: &str) -> Self {
            self
        }

        pub fn routing_key(self, _: String) -> Self {
            self
        }
    }

    impl Watch {
        pub async fn next(&mut self) -> Result<Vec<Event>, Error> {
            self.0 = "after";
            let event = |data: &str| Event { key: "key".into(), value: data.into() };
            Ok(vec![event(r#"["Unknown"]"#), event(r#"["Unit"]"#)])
        }

        pub fn token(&self) -> &str {
            self.0
        }
    }

    impl Error {
        pub fn object_error(&self) -> Option<&Self> {
            Some(self)
        }
    }

    impl std::fmt::Display for Error {
        fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
            formatter.write_str(&self.message)
        }
    }
}
