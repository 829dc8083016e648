//! The native parts of the standard globals: `Natives` in `../src/globals/natives.ts`.
//!
//! Every call of every plugin restores the module's static data, so nothing here has a large table.

mod collation;
mod encoding;
mod hashes;
mod url;
pub mod zones;

use rquickjs::{CString, Ctx, Function, Object, Result};

pub fn natives<'js>(ctx: &Ctx<'js>) -> Result<Object<'js>> {
    let natives = Object::new(ctx.clone())?;
    macro_rules! add {
        ($($name:literal => $function:expr,)*) => {
            $(natives.set($name, Function::new(ctx.clone(), $function)?)?;)*
        };
    }
    add! {
        "collate" => |one: String, other: String| collation::compare(&one, &other),
        "collatePlain" => |one: CString<'js>, other: CString<'js>| {
            collation::compare_plain(&one.validate().ok()?, &other.validate().ok()?)
        },
        "encode" => encoding::encode,
        "decode" => encoding::decode,
        "hash" => hashes::hash,
        "parseUrl" => url::parse,
        "changeUrl" => url::change,
        "punycode" => |label: String| idna::punycode::encode_str(&label),
        "parseForm" => url::parse_form,
        "writeForm" => url::write_form,
        "zoneId" => zones::id,
        "localTime" => zones::local_time,
        "randomBytes" => |ctx: Ctx<'js>, count: usize| {
            let bytes = Vec::from_iter((0..count).map(|_| (crate::host::random() * 256.0) as u8));
            raft_kv_sdk::object::__private::note_drawn(&bytes);
            rquickjs::TypedArray::new_copy(ctx, bytes)
        },
    }
    Ok(natives)
}
