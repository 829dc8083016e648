//! `raftkv.v1.Raft`: other nodes.

use std::{sync::Arc, time::Duration};

use futures::{
    StreamExt, TryStreamExt,
    stream::{self, BoxStream},
};
use prost::Message;
use raft_kv_peer::{
    Chunks, Introduction, MetaCopies, Network, PROTOCOL, ScannedPages, check_certificate,
    error_to_wire, expelled,
};
use raft_kv_proto::v1::{self, raft_server::Raft};
use raft_kv_service::{JoinProof, KvFront, Pair, Scanner};
use raft_kv_tls::Identity;
use raft_kv_topology::meta::Watcher;
use tokio::time::timeout;
use tonic::{Request, Response, Status, Streaming};

use super::{
    admin::backup,
    status::{node_unavailable, status_of},
};
use crate::{api::Parts, ingress::Claim};

/// Keepalive interval for nodes that follow the cluster's state.
const SIGN_EVERY: Duration = Duration::from_secs(3);

type BackupMessages = BoxStream<'static, Result<v1::BackupMessage, Status>>;

pub(super) struct RaftApi {
    /// `None` during bootstrap.
    pub(super) network: Option<Arc<Network>>,
    pub(super) parts: Option<Arc<Parts>>,
    pub(super) introduction: Introduction,
}

impl RaftApi {
    fn network(&self) -> Result<Arc<Network>, Status> {
        let network = self.network.as_ref().map(Arc::clone);
        network.ok_or_else(|| self.hindrance())
    }

    fn parts(&self) -> Result<&Parts, Status> {
        self.parts.as_deref().ok_or_else(|| self.hindrance())
    }

    /// Why this node takes no part in a cluster yet.
    fn hindrance(&self) -> Status {
        node_unavailable(self.introduction.hindrance())
    }
}

#[raft_kv_macros::grpc_service]
impl Raft for RaftApi {
    async fn meet(
        &self,
        request: Request<v1::MeetRequest>,
    ) -> Result<Response<v1::MeetResponse>, Status> {
        check_member(&request, request.get_ref().from.as_ref())?;
        Ok(Response::new(self.introduction.meet(request.get_ref())?))
    }

    async fn exchange(
        &self,
        _request: Request<Streaming<v1::PeerFrame>>,
    ) -> Result<Response<v1::PeerFrame>, Status> {
        Err(Status::failed_precondition(format!(
            "the caller speaks an older version of the protocol between nodes, this node version \
             {PROTOCOL}: run the same version of RaftKV on both"
        )))
    }

    type FetchSnapshotStream = Chunks;

    async fn fetch_snapshot(
        &self,
        request: Request<v1::FetchSnapshotRequest>,
    ) -> Result<Response<Chunks>, Status> {
        let claim = check_speaker(&request, request.get_ref().hello.as_ref())?;
        let chunks = self.network()?.send_snapshot(request.into_inner()).await?;
        claim.confirm();
        Ok(Response::new(chunks))
    }

    async fn order(
        &self,
        request: Request<v1::OrderRequest>,
    ) -> Result<Response<v1::OrderResponse>, Status> {
        let claim = check_speaker(&request, request.get_ref().hello.as_ref())?;
        let v1::OrderRequest { hello, order } = request.into_inner();
        self.network()?.check_order(hello)?;
        claim.confirm();
        let carried_out = self.parts()?.agent.dispatcher.carry_out(order.unwrap_or_default()).await;
        Ok(Response::new(carried_out.unwrap_or_else(|error| v1::OrderResponse {
            error: Some(error_to_wire(error)),
            ..v1::OrderResponse::default()
        })))
    }

    type WatchMetaStream = MetaCopies;

    async fn watch_meta(
        &self,
        request: Request<v1::WatchMetaRequest>,
    ) -> Result<Response<MetaCopies>, Status> {
        let claim = check_speaker(&request, request.get_ref().hello.as_ref())?;
        let v1::WatchMetaRequest { hello, version, wants_whole } = request.into_inner();
        let expelled = expelled(self.network()?, self.network()?.check_order(hello)?);
        claim.confirm();
        let parts = self.parts()?;
        let stopped = parts.admission.stopped();
        let copies = stream::unfold(
            (parts.meta.subscribe(), Watcher::new(version, wants_whole), Arc::clone(&parts.meta)),
            |(mut copy, mut watcher, meta)| async move {
                let version = watcher.version();
                // A node cut off from meta ends the stream, or the caller would miss all updates.
                if copy.borrow().version <= version && !meta.hears_of_changes() {
                    return None;
                }
                let newer = copy.wait_for(|copy| copy.version > version);
                let newer = match timeout(SIGN_EVERY, newer).await {
                    Ok(Ok(copy)) => Some(Arc::clone(&copy)),
                    Ok(Err(_)) => return None,
                    Err(_) => None,
                };
                let update = newer.map(|newer| watcher.update(&newer, &meta.history()));
                Some((Ok(update.unwrap_or_default()), (copy, watcher, meta)))
            },
        );
        Ok(Response::new(copies.take_until(stopped).take_until(expelled).boxed()))
    }

    type ScanShardStream = ScannedPages;

    async fn scan_shard(
        &self,
        request: Request<v1::ScanShardRequest>,
    ) -> Result<Response<ScannedPages>, Status> {
        let claim = check_speaker(&request, request.get_ref().hello.as_ref())?;
        let mut request = request.into_inner();
        self.network()?.check_order(request.hello.take())?;
        claim.confirm();
        let kv = Arc::clone(&self.parts()?.kv);
        let scanner = kv.scan_here(request).await.map_err(status_of)?;
        let heading = stream::iter(scanner.heading().map(Ok));
        let pages = stream::unfold(Some((kv, scanner)), |scan| async move {
            let (kv, scanner) = scan?;
            if scanner.is_done() {
                return None;
            }
            match kv.page_here(scanner).await {
                Ok((scanner, page)) => Some((Ok(page_of(page, &scanner)), next(kv, scanner))),
                Err(error) => Some((Err(status_of(error)), None)),
            }
        });
        Ok(Response::new(heading.chain(pages).boxed()))
    }

    type ReadBackupStream = BackupMessages;

    async fn read_backup(
        &self,
        request: Request<v1::ReadBackupRequest>,
    ) -> Result<Response<BackupMessages>, Status> {
        let claim = check_speaker(&request, request.get_ref().hello.as_ref())?;
        let mut request = request.into_inner();
        self.network()?.check_order(request.hello.take())?;
        claim.confirm();
        let shard = self.parts()?.admin.backups.read_for_peer(request).await.map_err(status_of)?;
        let encode = |response: v1::ReadShardResponse| v1::BackupMessage {
            response: response.encode_to_vec().into(),
        };
        Ok(Response::new(backup::responses(shard).map_ok(encode).boxed()))
    }

    async fn read_events(
        &self,
        request: Request<v1::ReadEventsRequest>,
    ) -> Result<Response<v1::ReadEventsResponse>, Status> {
        let claim = check_speaker(&request, request.get_ref().hello.as_ref())?;
        let mut request = request.into_inner();
        self.network()?.check_order(request.hello.take())?;
        claim.confirm();
        let parts = self.parts()?;
        tokio::select! {
            biased;
            response = parts.watches.serve_peer(request) => Ok(Response::new(response)),
            () = parts.admission.stopped() => Err(node_unavailable("the node is stopping".to_owned())),
        }
    }

    async fn compare(
        &self,
        request: Request<v1::CompareRequest>,
    ) -> Result<Response<v1::CompareResponse>, Status> {
        let claim = check_speaker(&request, request.get_ref().hello.as_ref())?;
        let request = request.into_inner();
        self.network()?.check_comparison(request.hello)?;
        claim.confirm();
        let mut response = v1::CompareResponse::default();
        let fingerprints = self.parts()?.admin.differences.fingerprints(request.question);
        response.fingerprints = fingerprints.map_err(status_of)?;
        Ok(Response::new(response))
    }

    type FetchPluginStream = Chunks;

    async fn fetch_plugin(
        &self,
        request: Request<v1::FetchPluginRequest>,
    ) -> Result<Response<Chunks>, Status> {
        let claim = check_speaker(&request, request.get_ref().hello.as_ref())?;
        let v1::FetchPluginRequest { hello, plugin } = request.into_inner();
        self.network()?.check_order(hello)?;
        claim.confirm();
        let module = self.parts()?.plugins.module_of_plugin(&plugin).await.map_err(status_of)?;
        Ok(Response::new(self.network()?.send_module(module)))
    }

    async fn confirm_access(
        &self,
        request: Request<v1::ConfirmAccessRequest>,
    ) -> Result<Response<v1::ConfirmAccessResponse>, Status> {
        let claim = check_speaker(&request, request.get_ref().hello.as_ref())?;
        let v1::ConfirmAccessRequest { hello, version, wait_ms, .. } = request.into_inner();
        self.network()?.check_order(hello)?;
        claim.confirm();
        let wait = Duration::from_millis(wait_ms.into());
        Ok(Response::new(
            self.parts()?.admin.confirmations.confirm_access_here(version, wait).await,
        ))
    }

    async fn join(
        &self,
        request: Request<v1::JoinRequest>,
    ) -> Result<Response<v1::JoinResponse>, Status> {
        check_member(&request, request.get_ref().from.as_ref())?;
        let (_, extensions, request) = request.into_parts();
        let certified_id = match extensions.get::<Identity>() {
            Some(Identity::Node(id)) => Some(&**id),
            _ => None,
        };
        let parts = self.parts()?;
        let is_required =
            parts.requires_join_token || parts.auth.try_requires_users().map_err(status_of)?;
        let proof = JoinProof { certified_id, is_required };
        let joined = parts.admin.joins.join(request, proof).await;
        joined.map(Response::new).map_err(status_of)
    }
}

/// The node that the caller's certificate names.
fn certified<T>(request: &Request<T>) -> Option<&Arc<str>> {
    match request.extensions().get::<Identity>()? {
        Identity::Node(node) => Some(node),
        Identity::Client(_) => None,
    }
}

/// Checks a hello against the caller's certificate, and returns the claim of its connection.
fn check_speaker<T>(request: &Request<T>, hello: Option<&v1::Hello>) -> Result<Claim, Status> {
    let claimed = hello.map_or("", |hello| &hello.from);
    check_certificate(certified(request).map(|node| &**node), claimed)?;
    Ok(Claim::of(request.extensions()))
}

/// The same check for nodes that are not members yet.
fn check_member<T>(request: &Request<T>, from: Option<&v1::Member>) -> Result<(), Status> {
    let claimed = from.map_or("", |from| &from.node_id);
    check_certificate(certified(request).map(|node| &**node), claimed)
}

fn next(kv: Arc<KvFront>, scanner: Scanner) -> Option<(Arc<KvFront>, Scanner)> {
    Some((kv, scanner))
}

fn page_of(pairs: Vec<Pair>, scanner: &Scanner) -> v1::ScanShardPage {
    let pair = |Pair { key, value, version, expires_at_ms }| v1::ScannedPair {
        key,
        value,
        version,
        expires_at_ms,
    };
    v1::ScanShardPage {
        pairs: pairs.into_iter().map(pair).collect(),
        cursor: scanner.cursor(),
        position: None,
    }
}
