//! Turns a project's `web.toml` into the web file of `dev`'s node, which checks the rest of it.

use std::{
    collections::BTreeMap,
    path::{self, Path},
};

use serde::{Deserialize, Serialize};
use toml::{Table, Value};

use super::server::{ISSUER, Server, is_local};

#[derive(Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
struct File {
    #[serde(default)]
    keyspaces: BTreeMap<String, Keyspace>,
}

#[derive(Deserialize, Serialize)]
struct Keyspace {
    origins: Option<Value>,
    #[serde(default)]
    issuers: Vec<Table>,
    #[serde(default)]
    webhooks: BTreeMap<String, Table>,
    #[serde(flatten)]
    others: Table,
}

/// The keyspace's name, which `named` replaces, and the file's text.
pub(super) fn for_dev(
    source: &Path,
    named: Option<&str>,
    server: &Server,
) -> Result<(String, String), String> {
    let source = path::absolute(source).map_err(|error| error.to_string())?;
    let text = raft_kv_text::read(&source).map_err(|error| error.to_string())?;
    let mut file: File = toml::from_str(&text).map_err(|error| {
        raft_kv_text::fault_at(&text, error.span().map_or(0, |span| span.start), error.message())
    })?;
    let chosen = match file.keyspaces.len() {
        1 => file.keyspaces.pop_first(),
        _ => named.and_then(|name| file.keyspaces.remove_entry(name)),
    };
    let (name, mut keyspace) = chosen
        .ok_or("it needs one table [keyspaces.NAME]; of several, choose one with --keyspace")?;
    keyspace.adapt(&source, server);
    let name = named.map_or(name, str::to_owned);
    let file = File { keyspaces: [(name.clone(), keyspace)].into() };
    Ok((name, toml::to_string(&file).map_err(|error| error.to_string())?))
}

/// A node takes one value in place of a list.
fn list(value: Option<&Value>) -> &[Value] {
    match value {
        Some(Value::Array(all)) => all,
        Some(one) => std::slice::from_ref(one),
        None => &[],
    }
}

impl Keyspace {
    fn adapt(&mut self, source: &Path, server: &Server) {
        // A node without users takes no others.
        let mut origins = list(self.origins.as_ref()).to_vec();
        origins.retain(|origin| origin.as_str().is_none_or(is_local));
        origins.extend(server.hosts().map(|host| Value::from(format!("http://{host}"))));
        self.origins = Some(origins.into());
        let mut claims = vec![Value::from("name")];
        for issuer in &mut self.issuers {
            for key in ["keys", "ca"] {
                if let Some(Value::String(file)) = issuer.get_mut(key) {
                    *file = source.with_file_name(&*file).display().to_string();
                }
            }
            for claim in list(issuer.get("claims")) {
                if !claims.contains(claim) {
                    claims.push(claim.clone());
                }
            }
        }
        // A sole issuer keeps the ids that it has in production, although another is added here.
        if let [only] = &mut self.issuers[..] {
            only.entry("id-prefix").or_insert_with(|| "".into());
        }
        let own: [(&str, Value); 5] = [
            ("issuer", ISSUER.into()),
            ("id-prefix", "".into()),
            ("audience", ISSUER.into()),
            ("secret", server.secret.as_str().into()),
            ("claims", claims.into()),
        ];
        self.issuers.push(Table::from_iter(own.map(|(key, value)| (key.to_owned(), value))));
        for webhook in self.webhooks.values_mut().filter(|one| !one.contains_key("secret")) {
            webhook.insert("signature".to_owned(), "none".into());
            for key in ["signature-header", "signed", "time-header"] {
                webhook.remove(key);
            }
        }
    }
}
