//! The gRPC form of interfaces. A stub here is prost-reflect on the printed file, which shares no code with
//! the translation.

use prost::Message;
use prost_reflect::{DescriptorPool, DynamicMessage, MethodDescriptor};
use raft_kv_interface::{
    FindingKind, Interface,
    generate::protobuf::{BadRequest, Schema, changes, file, keyspace_of, service_names},
};
use serde_json::{Map, Value, json};

fn parse(section: &Value) -> Interface {
    Interface::parse(section.to_string().as_bytes()).unwrap()
}

fn awkward() -> Interface {
    Interface::parse(include_bytes!("../stubs/awkward.json")).unwrap()
}

/// A plugin whose only method is `go`.
fn plugin(arguments: &[(&str, Value)], result: Value) -> Interface {
    let argument = |(name, schema): &(&str, Value)| json!({ "name": name, "schema": schema, "required": !schema["type"].is_array() });
    let arguments = Vec::from_iter(arguments.iter().map(argument));
    let go = json!({ "name": "go", "kind": "command", "arguments": arguments, "result": result });
    parse(&json!({ "format": 1, "name": "Watch", "layout": 1, "methods": [go] }))
}

fn int(format: &str) -> Value {
    json!({ "type": "integer", "format": format })
}

fn of(kind: &str) -> Value {
    json!({ "type": kind })
}

struct Stub(MethodDescriptor);

impl Stub {
    fn new(interface: &Interface, method: &str) -> Self {
        let (mut pool, text) = (DescriptorPool::new(), file(interface, "k"));
        pool.add_file_descriptor_proto(protox_parse::parse("k.proto", &text).unwrap()).unwrap();
        let service = pool.services().next().unwrap();
        Self(service.methods().find(|one| one.name().eq_ignore_ascii_case(method)).unwrap())
    }

    fn encode(&self, request: Value) -> Vec<u8> {
        DynamicMessage::deserialize(self.0.input(), request).unwrap().encode_to_vec()
    }

    fn send_bytes(&self, node: &Schema, request: &[u8]) -> Result<String, BadRequest> {
        let rpc = node.rpc("Watch", self.0.name()).unwrap();
        node.arguments(rpc, request, 10_000, 1000).map(|json| String::from_utf8(json).unwrap())
    }

    fn send(&self, node: &Schema, request: Value) -> Result<String, BadRequest> {
        self.send_bytes(node, &self.encode(request))
    }

    fn receive(&self, node: &Schema, result: &str) -> Result<Value, String> {
        let (rpc, mut bytes) = (node.rpc("Watch", self.0.name()).unwrap(), Vec::new());
        node.response(rpc, result.as_bytes(), &mut bytes)?;
        Ok(json!(DynamicMessage::decode(self.0.output(), &bytes[..]).unwrap()))
    }

    /// The request that passes a result back as the argument `value`.
    fn echo(&self, node: &Schema, result: &str) -> Vec<u8> {
        let Value::Object(response) = self.receive(node, result).unwrap() else { panic!() };
        let renamed = response.into_iter().map(|(name, it)| (name.replace("result", "value"), it));
        self.encode(Map::from_iter(renamed).into())
    }
}

fn samples() -> Vec<(String, Value)> {
    let all: Map<_, _> = serde_json::from_str(include_str!("../stubs/samples.json")).unwrap();
    let each = |(name, list): (String, Value)| {
        list.as_array().unwrap().clone().into_iter().map(move |sample| (name.clone(), sample))
    };
    all.into_iter().flat_map(each).collect()
}

fn refusal(outcome: Result<String, BadRequest>) -> String {
    let Err(BadRequest::Field(text)) = outcome else { panic!("{outcome:?}") };
    text
}

#[test]
fn each_of_serdes_forms_passes_through_a_stub_unchanged() {
    let (interface, node) = (awkward(), Schema::new(&awkward()));
    for (method, mut sample) in samples() {
        let stub = Stub::new(&interface, &method);
        let back = stub.send_bytes(&node, &stub.echo(&node, &sample.to_string())).unwrap();
        if method == "tree" {
            // These options do not tell null from absence.
            let next = json!({ "at": "2030-01-02T03:04:05Z", "children": [] });
            sample = json!({ "children": [{ "children": [] }], "next": next });
        }
        assert_eq!(serde_json::from_str::<Value>(&back).unwrap()["value"], sample, "{method}");
    }
}

#[test]
fn numbers_and_texts_keep_every_digit_and_letter() {
    let list = |item| json!({ "type": "array", "items": item });
    let map = |item| json!({ "type": "object", "additionalProperties": item });
    for (schema, value) in [
        (list(int("uint64")), "[0,9007199254740993,18446744073709551615]"),
        (list(int("int64")), "[-9223372036854775808,-1]"),
        (list(int("int32")), "[-2147483648]"),
        (int("uint128"), "340282366920938463463374607431768211455"),
        (list(of("number")), "[0.1,2,5e-324,1.7976931348623157e+308,0.30000000000000004]"),
        (list(of("string")), r#"["","\"[\u0000","😀"]"#),
        (json!({ "type": "string", "format": "decimal" }), r#""-12345678901234567.890""#),
        (list(int("uint8")), "[0,255]"),
        (list(list(of("boolean"))), "[[],[false,true]]"),
        (list(json!({ "type": ["string", "null"] })), r#"[null,""]"#),
        (map(int("int32")), r#"{"":0,"18446744073709551615":1}"#),
        (map(list(of("string"))), r#"{"a":[]}"#),
    ] {
        let interface = plugin(&[("value", schema.clone())], schema);
        let (stub, node) = (Stub::new(&interface, "go"), Schema::new(&interface));
        let back = stub.send_bytes(&node, &stub.echo(&node, value)).unwrap();
        assert_eq!(back, format!(r#"{{"value":{value}}}"#));
    }
}

#[test]
fn zero_and_empty_differ_from_a_field_that_is_not_set() {
    let tags = json!({ "type": ["array", "null"], "items": of("string") });
    let interface =
        plugin(&[("n", int("uint32")), ("key", of("string")), ("tags", tags)], of("null"));
    let (stub, node) = (Stub::new(&interface, "go"), Schema::new(&interface));
    assert_eq!(stub.send(&node, json!({ "key": "k", "once": { "session": 1 } })).unwrap(), "{}");
    let sent = stub.send(&node, json!({ "key": "k", "key_2": "", "n": 0, "tags": {} }));
    assert_eq!(sent.unwrap(), r#"{"key":"","n":0,"tags":[]}"#);
    assert_eq!(stub.receive(&node, "null").unwrap(), json!({}));
}

#[test]
fn stubs_of_one_version_never_mean_another_field_of_the_next() {
    let first = plugin(&[("a", int("uint32")), ("b", int("uint32"))], int("uint64"));
    let second = plugin(&[("c", int("uint32")), ("a", int("int64"))], int("uint32"));
    let (stub, mut node) = (Stub::new(&first, "go"), Schema::new(&second));
    assert_eq!(stub.send(&node, json!({ "a": 7 })).unwrap(), r#"{"a":7}"#);
    assert_eq!(stub.receive(&node, "7").unwrap(), json!({ "result": "7" }));
    assert!(refusal(stub.send(&node, json!({ "b": 7 }))).contains("generate the stubs again"));
    node.add_version(&first);
    assert_eq!(stub.send(&node, json!({ "b": 7 })).unwrap(), r#"{"b":7}"#);
}

#[test]
fn a_change_that_json_callers_do_not_notice_keeps_old_stubs_working() {
    let colour = json!({ "enum": ["red", "blue"] });
    let record = |a, b| json!({ "type": "object", "properties": { "a": a, "b": b } });
    let narrow = record(int("int32"), colour);
    let wide = record(of("number"), of("string"));
    let (first, second) =
        (plugin(&[("x", narrow.clone())], wide.clone()), plugin(&[("x", wide)], narrow));
    assert_eq!(first.broken_by(&second), [""; 0]);
    let found = changes(&first, &second);
    assert!(
        found.len() == 4 && found.iter().all(|it| it.kind == FindingKind::Warning),
        "{found:?}"
    );
    assert_eq!(changes(&first, &first), []);

    let (old, new) = (Stub::new(&first, "go"), Stub::new(&second, "go"));
    // The second pair is a rollback, or a node that has not heard of the switch.
    for (running, other) in [(&second, &first), (&first, &second)] {
        let mut node = Schema::new(running);
        node.add_version(other);
        let expected = r#"{"x":{"a":2,"b":"red"}}"#;
        assert_eq!(
            old.send(&node, json!({ "x": { "a": 2, "b": "GO_XB_RED" } })).unwrap(),
            expected
        );
        assert_eq!(new.send(&node, json!({ "x": { "a": 2, "b": "red" } })).unwrap(), expected);
        let [old, new] = [&old, &new].map(|it| it.receive(&node, r#"{"a":2,"b":"red"}"#).unwrap());
        assert_eq!(old["result"], json!({ "a": 2.0, "b": "red" }));
        assert_eq!(new["result"], json!({ "a": 2, "b": "GO_RESULT_B_RED" }));
    }
}

#[test]
fn a_renamed_main_type_keeps_its_old_service() {
    let first = plugin(&[], of("null"));
    let mut second = first.clone();
    second.name = "Clock".to_owned();
    assert!(changes(&first, &second)[0].text.contains("Watch/Go has another name"));
    let mut node = Schema::new(&second);
    node.add_version(&first);
    assert_eq!(node.rpc("Watch", "Go").unwrap().method(), "go");
}

#[test]
fn names_with_one_hash_never_share_a_number() {
    let [one, other] = COLLIDING.map(|name| (name, of("boolean")));
    let both = plugin(&[one.clone(), other.clone()], of("null"));
    let [first, second] = [one, other].map(|it| plugin(&[it], of("null")));
    let found = changes(&first, &second);
    assert!(found[0].kind == FindingKind::Other && found[0].text.contains("rename"), "{found:?}");
    let mut node = Schema::new(&both);
    node.add_version(&first);
    for (interface, name) in [(&first, COLLIDING[0]), (&both, COLLIDING[0]), (&both, COLLIDING[1])]
    {
        let sent = Stub::new(interface, "go").send(&node, json!({ name: true }));
        assert_eq!(sent.unwrap(), json!({ name: true }).to_string());
    }
}

const COLLIDING: [&str; 2] = ["f2966", "f4679"];

#[test]
fn names_that_meet_in_protobuf_give_a_valid_file() {
    let named = |name: &str| json!({ "$ref": format!("#/$defs/{name}") });
    let record = |members| json!({ "type": "object", "properties": members, "required": ["log"] });
    let methods = ["put", "put_request", "none", "get_x", "getX", "größe"]
        .map(|name| json!({ "name": name, "kind": "query", "arguments": [], "result": named("PutRequest") }));
    let definitions = json!({
        "PutRequest": record(json!({
            "log": { "type": "object", "additionalProperties": named("LogEntry") },
            "fooBar": named("A"), "foo_bar": named("AB"), "foobar": true, "foobar_json": of("string"),
        })),
        "LogEntry": record(json!({ "n": int("int32") })),
        "A": { "enum": ["B_C", "Unspecified", "Active", "active"] },
        "AB": { "enum": ["C", "Active"] },
    });
    let interface = parse(
        &json!({ "format": 1, "name": "Watch", "layout": 1, "methods": methods, "$defs": definitions }),
    );
    let result = r#"{"log":{"a":{"n":1}},"foo_bar":"C"}"#;
    let read = Stub::new(&interface, "put").receive(&Schema::new(&interface), result).unwrap();
    assert_eq!(read["result"], json!({ "log": { "a": { "n": 1 } }, "fooBar": "AB_C_2" }));
    for keyspace in ["a", "a-b", "a_b", "2fa", "a--", "a-_-2", "x_1"] {
        let service = &service_names(&interface, keyspace)[0];
        assert_eq!(keyspace_of(service), Some((keyspace.to_owned(), "Watch")));
        protox_parse::parse("k.proto", &file(&interface, keyspace)).unwrap();
    }
}

#[test]
fn a_bad_request_names_its_field() {
    let (interface, node) = (awkward(), Schema::new(&awkward()));
    let stub = |method| Stub::new(&interface, method);
    for (method, request, words) in [
        ("colour", json!({ "value": 0 }), "ColourRequest.value is 0, which is no variant"),
        ("colour", json!({ "value": 99 }), "is 99"),
        ("mixed", json!({ "value_json": r#"1,"more":2"# }), "value_json has to be JSON text"),
        ("external", json!({ "value": {} }), "External needs exactly one variant"),
        ("external", json!({ "value": { "pair": {} } }), "item_0 is not set"),
        ("internal", json!({ "value": { "new": { "x": "NaN" } } }), "x is NaN"),
    ] {
        let text = refusal(stub(method).send(&node, request));
        assert!(text.contains(words), "{text}");
    }
    let long = json!({ "value": "x".repeat(10_000) });
    assert_eq!(stub("objects").send(&node, long), Err(BadRequest::TooLong));
    let many = json!({ "value": vec![json!({}); 1001] });
    assert_eq!(stub("forest").send(&node, many), Err(BadRequest::TooManyItems));
    let deep = (0..101).fold(json!({}), |inner, _| json!({ "next": inner }));
    assert!(refusal(stub("tree").send(&node, json!({ "value": deep }))).contains("nested"));
}

#[test]
fn a_result_that_does_not_fit_is_an_error() {
    let (interface, node) = (awkward(), Schema::new(&awkward()));
    let deep = "[".repeat(5000) + &"]".repeat(5000);
    for (method, result) in [
        ("colour", "\"pink\""),
        ("tree", "[]"),
        ("external", "\"New\""),
        ("internal", "{}"),
        ("forest", &deep),
    ] {
        Stub::new(&interface, method).receive(&node, result).expect_err(method);
    }
}

#[test]
fn a_damaged_request_is_refused_or_gives_valid_json() {
    let (interface, node) = (awkward(), Schema::new(&awkward()));
    for (method, sample) in samples() {
        let stub = Stub::new(&interface, &method);
        let whole = stub.echo(&node, &sample.to_string());
        for (at, bit) in (0..whole.len()).flat_map(|at| (0..8).map(move |bit| (at, bit))) {
            let mut damaged = whole.clone();
            damaged[at] ^= 1 << bit;
            for bytes in [&damaged[..at], &damaged, &[&whole[..], &damaged].concat()] {
                if let Ok(json) = stub.send_bytes(&node, bytes) {
                    serde_json::from_str::<serde::de::IgnoredAny>(&json).expect(&json);
                }
            }
        }
    }
}

/// The stub of a version that takes and gives `old`, and a node that runs one with `new`.
fn across(old: Value, new: Value) -> (Stub, Schema) {
    let [old, new] = [old, new].map(|schema| plugin(&[("value", schema.clone())], schema));
    let mut node = Schema::new(&new);
    node.add_version(&old);
    (Stub::new(&old, "go"), node)
}

#[test]
fn the_form_of_another_version_never_undoes_an_edit_of_a_result() {
    let record = |limit| json!({ "type": "object", "properties": { "limit": limit } });
    let (stub, node) = across(record(int("uint32")), record(of("number")));
    let mut bytes = Vec::new();
    node.response(node.rpc("Watch", "Go").unwrap(), br#"{"limit":5}"#, &mut bytes).unwrap();
    let response = DynamicMessage::decode(stub.0.output(), &bytes[..]).unwrap();
    let send_back = |edit: fn(&mut DynamicMessage)| {
        let mut result = response.get_field_by_name("result").unwrap().into_owned();
        let (result, mut request) = (result.as_message_mut().unwrap(), Vec::new());
        edit(result);
        let number = stub.0.input().get_field_by_name("value").unwrap().number();
        prost::encoding::message::encode(number, result, &mut request);
        stub.send_bytes(&node, &request)
    };
    assert_eq!(send_back(|_| ()).unwrap(), r#"{"value":{"limit":5}}"#);
    let cleared = send_back(|it| it.clear_field_by_name("limit"));
    let changed = send_back(|it| it.set_field_by_name("limit", prost_reflect::Value::U32(6)));
    assert!([cleared, changed].map(refusal).iter().all(|text| text.contains("unknown fields")));
}

#[test]
fn a_value_keeps_its_meaning_in_another_version() {
    let lists = |kind| json!({ "type": "array", "items": { "type": kind, "items": of("string") } });
    let (stub, node) = across(lists(json!("array")), lists(json!(["array", "null"])));
    assert_eq!(stub.send(&node, json!({ "value": [{}] })).unwrap(), r#"{"value":[[]]}"#);

    let (stub, node) = across(int("int64"), int("uint64"));
    assert!(refusal(stub.send(&node, json!({ "value": -1 }))).contains("negative"));

    let only = |name: &str| json!({ "type": "object", "properties": { name: of("boolean") }, "required": [name] });
    let (stub, node) = across(json!({ "anyOf": [only("ok"), only("error")] }), json!(true));
    assert_eq!(stub.receive(&node, r#"{"at":1,"ok":true}"#).unwrap()["result"]["ok"], true);

    let ttl = json!({ "type": ["integer", "null"], "default": 30 });
    let record = json!({ "type": "object", "properties": { "ttl": ttl } });
    let (stub, node) = across(record.clone(), record);
    let back = stub.send_bytes(&node, &stub.echo(&node, r#"{"ttl":null}"#));
    assert_eq!(back.unwrap(), r#"{"value":{"ttl":null}}"#);
}
