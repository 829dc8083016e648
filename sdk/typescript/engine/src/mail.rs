//! The functions for messages: `Mail` in `../src/messages/natives.ts`. Only a plugin that uses them makes them.

use raft_kv_sdk::http::{Request, Response};
use raft_kv_sdk::mail::{Destination, Outcome};
use raft_kv_sdk::object::__private::{self as sdk, CX};
use raft_kv_sdk::{Failure, codes};
use rquickjs::{Ctx, FromJs, Function, IntoJs, Object, Result, TypedArray, Value, convert::List};

pub type Pair = List<(String, String)>;
pub type NotSent = Option<List<(u32, String)>>;

/// A string as UTF-8, or a `Uint8Array`.
pub struct Data(pub Vec<u8>);

impl<'js> FromJs<'js> for Data {
    fn from_js(ctx: &Ctx<'js>, value: Value<'js>) -> Result<Self> {
        if value.is_string() {
            return Ok(Data(String::from_js(ctx, value)?.into()));
        }
        let array = TypedArray::<u8>::from_js(ctx, value)?;
        // SAFETY: no JavaScript runs while the bytes are borrowed.
        Ok(Data(unsafe { array.as_bytes() }.unwrap_or_default().to_vec()))
    }
}

impl<'js> IntoJs<'js> for Data {
    fn into_js(self, ctx: &Ctx<'js>) -> Result<Value<'js>> {
        TypedArray::<u8>::new_copy(ctx.clone(), self.0)?.into_js(ctx)
    }
}

struct Options {
    reply: Option<Vec<u8>>,
    time_ms: Option<u64>,
}

impl<'js> FromJs<'js> for Options {
    fn from_js(ctx: &Ctx<'js>, value: Value<'js>) -> Result<Self> {
        let options = Object::from_js(ctx, value)?;
        Ok(Options {
            reply: options.get::<_, Option<String>>("reply")?.map(Vec::from),
            time_ms: options.get::<_, Option<f64>>("timeMs")?.map(|time_ms| time_ms as u64),
        })
    }
}

pub fn not_sent(failure: Failure) -> List<(u32, String)> {
    List((failure.code, failure.message))
}

fn post(keyspace: Option<String>, key: Data, payload: Data, options: Options) -> NotSent {
    let sent = sdk::post(sdk::Post {
        to: keyspace.as_deref().map_or(Destination::Own, Destination::Keyspace),
        key: &key.0,
        payload: &payload.0,
        reply: options.reply.as_deref(),
        time_ms: options.time_ms,
    });
    sent.err().map(not_sent)
}

pub fn http_request(List((method, path)): Pair, headers: Vec<Pair>, body: Data) -> Request {
    let mut request = Request::new(method, path).with_body(body.0);
    request.headers.extend(headers.into_iter().map(|List(header)| header));
    request
}

fn request(
    endpoint: String,
    line: Pair,
    headers: Vec<Pair>,
    body: Data,
    Options { reply, time_ms }: Options,
) -> NotSent {
    let request = http_request(line, headers, body);
    sdk::post_http(&endpoint, &request, reply.as_deref(), time_ms).err().map(not_sent)
}

fn sender() -> Option<List<(Option<String>, String)>> {
    CX.sender().map(|sender| List((sender.keyspace, text(Data(sender.key)))))
}

pub fn text(bytes: Data) -> String {
    String::from_utf8(bytes.0)
        .unwrap_or_else(|invalid| String::from_utf8_lossy(invalid.as_bytes()).into_owned())
}

fn response(response: Response) -> List<(u16, Vec<Pair>, Data)> {
    List((response.status, response.headers.into_iter().map(List).collect(), Data(response.body)))
}

fn outcome(ctx: Ctx<'_>) -> Result<Object<'_>> {
    raw_outcome(ctx, sdk::outcome(), sdk::is_from_endpoint(), || CX.last_response())
}

pub fn raw_outcome(
    ctx: Ctx<'_>,
    outcome: Outcome,
    is_http: bool,
    last_response: impl FnOnce() -> Option<Response>,
) -> Result<Object<'_>> {
    let raw = Object::new(ctx)?;
    match outcome {
        Outcome::Done(data) => {
            raw.set("kind", "done")?;
            if let Some(data) = data.as_ref().filter(|_| is_http) {
                raw.set("response", Response::decode(data).ok().map(response))?;
            }
            raw.set("data", data.map(Data))?;
        }
        Outcome::Refused(refused) => {
            let error = refused.error();
            let answer = refused.response().filter(|_| is_http);
            raw.set("kind", "refused")?;
            match refused.code {
                _ if answer.is_some() => raw.set("code", "http_error")?,
                code @ ..codes::OBJECT => raw.set("code", format!("code_{code}"))?,
                _ => raw.set("code", error.name())?,
            }
            raw.set("status", answer.as_ref().map_or(error.kind() as u16, |answer| answer.status))?;
            raw.set("message", error.message())?;
            raw.set("response", answer.map(response))?;
        }
        other => {
            raw.set("kind", "unknown")?;
            raw.set("message", if let Outcome::Unknown(why) = &other { why.as_str() } else { "" })?;
            raw.set("response", last_response().map(response))?;
        }
    }
    Ok(raw)
}

pub fn functions(ctx: Ctx<'_>) -> Result<Object<'_>> {
    let mail = Object::new(ctx.clone())?;
    mail.set("post", Function::new(ctx.clone(), post)?)?;
    mail.set("request", Function::new(ctx.clone(), request)?)?;
    mail.set("sender", Function::new(ctx.clone(), sender)?)?;
    mail.set("outcome", Function::new(ctx.clone(), outcome)?)?;
    mail.set("text", Function::new(ctx, text)?)?;
    Ok(mail)
}
