//! The server: one port, HTTP/1.1 and HTTP/2, gRPC among the latter, and other nodes' links.

use std::{
    io,
    sync::Arc,
    time::{Duration, Instant},
};

use futures::FutureExt;
use raft_kv_client::duration;
use raft_kv_common::beat::next_beat;
use tokio::{sync::oneshot, time::timeout};
use tonic_health::server::HealthReporter;

use super::{
    Doors, Listener,
    connections::{Links, Server, accept},
    gate::{Auth, Gate},
    grpc, http,
    intake::Intake,
    limits::ServerLimits,
    paused::Paused,
    same_cluster::{Own, SameCluster},
    same_site::{Hosts, SameSite},
    throttle::Throttled,
    traced,
};
use crate::{network::Introduction, service::AdminFront, supervisor::supervise, systemd};

/// Time that requests under way are given when the node stops.
const DRAIN_TIME: Duration = Duration::from_secs(3);
/// Time that those who look for their cluster are given then.
const BIRTH_DRAIN_TIME: Duration = Duration::from_millis(200);
/// How often the health service learns whether a node that is not ready can serve.
const HEALTH_INTERVAL: Duration = Duration::from_millis(200);
/// The same for one that is ready, on the beat of the links. A stop is reported at once.
const READY_INTERVAL: Duration = Duration::from_millis(500);
/// How often systemd learns a new reason why the node is not ready. Some reasons contain a running time.
const REASON_INTERVAL: Duration = Duration::from_secs(1);

/// Serves on `listener` until `stop` resolves; then lets requests under way end.
pub async fn serve(
    doors: Doors,
    listener: Listener,
    allowed_hosts: &[String],
    stop: impl Future<Output = ()>,
) -> io::Result<()> {
    let (parts, limits) = (Arc::clone(&doors.parts), doors.limits);
    let auth = doors.auth.clone();
    let (routing, admission) = (&parts.routing, &parts.admission);
    let (health, health_service) = tonic_health::server::health_reporter();
    // The names must be known before anybody can ask for them.
    let ready = parts.admin.readiness().is_ok();
    grpc::set_health(&health, ready).await;
    let (reported, reporter) = (Arc::clone(&parts.admin), health.clone());
    let report = move || report_health(Arc::clone(&reported), reporter.clone());
    let health_task = tokio::spawn(supervise("health", report));
    let own =
        Own { cluster_id: routing.cluster().0.to_owned(), node_id: routing.node_id().to_owned() };
    let links = Links::Served(Arc::clone(&doors.network));
    let server = Server::new(limits, Some(admission.answers().clone()), links, auth.audit());
    let server = server.with_throttle(parts.throttle.clone());
    let pacer = admission.pacer();
    let hosts = Hosts::new(routing.published_address(), allowed_hosts, is_on_loopback(&listener)?);
    let paused = Arc::new(Paused::new(limits.paused_pipelines));
    let router = grpc::router(doors, health_service, Arc::clone(&paused))?;
    let kv = Arc::clone(&parts.kv);
    let router = traced::add_to(router.merge(http::router(parts))).fallback(http::not_found);
    let router = grpc::Shortcut::new(router, Some(kv), limits.silence);
    let intake = Throttled(Intake::new(router, limits, paused, Some(pacer)));
    let entrance = SameCluster::new(Gate::new(intake, &auth), Some(own));
    let entrance = SameSite::new(entrance, hosts);
    let connections = accept(server, entrance, &listener, stop).await;
    drop(listener);
    health_task.abort();
    grpc::set_health(&health, false).await;
    if timeout(DRAIN_TIME, connections.shutdown()).await.is_err() {
        tracing::info!("stopped with requests under way after {}", duration::format(DRAIN_TIME));
    }
    auth.audit().write_sums();
    Ok(())
}

/// Waits for what the node cannot serve without. Meanwhile those who ask are told why it is not ready, and
/// those who look for their cluster what the node knows of it.
pub async fn serve_birth<T>(
    introduction: &Introduction,
    listener: &Listener,
    allowed_hosts: &[String],
    auth: &Auth,
    waiting: impl Future<Output = T>,
) -> io::Result<T> {
    let (found, finding) = oneshot::channel::<()>();
    // Whether it is sent or dropped, there is nothing more to wait for.
    let closing = finding.map(drop).boxed().shared();
    let router = grpc::birth_router(introduction.clone(), closing.clone()).await?;
    let router = router.merge(http::birth_router(introduction.clone()));
    let asked = introduction.clone();
    let router = router.fallback(move |request| http::not_born(asked, request));
    let limits = ServerLimits::default();
    let router = grpc::Shortcut::new(router, None, limits.silence);
    let paused = Arc::new(Paused::new(limits.paused_pipelines));
    let entrance = SameCluster::new(
        Gate::new(Throttled(Intake::new(router, limits, paused, None)), auth),
        None,
    );
    let hosts =
        Hosts::new(&introduction.published_address(), allowed_hosts, is_on_loopback(listener)?);
    let entrance = SameSite::new(entrance, hosts);
    let server = Server::new(limits, None, Links::Refused(introduction.clone()), auth.audit());
    let serving = accept(server, entrance, listener, closing);
    let waiting = async {
        let outcome = systemd::waiting(|| introduction.waits_for(), waiting).await;
        let _ = found.send(());
        outcome
    };
    let (outcome, connections) = tokio::join!(waiting, serving);
    // Whoever is cut off asks again.
    let _ = timeout(BIRTH_DRAIN_TIME, connections.shutdown()).await;
    Ok(outcome)
}

fn is_on_loopback(listener: &Listener) -> io::Result<bool> {
    Ok(listener.clients.local_addr()?.ip().to_canonical().is_loopback())
}

/// Keeps `grpc.health.v1` and systemd's status at what `/readyz` says.
async fn report_health(admin: Arc<AdminFront>, health: HealthReporter) {
    let (mut was_ready, mut reported) = (None, Instant::now());
    loop {
        let readiness = admin.readiness();
        let ready = readiness.is_ok();
        if was_ready != Some(ready) || reported.elapsed() >= REASON_INTERVAL {
            systemd::started(&readiness);
            reported = Instant::now();
        }
        if was_ready != Some(ready) {
            grpc::set_health(&health, ready).await;
            was_ready = Some(ready);
        }
        tokio::select! {
            () = next_beat(if ready { READY_INTERVAL } else { HEALTH_INTERVAL }) => {}
            () = admin.stopped(), if ready => {}
        }
    }
}
