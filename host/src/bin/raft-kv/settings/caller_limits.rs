//! The limits per caller: `[caller-limits]` for all, and `[user-limits.NAME]` for single users.

use std::collections::BTreeMap;

use raft_kv::node::{CallerLimits, Quota};

use super::{
    sources::{Sources, USER_LIMITS},
    value::parse_for,
};

pub(super) fn read(sources: &mut Sources) -> Result<CallerLimits, String> {
    let mut default = Quota::default();
    for (key, limit) in by_key(&mut default) {
        *limit = sources.get(&format!("caller-limits.{key}"), *limit)?;
    }
    let mut users = BTreeMap::new();
    for (name, list) in sources.table(USER_LIMITS, parse_users)? {
        let quota = overridden(default, &list);
        let quota = quota.map_err(|error| format!("{USER_LIMITS}.{name}: {error}"))?;
        users.insert(name, quota);
    }
    Ok(CallerLimits { default, users })
}

fn by_key(quota: &mut Quota) -> [(&'static str, &mut u64); 4] {
    [
        ("requests-per-second", &mut quota.requests_per_second),
        ("bytes-per-second", &mut quota.bytes_per_second),
        ("connections", &mut quota.connections),
        ("streams", &mut quota.streams),
    ]
}

/// Replaces the limits that a list such as `streams=4,connections=2` names.
fn overridden(mut quota: Quota, list: &str) -> Result<Quota, String> {
    for pair in list.split(',').map(str::trim).filter(|pair| !pair.is_empty()) {
        let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
        let Some((_, limit)) = by_key(&mut quota).into_iter().find(|(known, _)| *known == key)
        else {
            let known = by_key(&mut Quota::default()).map(|(key, _)| key).join(", ");
            return Err(format!("{key} is not a limit: the limits are {known}"));
        };
        *limit = parse_for(key, value).map_err(|error| format!("{key}: {error}"))?;
    }
    Ok(quota)
}

/// Reads the variable, `alice:streams=4,connections=2;bob:streams=0`.
fn parse_users(text: &str) -> Result<BTreeMap<String, String>, String> {
    let user = |entry: &str| match entry.rsplit_once(':') {
        Some((name, list)) => Ok((name.to_owned(), list.to_owned())),
        None => Err(format!("{entry:?}: write alice:streams=4,connections=2;bob:streams=0")),
    };
    text.split(';').map(str::trim).filter(|entry| !entry.is_empty()).map(user).collect()
}
