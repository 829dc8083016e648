//! The subcommands of `operation begin`, which follow from `admin.proto`: one for each call that
//! begins an operation, with an option for each field, and the comments as help.

use clap::{Arg, ArgAction, Subcommand};
use raft_kv_client::Change;
use raft_kv_proto::operation_calls;

/// Defines `Begin` from the table of operations.
macro_rules! subcommands {
    ($(
        #[$doc:meta]
        $name:ident = $method:ident($request:ident) -> $response:ident {
            $(#[$field_doc:meta] $field:ident = $in_message:ident: $type:ty,)*
        }
    )*) => {
        #[derive(Debug, Subcommand)]
        pub enum Begin {$(
            #[$doc]
            #[command(mut_args = |option| with_commas(named_by_id(option)))]
            $name { $(#[$field_doc] #[arg(long, id = id_of(stringify!($field)))] $field: $type,)* },
        )*}

        impl From<Begin> for Change {
            fn from(command: Begin) -> Self {
                match command {
                    $(Begin::$name { $($field),* } => Change::$name { $($field),* },)*
                }
            }
        }
    };
}

operation_calls!(subcommands);

/// A field `keyspace` becomes `--name`: the global `--keyspace` and its variable must not fill it.
fn id_of(field: &'static str) -> &'static str {
    if field == "keyspace" { "name" } else { field }
}

fn named_by_id(option: Arg) -> Arg {
    let id = option.get_id().to_string();
    // clap takes static names; these few are needed until the program ends.
    let (long, value): (&str, &str) = (id.replace('_', "-").leak(), id.to_uppercase().leak());
    option.long(long).value_name(value)
}

/// Lets commas separate the items of a list.
fn with_commas(option: Arg) -> Arg {
    match option.get_action() {
        ArgAction::Append => option.value_delimiter(',').value_name("NAME,NAME"),
        _ => option,
    }
}
