//! Builds messages, which are `non_exhaustive`.

/// Builds a message from a struct literal. The fields that it leaves out have their defaults, or come from
/// `..base`, which is evaluated first.
///
/// ```
/// use raft_kv_proto::{message, v1::PutRequest};
///
/// let put = message!(PutRequest { key: "greeting".into(), value: "hello".into() });
/// let brief = message!(PutRequest { ttl_ms: Some(1000), ..put });
/// assert_eq!(brief.key, "greeting");
/// ```
#[macro_export]
macro_rules! message {
    ($type:path { $($field:ident $(: $value:expr)?),+ $(,)? }) => {
        $crate::message!($type { $($field $(: $value)?,)+ ..<$type>::default() })
    };
    ($type:path { $($field:ident $(: $value:expr)?,)+ ..$base:expr }) => {{
        let mut message: $type = $base;
        $(message.$field = $crate::message!(@value $field $($value)?);)+
        message
    }};
    (@value $field:ident) => { $field };
    (@value $field:ident $value:expr) => { $value };
}
