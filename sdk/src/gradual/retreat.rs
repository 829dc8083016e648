//! A retreat: the rollback of more rows than one switch can convert.
//!
//! The older version cannot read new rows, so this one converts them back before the switch, from the last
//! key to the first, and serves calls meanwhile. The host asks for each batch with a wake. If it stops asking,
//! as after a cancellation or in a restored backup, ordinary wakes convert the rows up again.

use super::{BYTES_PER_WAKE, Converting, Marker, ROWS_PER_WAKE, check_marker_key};
use crate::{Context, Failure, Layout, Row, codes};

/// A retreat is undone this long after the host's last request.
const LEASE_MS: u64 = 60_000;

pub(super) struct Retreat {
    /// The older layout.
    pub(super) to: u32,
    /// The rows from this key on have that layout, and no tag. It is empty once all do.
    pub(super) first: Vec<u8>,
}

/// A wake whose payload has the bits `1rrrllll`: convert 4^r rows back by l + 1 layouts.
pub(crate) struct Request {
    rows: usize,
    layouts: u32,
}

impl Request {
    pub(crate) fn parse(payload: &[u8]) -> Option<Self> {
        let &[byte @ 0x80..=0xff] = payload else { return None };
        Some(Self {
            rows: 4_usize.pow(u32::from((byte >> 4) & 7)),
            layouts: u32::from(byte & 15) + 1,
        })
    }

    pub(crate) fn run(
        &self,
        context: &Context<'_>,
        layout: Layout,
        converting: Option<Converting>,
    ) -> Result<(), Failure> {
        let to = layout.number.saturating_sub(self.layouts);
        (to..layout.number).try_for_each(|lower| layout.row_step(lower).map(drop))?;
        let mut marker = match converting {
            Some(converting) => converting.marker,
            None => check_marker_key(context)
                .map(|()| Marker::new(layout.number, &[0; 32], Marker::KEY))?,
        };
        if marker.retreat.as_ref().is_some_and(|retreat| retreat.to != to) {
            return Err(marker.refusal(context, "go to that layout first"));
        }
        go_back(context, &mut marker, &layout, to, (self.rows, BYTES_PER_WAKE))?;
        marker.resume_ms = context.time_ms().saturating_add(LEASE_MS);
        marker.store(context);
        // This wake has cleared the time that the plugin asked for.
        context.wake_at(context.time_ms());
        Ok(())
    }
}

/// Converts the next rows back.
fn go_back(
    context: &Context<'_>,
    marker: &mut Marker,
    layout: &Layout,
    to: u32,
    (most_rows, most_bytes): (usize, usize),
) -> Result<(), Failure> {
    let scan = match &marker.retreat {
        Some(Retreat { first, .. }) if first.is_empty() => return Ok(()),
        Some(Retreat { first, .. }) => context.scan().end(first),
        None => context.scan(),
    };
    let mut rows = scan.reverse().expect_rows(most_rows.min(ROWS_PER_WAKE as usize)).rows();
    let (mut count, mut bytes) = (0, 0);
    let first = loop {
        let Some(row) = rows.next_row().filter(|row| row.key != Marker::KEY) else {
            break Vec::new();
        };
        if let Some(value) = marker.converted(layout, row, to)? {
            context.put(row.key, &value);
        }
        (count, bytes) = (count + 1, (row.key.len() + row.value.len()).saturating_add(bytes));
        if count == most_rows || bytes > most_bytes {
            break row.key.to_vec();
        }
    };
    marker.retreat = Some(Retreat { to, first });
    Ok(())
}

/// Ends a retreat, if there is one, within a switch. Returns the layout from which the switch goes on.
pub(crate) fn finish(
    context: &Context<'_>,
    Converting { mut marker, layout }: Converting,
    target: u32,
) -> Result<u32, Failure> {
    let Some(Retreat { to, .. }) = marker.retreat else { return Ok(layout.number) };
    if to < target {
        return Err(marker.refusal(context, "go to that layout first"));
    }
    go_back(context, &mut marker, &layout, to, (usize::MAX, usize::MAX))?;
    context.delete(Marker::KEY);
    Ok(to)
}

/// Converts the next rows of an abandoned retreat up again.
pub(super) fn undo(
    context: &Context<'_>,
    marker: &mut Marker,
    layout: &Layout,
) -> Result<(), Failure> {
    let Some(Retreat { to, first }) = marker.retreat.take() else { return Ok(()) };
    let mut rows = context.scan().start(&first).expect_rows(marker.batch_rows as usize + 1).rows();
    let (mut count, mut bytes) = (0, 0);
    while let Some(row) = rows.next_row() {
        if count == marker.batch_rows || bytes >= BYTES_PER_WAKE {
            marker.retreat = Some(Retreat { to, first: row.key.to_vec() });
            break;
        }
        // An unfinished gradual step still has to convert the rows of its range.
        let target = layout.number - u32::from(marker.covers(row.key));
        if row.key != Marker::KEY
            && let Some(value) = layout.convert(row, to, target)?
        {
            context.put(row.key, &value);
        }
        (count, bytes) = (count + 1, bytes + row.key.len() + row.value.len());
    }
    marker.batch_rows = marker.batch_rows.saturating_mul(2).min(ROWS_PER_WAKE);
    Ok(())
}

/// The older form of a value that a call writes. One that would not be read back as it is fails the call.
pub(super) fn written(layout: &Layout, row: Row<'_>, to: u32) -> Result<Vec<u8>, Failure> {
    let older = layout.convert(row, layout.number, to)?.unwrap_or_else(|| row.value.to_vec());
    let again = layout.convert(Row { value: &older, ..row }, to, layout.number)?;
    let again = again.as_deref().unwrap_or(&older);
    // A step may reorder the members of an object.
    #[cfg(feature = "objects")]
    let parsed = |value| serde_json::from_slice::<serde_json::Value>(value).ok();
    #[cfg(not(feature = "objects"))]
    let parsed = |_| None::<()>;
    if again == row.value || parsed(again).is_some_and(|again| Some(again) == parsed(row.value)) {
        return Ok(older);
    }
    let message = format!(
        "the data is being rolled back to layout {to}, which cannot hold this value: try again after the rollback"
    );
    Err(Failure::new(codes::CONVERTING, message))
}
