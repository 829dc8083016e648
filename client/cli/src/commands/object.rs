//! Commands on objects. Their JSON is the plugin's text, so that no number is rounded.

mod restore;

use std::io;

use futures::TryStreamExt;
use raft_kv_client::{Error, Objects, RaftKVClient, ShowObjectRequest};
use raft_kv_interface::{Interface, Kind};
use raft_kv_proto::message;
use raft_kv_text::escape;
use serde_json::{Value, json};

use super::watch::stdout_closed;
use crate::{
    Failure, Printer, Remote, Result, Retry,
    args::{Method, ObjectCommand, Output},
    retry::Effect,
};

pub async fn object(
    remote: &Remote,
    printer: &mut Printer,
    retry: &Retry,
    command: ObjectCommand,
) -> Result {
    let client = remote.connect().await?;
    on_objects(remote, printer, retry, &client, command).await.map_err(suggest_keyspace)
}

async fn on_objects(
    remote: &Remote,
    printer: &mut Printer,
    retry: &Retry,
    client: &RaftKVClient,
    command: ObjectCommand,
) -> Result {
    let objects = &client.objects();
    let of_type =
        |name: Option<String>| name.map_or_else(|| objects.clone(), |name| objects.of_type(name));
    match command {
        ObjectCommand::Call(call) => {
            retry.effect.set(Effect::Reads);
            let (method, kind, arguments) = resolve(objects, &call).await?;
            let result = match kind {
                Some(Kind::Command) => {
                    retry.effect.set(Effect::Writes);
                    objects.call(&call.key, &method, &arguments).await?
                }
                _ => objects.query(&call.key, &method, &arguments).await?,
            };
            print_json(printer, &String::from_utf8_lossy(&result))
        }
        ObjectCommand::Subscribe { query, count } => tokio::select! {
            result = subscribe(printer, retry, objects, &query, count.unwrap_or(u64::MAX)) => result,
            () = stdout_closed() => Ok(()),
        },
        ObjectCommand::List { prefix, object_type, limit, after } => {
            let objects = of_type(object_type);
            let mut keys = objects.list(&prefix, &after, limit.unwrap_or(u64::MAX));
            while let Some(key) = keys.try_next().await? {
                match printer.output {
                    Output::Text => writeln!(printer.out, "{}", escape(&key))?,
                    Output::Json => printer.json(&json!({ "key": key }))?,
                }
            }
            Ok(())
        }
        ObjectCommand::Show { key, object_type, table, cursor, limit } => {
            let (table, cursor) = (table.unwrap_or_default(), cursor.unwrap_or_default());
            let request = message!(ShowObjectRequest {
                key: key.clone(),
                table,
                cursor,
                limit,
                consistency: 0
            });
            match of_type(object_type.clone()).show_with(request).await {
                Err(error) if error.object_error().is_some_and(|error| error.status == 404) => {
                    if printer.output == Output::Text
                        && let Ok((interface, _)) = interface_of(objects).await
                        && !interface.added_types().is_empty()
                    {
                        let name = object_type.unwrap_or(interface.name);
                        printer.warn(&format!("only the type {name} was searched: see --type"));
                    }
                    Err(super::no_such(key.as_bytes()))
                }
                state => print_json(printer, &state?),
            }
        }
        ObjectCommand::Delete { key, object_type } => {
            if !of_type(object_type).delete(&key).await? {
                return Err(super::no_such(key.as_bytes()));
            }
            match printer.output {
                Output::Text => Ok(writeln!(printer.out, "deleted {}", escape(&key))?),
                Output::Json => print_json(printer, r#"{"deleted":true}"#),
            }
        }
        ObjectCommand::Restore(asked) => {
            Box::pin(restore::restore(remote, printer, client, &asked)).await
        }
        ObjectCommand::Methods => {
            let (interface, json) = interface_of(objects).await?;
            match printer.output {
                Output::Text => Ok(printer.out.write_all(interface.summary().as_bytes())?),
                Output::Json => print_json(printer, &json),
            }
        }
    }
}

async fn subscribe(
    printer: &mut Printer,
    retry: &Retry,
    objects: &Objects,
    query: &Method,
    mut left: u64,
) -> Result {
    let (method, _, arguments) = resolve(objects, query).await?;
    let mut results = objects.subscribe(&query.key, &method, &arguments).await?;
    printer.progress.clear();
    while left > 0 {
        match results.next().await {
            Ok(result) => {
                let result = String::from_utf8_lossy(&result);
                writeln!(printer.out, "{}", raft_kv_text::escape_json(&result))?;
                printer.out.flush()?;
                left -= 1;
            }
            Err(error) if results.is_ended() || is_misuse(&error) => return Err(error.into()),
            Err(error) if printer.output == Output::Json => {
                raft_kv_text::to_stderr(&raft_kv_text::escape_json(
                    &retry.json(&error.into()).to_string(),
                ));
            }
            Err(error) => printer.warn(&Failure::from(error).message()),
        }
    }
    Ok(())
}

/// Indents JSON for people, unless that would round a number.
pub fn print_json(printer: &mut Printer, text: &str) -> Result {
    let is_exact = !text.split(|letter: char| !letter.is_ascii_digit()).any(|run| run.len() > 15);
    let parsed = serde_json::from_str::<Value>(text).ok();
    let text =
        match parsed.filter(|_| printer.output == Output::Text && is_exact && text.len() > 80) {
            Some(value) => format!("{value:#}"),
            None => text.to_owned(),
        };
    text.lines()
        .try_for_each(|line| writeln!(printer.out, "{}", raft_kv_text::escape_json(line)))?;
    Ok(())
}

pub fn suggest_keyspace(failure: Failure) -> Failure {
    let Failure::Client(error @ Error::OtherPlugin { .. }) = failure else { return failure };
    Failure::OtherPlugin(format!("{error} (add --keyspace NAME; `keyspace list` shows them)"))
}

/// Whether the query itself is wrong, whatever the object's state.
fn is_misuse(error: &Error) -> bool {
    let name = error.object_error().map(|refusal| refusal.name);
    matches!(name, Some("unknown_method" | "not_a_query" | "invalid_argument"))
        || matches!(error, Error::InvalidArgument { .. })
}

/// A method's name as the plugin takes it, its kind, and its arguments as JSON.
async fn resolve(objects: &Objects, call: &Method) -> Result<(String, Option<Kind>, String)> {
    let owner = call.object_type.as_ref().map(|name| format!("{name}."));
    let method = owner.unwrap_or_default() + call.method.as_str();
    let (interface, _) = interface_of(objects).await?;
    let method = interface.sent_name(&method);
    let arguments = arguments_of(&interface, method, &call.arguments)?;
    Ok((method.to_owned(), interface.method(method).map(|known| known.kind), arguments))
}

pub async fn interface_of(objects: &Objects) -> Result<(Interface, String), Error> {
    let json = objects.describe().await?.interface;
    let interface = Interface::parse(json.as_bytes());
    Ok((interface.map_err(|message| Error::BadResponse { message })?, json))
}

fn arguments_of(interface: &Interface, method: &str, words: &[String]) -> Result<String> {
    match words {
        [only] if only == "-" => raft_kv_text::read_from(io::stdin())
            .map_err(|error| Failure::BadUsage(format!("cannot read the arguments: {error}"))),
        [only] if only.trim_start().starts_with('{') => Ok(only.clone()),
        _ => {
            let pairs = words.iter().map(|word| {
                let advice = || format!("write the argument {word:?} as NAME=VALUE");
                word.split_once('=').ok_or_else(|| Failure::BadUsage(advice()))
            });
            Ok(interface.arguments(method, pairs.collect::<Result<Vec<_>, _>>()?))
        }
    }
}
