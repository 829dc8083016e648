//! Reads the keys and objects of a moment, and `export --before`.
//!
//! A moment gives its rows slot by slot, so they pass through a [`Sorter`]. A command closes its moments before it
//! prints: a slow reader then holds nothing on the nodes, and the next command of a pipe can open its own.

use raft_kv_backup::{Error as BackupError, ExportLines, Moment, Options, Row, stored::live_value};
use raft_kv_client::{Before, RaftKVClient};
use raft_kv_proto::{message, v1::KeyValue};
use raft_kv_text::rfc3339_millis;

use crate::{
    Failure, Printer, Result,
    commands::keys::{finish_export, print_lines},
    sorter::{Sorted, Sorter},
};

/// How often the progress is updated.
const ROWS_PER_REPORT: u64 = 1000;

/// Opens a moment of the keyspace that has the name now. A pipe would carry an earlier holder's data into that one.
pub(super) async fn open<'a>(
    client: &'a RaftKVClient,
    before: Before,
    options: &'a Options,
) -> Result<Moment<'a>> {
    let moment = Moment::open(client, before, options).await?;
    if !moment.info().is_deleted {
        return Ok(moment);
    }
    let (name, time) = (&moment.info().keyspace, rfc3339_millis(moment.info().unix_ms));
    let message = format!(
        "the state at {time} is that of a keyspace {name} that was deleted: copy it with \
         `raft-kv-client --keyspace NEW restore --from-keyspace {name} --before {time}`"
    );
    moment.close().await;
    Err(BackupError::Refused(message).into())
}

/// Passes on each row of some slots.
pub(super) async fn read_rows(
    printer: &Printer,
    moment: &Moment<'_>,
    slots: Vec<u32>,
    mut take: impl FnMut(Row) -> Result,
) -> Result {
    let time = rfc3339_millis(moment.info().unix_ms);
    let (mut rows, mut count) = (moment.rows(slots), 0_u64);
    while let Some(row) = rows.next().await? {
        if count.is_multiple_of(ROWS_PER_REPORT) {
            printer.progress.say(format!("reading the state at {time}: {count} rows so far"));
        }
        count += 1;
        take(row)?;
    }
    Ok(())
}

/// Prints the lines that `export` would have printed at the moment, and notes the token for the later events.
pub async fn export_before(
    client: &RaftKVClient,
    printer: &mut Printer,
    (prefix, before): (&[u8], Before),
    options: &Options,
) -> Result {
    let moment = open(client, before, options).await?;
    let (unix_ms, read) = (moment.info().unix_ms, live_rows(printer, &moment, prefix).await);
    let token = if read.is_ok() { moment.resume_token().await } else { Ok(None) };
    moment.close().await;
    let (mut rows, token, mut export) = (read?, token?, ExportLines::default());
    printer.note(&format!("exporting the state at {}", rfc3339_millis(unix_ms)));
    let mut lines = Vec::new();
    while let Some((key, row)) = rows.pop()? {
        let live = live_value(&row, unix_ms)?.expect("only live values are sorted");
        let pair = message!(KeyValue {
            key: key.into(),
            value: live.bytes.to_vec().into(),
            expires_at_ms: live.expires_at_ms.unwrap_or(0),
        });
        export.push(&mut lines, pair, unix_ms);
        print_lines(printer, &lines)?;
        lines.clear();
    }
    export.finish(&mut lines, unix_ms);
    print_lines(printer, &lines)?;
    finish_export(printer, token.as_deref())
}

async fn live_rows(printer: &Printer, moment: &Moment<'_>, prefix: &[u8]) -> Result<Sorted> {
    let info = moment.info();
    if let Some(other) = info.plugins.iter().find(|plugin| plugin.name != "kv") {
        return Err(Failure::OtherPlugin(format!(
            "export --before requires the plugin kv, and keyspace {} ran {} at {}: use `backup \
             create --before`",
            info.keyspace,
            other.name,
            rfc3339_millis(info.unix_ms)
        )));
    }
    let mut sorter = Sorter::default();
    let take = |row: Row| -> Result {
        if row.key.starts_with(prefix) && live_value(&row.value, info.unix_ms)?.is_some() {
            sorter.push(row.key.to_vec(), row.value.to_vec())?;
        }
        Ok(())
    };
    read_rows(printer, moment, (0..info.slots).collect(), take).await?;
    sorter.finish()
}
