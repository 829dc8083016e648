//! The JSON gateway's messages: protocol buffers in their JSON mapping, with the fields' own names.

use std::{slice, sync::LazyLock};

use bytes::Bytes;
use prost::Message;
use prost_reflect::{
    DescriptorPool, DeserializeOptions, DynamicMessage, Kind, MessageDescriptor, SerializeOptions,
};
use serde_json::{Deserializer, Serializer, Value, json};
use tonic::{Code, Status};

use crate::{Method, error};

/// The most objects and list items of a body. Each takes far more memory than bytes.
const MAX_ITEMS: usize = 65_536;

static MESSAGES: LazyLock<DescriptorPool> = LazyLock::new(|| {
    let descriptors = include_bytes!(concat!(env!("OUT_DIR"), "/etcd.bin"));
    DescriptorPool::decode(&descriptors[..]).expect("the build has checked them")
});

fn descriptor(name: &str) -> MessageDescriptor {
    MESSAGES.get_message_by_name(&format!("etcd.{name}")).expect("etcd.proto has each message")
}

/// The requests in a body, encoded. There is at least one: an empty body stands for `{}`.
pub fn requests(method: Method, body: &[u8]) -> Result<Vec<Bytes>, Status> {
    if body.iter().filter(|byte| matches!(byte, b'{' | b',')).count() > MAX_ITEMS {
        return Err(error::too_large());
    }
    let body = raft_kv_text::to_utf8(body).map_err(error::malformed)?;
    let kind = descriptor(method.row().messages[0]);
    for request in Deserializer::from_str(&body).into_iter::<Value>().map_while(Result::ok) {
        check_names(&kind, &request)?;
    }
    let (mut reader, mut requests) = (Deserializer::from_str(&body), Vec::new());
    let options = DeserializeOptions::new().deny_unknown_fields(false);
    while reader.end().is_err() {
        let request = DynamicMessage::deserialize_with_options(kind.clone(), &mut reader, &options);
        requests.push(request.map_err(error::malformed)?.encode_to_vec().into());
    }
    if requests.is_empty() {
        requests.push(Bytes::new());
    }
    Ok(requests)
}

/// Refuses an unknown name for an enum's value. The decoder skips those along with unknown fields.
fn check_names(message: &MessageDescriptor, request: &Value) -> Result<(), Status> {
    for (name, value) in request.as_object().into_iter().flatten() {
        let field =
            message.get_field_by_name(name).or_else(|| message.get_field_by_json_name(name));
        let Some(kind) = field.map(|field| field.kind()) else { continue };
        for item in value.as_array().map_or(slice::from_ref(value), Vec::as_slice) {
            match (&kind, item) {
                (Kind::Message(inner), _) => check_names(inner, item)?,
                (Kind::Enum(known), Value::String(text))
                    if known.get_value_by_name(text).is_none() =>
                {
                    let names = Vec::from_iter(known.values().map(|one| one.name().to_owned()));
                    return Err(error::malformed(format!(
                        "{name} has to be one of {}",
                        names.join(", ")
                    )));
                }
                _ => {}
            }
        }
    }
    Ok(())
}

/// An encoded response as JSON. That of a stream is one line, with the response under `result`.
pub fn response(method: Method, encoded: Bytes) -> Bytes {
    let (before, after) = if method.is_stream() { (r#"{"result":"#, "}\n") } else { ("", "") };
    let mut text = Vec::from(before);
    write(response_kind(method), encoded, &mut text).expect("the front has encoded it");
    text.extend_from_slice(after.as_bytes());
    text.into()
}

pub(crate) fn response_kind(method: Method) -> MessageDescriptor {
    descriptor(method.row().messages[1])
}

/// Appends an encoded message as JSON.
pub(crate) fn write(
    kind: MessageDescriptor,
    encoded: Bytes,
    text: &mut Vec<u8>,
) -> Result<(), Status> {
    let message = DynamicMessage::decode(kind, encoded).map_err(|_| error::foreign_reply())?;
    let (mut writer, options) =
        (Serializer::new(text), SerializeOptions::new().use_proto_field_name(true));
    message.serialize_with_options(&mut writer, &options).expect("a vector takes all bytes");
    Ok(())
}

/// The HTTP status and the body of a call that has failed.
pub fn error(status: &Status) -> (u16, String) {
    let (code, message) = (status.code() as i32, status.message());
    let body = json!({ "error": message, "code": code, "message": message });
    (http_status(status.code()), body.to_string())
}

/// The last line of a stream that has failed.
pub fn stream_error(status: &Status) -> Bytes {
    let (code, http) = (status.code() as i32, http_status(status.code()));
    let error = json!({ "grpc_code": code, "http_code": http, "message": status.message() });
    format!("{}\n", json!({ "error": error })).into()
}

fn http_status(code: Code) -> u16 {
    match code {
        Code::InvalidArgument | Code::OutOfRange => 400,
        Code::Unauthenticated => 401,
        Code::PermissionDenied => 403,
        Code::NotFound => 404,
        Code::FailedPrecondition => 412,
        Code::ResourceExhausted => 429,
        Code::Unimplemented => 501,
        Code::Unavailable => 503,
        Code::DeadlineExceeded => 504,
        _ => 500,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::method::METHODS;

    #[test]
    fn every_method_has_its_row_and_its_messages() {
        for row in &METHODS {
            assert_eq!(row.method.row().grpc, row.grpc);
            assert_eq!(requests(row.method, b" \r\n").unwrap(), [Bytes::new()]);
            assert_eq!(requests(row.method, br#"{"new": 1} {}"#).unwrap().len(), 2);
            assert!(response(row.method, Bytes::new()).starts_with(b"{"));
        }
    }

    #[test]
    fn a_malformed_body_is_refused_with_its_place() {
        for body in [r#"{"key": "not base64!"}"#, r#"{"limit": "x"}"#, "{", "{}x", "[]"] {
            let refusal = requests(Method::Range, body.as_bytes()).unwrap_err();
            assert_eq!(refusal.code(), Code::InvalidArgument, "{body}");
            assert!(refusal.message().contains("line 1"), "{refusal}");
        }
    }
}
