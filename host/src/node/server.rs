//! Puts the entrance in front of the handlers, and serves until the node stops.

use std::{
    io,
    sync::Arc,
    time::{Duration, Instant},
};

use futures::FutureExt;
use raft_kv_client::duration;
use raft_kv_common::beat::next_beat;
use raft_kv_peer::{Introduction, supervisor::supervise};
use raft_kv_service::Readiness;
use tokio::{sync::oneshot, time::timeout};
use tonic_health::server::HealthReporter;

use crate::{
    api::{self, Doors},
    ingress::{Auth, Entrance, Hosts, Listener, Member, ServerLimits, Stage, accept},
    systemd,
};

/// Shutdown grace period for in-flight requests.
const DRAIN_TIME: Duration = Duration::from_secs(3);
/// Grace period for in-flight requests when the bootstrap server stops.
const BIRTH_DRAIN_TIME: Duration = Duration::from_millis(200);
/// Health update interval while the node is not ready.
const HEALTH_INTERVAL: Duration = Duration::from_millis(200);
/// The interval while it is ready, aligned with link heartbeats. A stop is reported immediately.
const READY_INTERVAL: Duration = Duration::from_millis(500);
/// How often systemd learns a new reason why the node is not ready. Some reasons contain a running time.
const REASON_INTERVAL: Duration = Duration::from_secs(1);

/// Serves on `listener` until `stop` resolves, then drains in-flight requests.
pub(super) async fn serve(
    doors: Doors,
    listener: Listener,
    allowed_hosts: &[String],
    stop: impl Future<Output = ()>,
) -> io::Result<()> {
    let (parts, limits) = (Arc::clone(&doors.parts), doors.limits);
    let auth = parts.auth.clone();
    let health = HealthReporter::new();
    // A new reporter says `SERVING`, so this comes before the first health check can arrive.
    let ready = parts.admin.readiness.check().is_ok();
    api::set_health(&health, ready).await;
    let (reported, reporter) = (Arc::clone(&parts.admin.readiness), health.clone());
    let report = move || report_health(Arc::clone(&reported), reporter.clone());
    let health_task = tokio::spawn(supervise("health", report));
    let member = Member {
        network: Arc::clone(&doors.network),
        routing: Arc::clone(&parts.routing),
        router: Arc::clone(&parts.router),
        admission: Arc::clone(&parts.admission),
        throttle: parts.throttle.clone(),
    };
    let hosts =
        Hosts::new(parts.routing.published_address(), allowed_hosts, is_on_loopback(&listener)?);
    let entrance = Entrance::new(Stage::Member(member), limits, auth.clone(), hosts);
    let handlers = api::handlers(doors, health.clone(), entrance.paused());
    let connections = accept(entrance, handlers, &listener, stop).await;
    drop(listener);
    health_task.abort();
    api::set_health(&health, false).await;
    if timeout(DRAIN_TIME, connections.shutdown()).await.is_err() {
        tracing::info!("stopped with requests under way after {}", duration::format(DRAIN_TIME));
    }
    auth.audit().write_sums();
    Ok(())
}

/// Runs the bootstrap server until `waiting` resolves. It tells clients why the node is not ready,
/// and answers other bootstrapping nodes.
pub(super) async fn serve_birth<T>(
    introduction: &Introduction,
    listener: &Listener,
    allowed_hosts: &[String],
    auth: &Auth,
    waiting: impl Future<Output = T>,
) -> io::Result<T> {
    let (found, finding) = oneshot::channel::<()>();
    // Dropping the sender also ends the wait.
    let closing = finding.map(drop).boxed().shared();
    let handlers = api::birth_handlers(introduction.clone(), closing.clone()).await;
    let hosts =
        Hosts::new(&introduction.published_address(), allowed_hosts, is_on_loopback(listener)?);
    let stage = Stage::Waiting(introduction.clone());
    let entrance = Entrance::new(stage, ServerLimits::default(), auth.clone(), hosts);
    let serving = accept(entrance, handlers, listener, closing);
    let waiting = async {
        let outcome = systemd::waiting(|| introduction.waits_for(), waiting).await;
        let _ = found.send(());
        outcome
    };
    let (outcome, connections) = tokio::join!(waiting, serving);
    // Disconnected callers retry.
    let _ = timeout(BIRTH_DRAIN_TIME, connections.shutdown()).await;
    Ok(outcome)
}

fn is_on_loopback(listener: &Listener) -> io::Result<bool> {
    Ok(listener.clients.local_addr()?.ip().to_canonical().is_loopback())
}

/// Keeps `grpc.health.v1` and systemd's status in sync with `/readyz`.
async fn report_health(node: Arc<Readiness>, health: HealthReporter) {
    let (mut was_ready, mut reported) = (None, Instant::now());
    loop {
        let readiness = node.check();
        let ready = readiness.is_ok();
        if was_ready != Some(ready) || reported.elapsed() >= REASON_INTERVAL {
            systemd::started(&readiness);
            reported = Instant::now();
        }
        if was_ready != Some(ready) {
            api::set_health(&health, ready).await;
            was_ready = Some(ready);
        }
        tokio::select! {
            () = next_beat(if ready { READY_INTERVAL } else { HEALTH_INTERVAL }) => {}
            () = node.stopped(), if ready => {}
        }
    }
}
