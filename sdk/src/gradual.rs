//! Gradual steps: the switch writes a marker, and wakes convert the slot's values in key order.
//!
//! Meanwhile:
//! - A row outside the marker's range is in the new layout.
//! - A row inside it is in the old layout, unless its value begins with the marker's tag. The tag is
//!   random and drawn at the switch, so no old value has it.
//! - The plugin sees only the new layout, through a [`View`].

mod marker;
pub(crate) mod retreat;
mod view;

pub(crate) use self::marker::Marker;
pub(crate) use self::view::{Converting, View};
use crate::storage::is_timer_row;
use crate::timers::protocol::{FIRST_ATTEMPTS, NO_ROOM, Note, REQUEST};
use crate::wake::AFTER_FAILURE;
use crate::{Context, Failure, Layout, Response, Row, Wake, codes, info, warn};

/// The most rows and bytes of one wake. JSON of that size takes a fraction of a command's default fuel.
const ROWS_PER_WAKE: u32 = 1024;
const BYTES_PER_WAKE: usize = 128 * 1024;
/// The pause before a row that could not be converted is tried again.
const RETRY_MS: u64 = 10_000;
/// The ABI's limits on the writes of one switch to one slot.
const ROWS_PER_SWITCH: u32 = 500_000;
const MIB_PER_SWITCH: usize = 64;

/// Gives a stored row's value in the other layout, or `None` if it stays as it is. It must depend on
/// nothing but the row, and may be called for it many times.
pub type ConvertFn = fn(Row<'_>) -> Result<Option<Vec<u8>>, Failure>;

/// `layouts` are those before and after the function.
#[cfg_attr(not(feature = "objects"), allow(unused_variables))]
pub(crate) fn convert(
    function: ConvertFn,
    layouts: [u32; 2],
    row: Row<'_>,
) -> Result<Option<Vec<u8>>, Failure> {
    if is_timer_row(row.key) {
        return Ok(None);
    }
    #[cfg(feature = "objects")]
    if let Some(value) = crate::object::convert_index_row(row, function, layouts) {
        return Ok(Some(value));
    }
    function(row).map_err(|Failure { code, message }| {
        let key = row.key.escape_ascii();
        Failure::new(code, format!("the row \"{key}\" cannot be converted: {message}"))
    })
}

/// Whether a key has this prefix. It converts no row, so it also works at one that cannot be converted.
#[cfg(feature = "objects")]
pub(crate) fn has_rows(context: &crate::QueryContext<'_>, prefix: &[u8]) -> bool {
    let (backend, end, mut rows) = (context.backend(), crate::scan::successor(prefix), Vec::new());
    let end = end.as_deref().map(Vec::as_slice);
    let handle = backend.scan_open(&crate::scan::ScanRange { start: prefix, end, reverse: false });
    backend.scan_next(handle, 1, &mut rows);
    backend.scan_close(handle);
    !rows.is_empty()
}

fn check_marker_key(context: &Context<'_>) -> Result<(), Failure> {
    if context.contains(Marker::KEY) {
        let message = "a gradual step requires the empty key: move its row in an earlier step";
        return Err(Failure::new(codes::NO_MIGRATION, message));
    }
    Ok(())
}

/// Begins the slot's conversion to a layout.
pub(crate) fn begin(context: &Context<'_>, layout: u32) -> Result<(), Failure> {
    check_marker_key(context)?;
    if let Some(last) = context.scan().reverse().expect_rows(1).rows().next_row() {
        Marker::new(layout, &context.seed(), last.key).store(context);
        context.wake_at(context.time_ms());
    }
    Ok(())
}

/// Converts the whole slot within the switch. With a marker, this undoes an unfinished conversion.
pub(crate) fn convert_at_once(
    context: &Context<'_>,
    function: ConvertFn,
    layouts: [u32; 2],
    advice: &str,
) -> Result<(), Failure> {
    let marker = Marker::load(context);
    if marker.is_some() {
        context.delete(Marker::KEY);
    }
    let (mut rows, mut written, mut bytes) = (context.scan().rows(), 0, 0);
    while let Some(row) = rows.next_row() {
        let value = marker.as_ref().map_or(Some(row.value), |marker| marker.new_value(row));
        // The unfinished conversion may have discarded indexes before it got to this row.
        #[cfg(feature = "objects")]
        let value = value.or(crate::object::is_sweep(row.key).then_some(row.value));
        let Some(value) = value else { continue };
        let converted = convert(function, layouts, Row { value, ..row })?;
        let value = converted.as_deref().unwrap_or(value);
        if value != row.value {
            written += 1;
            bytes += row.key.len() + value.len();
            if written > ROWS_PER_SWITCH || bytes > MIB_PER_SWITCH << 20 {
                let message = format!(
                    "one switch converts at most {ROWS_PER_SWITCH} rows and {MIB_PER_SWITCH} MiB of a slot: {advice}"
                );
                return Err(Failure::new(codes::NO_MIGRATION, message));
            }
            context.put(row.key, value);
        }
    }
    Ok(())
}

/// Handles a wake during a conversion. The conversion and the plugin take turns, so that a failed wake
/// has one cause.
pub(crate) fn wake<M: Wake>(
    context: &mut Context<'_>,
    Converting { mut marker, layout }: Converting,
    payload: &[u8],
) -> Result<Response, Failure> {
    let now_ms = context.time_ms();
    if M::__TIMERS.is_some() && is_for_timers(context, payload) {
        context.wake_at(now_ms);
        context.set_view(Converting { marker, layout });
        return M::__dispatch(context, payload);
    }
    if marker.is_plugins_turn || now_ms < marker.resume_ms {
        marker.is_plugins_turn = false;
        marker.store(context);
        context.wake_at(marker.resume_ms.max(now_ms));
        context.set_view(Converting { marker, layout });
        return M::__dispatch(context, payload);
    }
    context.wake_at(now_ms);
    marker.is_plugins_turn = true;
    if payload == AFTER_FAILURE {
        if marker.batch_rows == 1 {
            marker.resume_ms = now_ms.saturating_add(RETRY_MS);
            warn!(context, "{}; the next row failed, and is retried", marker.progress(context));
        }
        marker.batch_rows = 1;
    } else if payload == NO_ROOM {
        marker.resume_ms = now_ms.saturating_add(RETRY_MS);
        warn!(context, "{}; the next rows wait for room", marker.progress(context));
    } else if marker.retreat.is_some() {
        retreat::undo(context, &mut marker, &layout)?;
    } else if advance(context, &mut marker, &layout)? {
        context.delete(Marker::KEY);
        info!(context, "slot {} is converted to layout {}", context.slot(), marker.layout);
        return Ok(Response::empty());
    }
    marker.store(context);
    Ok(Response::empty())
}

/// Whether a wake concerns only named timers, and so takes no turn.
fn is_for_timers(context: &Context<'_>, payload: &[u8]) -> bool {
    match payload {
        AFTER_FAILURE | NO_ROOM => Note::decode(&context.key()).skips_retries,
        _ => matches!(payload, REQUEST | FIRST_ATTEMPTS),
    }
}

/// Converts the next batch, and says whether it was the last.
fn advance(context: &Context<'_>, marker: &mut Marker, layout: &Layout) -> Result<bool, Failure> {
    let mut rows =
        context.scan().after(&marker.cursor).expect_rows(marker.batch_rows as usize).rows();
    let mut bytes = 0;
    for _ in 0..marker.batch_rows {
        let Some(row) = rows.next_row().filter(|row| marker.covers(row.key)) else {
            return Ok(true);
        };
        if let Some(value) = marker.upgraded(layout, row)? {
            context.put(row.key, &value);
            bytes += value.len().saturating_sub(row.value.len());
        }
        row.key.clone_into(&mut marker.cursor);
        bytes += row.key.len() + row.value.len();
        if bytes >= BYTES_PER_WAKE {
            break;
        }
    }
    marker.batch_rows = marker.batch_rows.saturating_mul(2).min(ROWS_PER_WAKE);
    Ok(false)
}
