//! `backup list`, and the choice of `restore --before`.

use std::{
    path::Path,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use raft_kv_backup::{self as backup, Listed, Options, State};
use raft_kv_client::{Before, duration};
use serde_json::{Value, json};

use super::{listed, utc};
use crate::{Failure, Printer, Result, text};

/// A backup from further in the future had a wrong clock, and must not silence the alarm.
const CLOCK_SKEW_MS: u64 = 5 * 60_000;
/// `--before` goes back at most this far for a backup of one moment.
const PASSED_OVER_MS: u64 = 24 * 3_600_000;

pub async fn list_backups(
    printer: &mut Printer,
    dir: &Path,
    (max_age, any_moment): (Option<Duration>, bool),
    options: &Options,
) -> Result {
    let all = backup::list(dir, options).await?;
    warn_of_unusable(printer, &all);
    let header = ["BACKUP", "TAKEN", "STATE", "SIZE", "ENCRYPTED", "ONE MOMENT", "KEYSPACES"];
    let mut rows = vec![header.map(str::to_owned)];
    rows.extend(all.iter().map(row));
    let mut table = text::table(&rows);
    table.extend(all.iter().filter_map(coverage));
    let printed = printer.print(&table, all.iter().map(object));
    max_age.map_or(Ok(()), |limit| check_age(&all, dir, limit, any_moment)).and(printed)
}

pub async fn newest_before(
    printer: &Printer,
    (before, any_moment): (Before, bool),
    dir: &Path,
    options: &Options,
) -> Result<Listed> {
    // Backups have the times of their clients' clocks.
    let time = match before {
        Before::Now => unix_ms(SystemTime::now()),
        Before::Age(age) => SystemTime::now().checked_sub(age).map_or(0, unix_ms),
        Before::UnixMs(time) => time,
    };
    let mut all = backup::list(dir, options).await?;
    warn_of_unusable(printer, &all);
    all.retain(|one| one.state == State::Complete && one.until_unix_ms <= time);
    let latest_ms = all.last().map_or(0, |one| one.created_unix_ms);
    while let Some(torn) = all.pop_if(|one| !one.is_one_moment && !any_moment) {
        let path = torn.path.display();
        printer.progress.warn(&format!(
            "{path} is passed over, because it is not one moment: to restore it, add --any-moment"
        ));
    }
    let Some(newest) = all.pop() else {
        return Err(Failure::NoSuchBackup(format!(
            "{} has no complete backup of one moment from before {}: see `raft-kv-client backup list`",
            dir.display(),
            utc(time)
        )));
    };
    if latest_ms.saturating_sub(newest.created_unix_ms) > PASSED_OVER_MS {
        return Err(Failure::BadUsage(format!(
            "{} is the newest backup of one moment, and more than a day older than the newest \
             backup: name it, or add --any-moment",
            newest.path.display()
        )));
    }
    if let Some(other) = all.iter().rfind(|other| !other.has_source_of(&newest)) {
        return Err(Failure::BadUsage(format!(
            "{} and the older {} are of different clusters or keyspaces: name one, without --before",
            newest.path.display(),
            other.path.display()
        )));
    }
    Ok(newest)
}

fn warn_of_unusable(printer: &Printer, all: &[Listed]) {
    for one in all {
        if let State::Unusable(problem) = &one.state {
            printer.progress.warn(problem);
        }
    }
}

fn check_age(all: &[Listed], dir: &Path, limit: Duration, any_moment: bool) -> Result {
    let now = unix_ms(SystemTime::now());
    let counts = |one: &&Listed| one.state == State::Complete && (one.is_one_moment || any_moment);
    let times =
        all.iter().filter(counts).map(|one| one.followed_unix_ms.unwrap_or(one.created_unix_ms));
    let kind = if any_moment { "" } else { " of one moment" };
    let newest = match times.filter(|time| *time <= now + CLOCK_SKEW_MS).max() {
        Some(time) if Duration::from_millis(now.saturating_sub(time)) <= limit => return Ok(()),
        Some(time) => format!(" (the newest is from {})", utc(time)),
        None => String::new(),
    };
    Err(Failure::BackupTooOld(format!(
        "{} has no complete backup{kind} from the last {}{newest}: check the job that takes them",
        dir.display(),
        duration::format(limit)
    )))
}

fn unix_ms(time: SystemTime) -> u64 {
    time.duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as u64
}

fn state(one: &Listed) -> &'static str {
    match one.state {
        State::Complete => "complete",
        State::Unfinished => "unfinished",
        _ => "unusable",
    }
}

/// The line about a backup that a follower has added changes to.
fn coverage(one: &Listed) -> Option<String> {
    let until_ms = one.followed_unix_ms?;
    let age = unix_ms(SystemTime::now()).saturating_sub(until_ms) / 1000;
    let (name, until) = (one.path.file_name()?.display(), raft_kv_text::rfc3339_millis(until_ms));
    Some(format!("{name} has the changes up to {until}, {age} s ago\n"))
}

fn row(one: &Listed) -> [String; 7] {
    let known = |text: String| if one.state == State::Complete { text } else { "-".to_owned() };
    [
        one.path.display().to_string(),
        if one.created_unix_ms == 0 { "-".to_owned() } else { utc(one.created_unix_ms) },
        state(one).to_owned(),
        known(text::size(one.bytes)),
        known(if one.is_encrypted { "yes" } else { "no" }.to_owned()),
        known(if one.is_one_moment { "yes" } else { "no" }.to_owned()),
        known(listed(&one.keyspaces)),
    ]
}

pub fn object(one: &Listed) -> Value {
    let mut object = json!({
        "path": one.path.display().to_string(),
        "state": state(one),
        "created_unix_ms": one.created_unix_ms,
        "cluster_id": one.cluster_id,
        "all_keyspaces": one.is_set,
        "keyspaces": one.keyspaces,
        "encrypted": one.is_encrypted,
        "one_moment": one.is_one_moment,
        "bytes": one.bytes.to_string(),
    });
    if let Some(until_ms) = one.followed_unix_ms {
        object["followed_unix_ms"] = until_ms.into();
    }
    if one.users > 0 {
        object["users"] = one.users.into();
    }
    if let State::Unusable(problem) = &one.state {
        object["problem"] = problem.as_str().into();
    }
    object
}
