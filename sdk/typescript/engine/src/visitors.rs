//! The functions for end users and webhooks: `Natives` in `../src/visitors.ts`.

use raft_kv_sdk::object::__private::web;
use rquickjs::{Ctx, Function, Object, Result, convert::List};

use crate::mail::{Data, Pair, text};

fn user() -> Option<String> {
    Some(serde_json::to_string(&web::user().ok()?).expect("a user is JSON"))
}

fn request() -> List<(String, Vec<Pair>, Data)> {
    let request = web::request();
    List((request.name, request.headers.into_iter().map(List).collect(), Data(request.body)))
}

pub fn functions(ctx: Ctx<'_>) -> Result<Object<'_>> {
    let visitors = Object::new(ctx.clone())?;
    visitors.set("user", Function::new(ctx.clone(), user)?)?;
    visitors.set("request", Function::new(ctx.clone(), request)?)?;
    visitors.set("text", Function::new(ctx, text)?)?;
    Ok(visitors)
}
