//! Derives a view's JSON, OpenAPI schema and protobuf message from its one list of fields.

use std::collections::{BTreeMap, HashMap};

use raft_kv_topology::{KeyspaceId, meta::MetaState};

/// Defines views. `pub struct View as Message` also implements `From<View> for v1::Message`, field by
/// field of the same name, so a field that only one side has does not compile.
///
/// A field in `not_in_message { }` is left out of the message. A second type after `as` is the
/// client's, in `raft_kv_proto::cluster_views!`.
macro_rules! views {
    ($(
        $(#[$($attribute:tt)*])*
        pub struct $view:ident as $message:ident {$(
            $(#[$($field_attribute:tt)*])*
            pub $field:ident: $type:ty $(as $in_client:ty)?,
            $(not_in_message { $($extra:tt)* })?
        )*}
    )*) => {$(
        $(#[$($attribute)*])*
        #[derive(serde::Serialize, utoipa::ToSchema)]
        pub struct $view {$(
            $(#[$($field_attribute)*])*
            pub $field: $type,
            $($($extra)*)?
        )*}

        const _: () = {
            use raft_kv_proto::v1::$message as Message;
            use $crate::view::IntoField as Field;

            assert!(Message::FIELDS == [$(stringify!($field)),*].len(), "the view lacks a field");

            impl From<$view> for Message {
                fn from(view: $view) -> Self {
                    raft_kv_proto::message!(Message { $($field: Field::into_field(view.$field),)* })
                }
            }

            impl<T: From<Message>> Field<T> for $view {
                fn into_field(self) -> T {
                    Message::from(self).into()
                }
            }
        };
    )*};
}

pub(super) use views;

/// A keyspace's name; `#` and its id if this node's copy of meta does not have it.
pub(super) fn keyspace_name(copy: &MetaState, id: KeyspaceId) -> String {
    copy.keyspace(id).map_or_else(|| format!("#{}", id.0), |entry| entry.name)
}

/// As [`keyspace_name`], but empty for `default`.
pub(super) fn name_unless_default(copy: &MetaState, id: KeyspaceId) -> String {
    if id == KeyspaceId::DEFAULT { String::new() } else { keyspace_name(copy, id) }
}

/// Converts a view's field into a message's.
pub(super) trait IntoField<T> {
    fn into_field(self) -> T;
}

macro_rules! plain_fields {
    ($($type:ty),*) => {$(
        impl<T: From<Self>> IntoField<T> for $type {
            fn into_field(self) -> T {
                self.into()
            }
        }
    )*};
}

plain_fields!(bool, u32, u64, i64, String, &'static str);

/// A field that is not `optional` is empty or 0 for none.
impl<T: Default> IntoField<T> for Option<T> {
    fn into_field(self) -> T {
        self.unwrap_or_default()
    }
}

impl<T> IntoField<Option<T>> for Option<T> {
    fn into_field(self) -> Self {
        self
    }
}

impl<T, V: IntoField<T>> IntoField<Vec<T>> for Vec<V> {
    fn into_field(self) -> Vec<T> {
        self.into_iter().map(V::into_field).collect()
    }
}

impl<T> IntoField<HashMap<String, T>> for BTreeMap<String, T> {
    fn into_field(self) -> HashMap<String, T> {
        self.into_iter().collect()
    }
}
