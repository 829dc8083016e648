//! `top`: measures the cluster at intervals, and prints or redraws a frame each time.

use std::{
    io::{self, Write},
    time::Duration,
};

use console::Term;
use raft_kv_client::{Admin, ClientTls, ClusterState, Endpoint};
use raft_kv_proto::Token;
use raft_kv_tls::Connector;
use tokio::time::{sleep, timeout};

use crate::{
    Printer, Remote, Result,
    args::{Output, Top},
    json,
    text::{self, Layout},
    top::{Frame, Round, Scraper},
};

/// How long one node may delay a frame, by default.
const NODE_TIMEOUT: Duration = Duration::from_secs(3);

const CLEAR_SCREEN: &str = "\x1b[2J";
const CURSOR_HOME: &str = "\x1b[H";
const CLEAR_LINE: &str = "\x1b[2K";
const CLEAR_BELOW: &str = "\x1b[J";

pub async fn top(
    remote: &Remote,
    printer: &mut Printer,
    top: Top,
    token: Token,
    tls: Option<ClientTls>,
) -> Result {
    let admin = remote.admin().await?;
    let mut cluster = admin.cluster().await?;
    // The client has already refused invalid endpoints.
    let endpoints = remote
        .endpoints
        .split(',')
        .filter_map(|endpoint| endpoint.parse::<Endpoint>().ok())
        .collect();
    let timeout = remote.timeout.unwrap_or(NODE_TIMEOUT);
    let connector = Connector::new(tls.as_ref().map(ClientTls::for_http1), timeout);
    let scraper = Scraper { endpoints, direct: !remote.no_direct, timeout, token, connector };
    let is_live = printer.output == Output::Text && Term::stdout().is_term() && !console::is_dumb();
    let frames = top.frames.unwrap_or(if is_live { u64::MAX } else { 1 });
    let limit = top.limit.unwrap_or(usize::MAX);

    let mut before = scraper.round(&cluster).await;
    if is_live {
        printer.out.write_all(CLEAR_SCREEN.as_bytes())?;
        draw(&mut printer.out, &Frame::between(&cluster, &Round::default(), &before), limit)?;
    }
    for number in 0..frames {
        sleep(top.interval).await;
        let warning = refresh(&admin, &mut cluster, scraper.timeout).await;
        let after = scraper.round(&cluster).await;
        let mut frame = Frame::between(&cluster, &before, &after);
        frame.warnings.extend(warning);
        match printer.output {
            Output::Json => printer.json(&json::top::frame(&frame, limit))?,
            Output::Text if is_live => draw(&mut printer.out, &frame, limit)?,
            Output::Text => {
                let gap = if number == 0 { "" } else { "\n" };
                write!(printer.out, "{gap}{}", text::top::frame(&frame, limit, Layout::Piped))?;
            }
        }
        printer.out.flush()?;
        before = after;
    }
    Ok(())
}

/// Updates nodes and shards. On failure it keeps the old ones and returns a warning, because `top`
/// is needed most during an outage.
async fn refresh(admin: &Admin, cluster: &mut ClusterState, limit: Duration) -> Option<String> {
    let why = match timeout(limit, admin.cluster()).await {
        Ok(Ok(state)) => {
            *cluster = state;
            return None;
        }
        Ok(Err(error)) => error.to_string(),
        Err(_) => "no response in time".to_owned(),
    };
    Some(format!("nodes and shards are out of date ({why})"))
}

/// Overwrites the screen with as much of the frame as fits. It changes no terminal mode, so Ctrl-C
/// leaves nothing to restore.
fn draw(out: &mut dyn Write, frame: &Frame<'_>, limit: usize) -> io::Result<()> {
    let (height, width) = Term::stdout().size();
    // The last line is left to the cursor, so that the screen does not scroll.
    let height = usize::from(height).saturating_sub(1);
    // Lines are cut rather than wrapped: each row keeps its place.
    let text = text::top::frame(frame, limit.min(height), Layout::Terminal { width: u16::MAX });
    out.write_all(CURSOR_HOME.as_bytes())?;
    for line in text.lines().take(height) {
        let line: String = line.chars().take(width.into()).collect();
        writeln!(out, "{CLEAR_LINE}{line}")?;
    }
    out.write_all(CLEAR_BELOW.as_bytes())?;
    out.flush()
}
