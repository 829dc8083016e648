//! Members, status and alarms. Every node is a member, since every node serves every keyspace.

use raft_kv_plugin_etcd::protocol::{Alarm, Reply, Request};
use raft_kv_service::{ClusterMember, Consistency};
use raft_kv_users::Role;
use tonic::Status;

use crate::{
    Door,
    api::{self, AlarmType, alarm_request::AlarmAction},
    error,
    store::{Effect, Store},
};

/// The version of etcd that is reported. kubeadm demands 3.5.24. kube-apiserver relies on progress requests
/// from 3.5.13 on, and decides nothing else by the version (`feature_support_checker.go`).
pub const VERSION: &str = "3.5.33";

pub(crate) fn members(store: &Store, door: &dyn Door) -> api::MemberListResponse {
    let member = |node: ClusterMember| {
        let urls = vec![door.client_url(&node.address)];
        let (id, name) = (node.number.0, node.node_id);
        api::Member { id, name, peer_ur_ls: urls.clone(), client_ur_ls: urls }
    };
    let members = store.front.routing.members().into_iter().map(member).collect();
    api::MemberListResponse { header: store.header(0), members }
}

/// The members with an alarm: those that clients have raised, and this node while the keyspace or its disk is full.
pub(crate) fn alarmed(store: &Store, mut raised: Vec<u64>) -> Vec<u64> {
    let own = store.front.routing.node_number().0;
    if store.is_full() && !raised.contains(&own) {
        raised.push(own);
    }
    raised
}

/// The only alarm is `NOSPACE`.
pub(crate) async fn alarms(
    store: &Store,
    request: api::AlarmRequest,
) -> Result<api::AlarmResponse, Status> {
    let reply = match (request.action(), request.alarm()) {
        (AlarmAction::Activate, AlarmType::Corrupt) => return Err(error::unimplemented()),
        (AlarmAction::Get, AlarmType::None | AlarmType::Nospace) => {
            let mut reply = store.query(&Request::Status(()), Consistency::Linearizable).await?;
            reply.alarms = alarmed(store, reply.alarms);
            reply
        }
        (action, AlarmType::Nospace) => {
            store.check_all_keys(Role::Write)?;
            let alarm =
                Alarm { member: request.member_id, is_raised: action == AlarmAction::Activate };
            store.apply(&Request::Alarm(alarm), Effect::MakesRoom).await?
        }
        _ => Reply::default(),
    };
    let alarm = |member_id| api::AlarmMember { member_id, alarm: AlarmType::Nospace.into() };
    let alarms = reply.alarms.into_iter().map(alarm).collect();
    Ok(api::AlarmResponse { header: store.header(reply.revision), alarms })
}

/// As in etcd, this needs no leader.
pub(crate) async fn status(store: &Store) -> Result<api::StatusResponse, Status> {
    let reply = store.query_serializable(&Request::Status(())).await?;
    let routing = &store.front.routing;
    let (raft_term, index) = routing.term_and_index(&store.route).unwrap_or_default();
    let leader = routing.leader_of(&store.route).filter(|_| routing.has_leader(&store.route));
    let leader = leader.map_or(0, |node| node.0);
    let no_leader = (leader == 0).then(|| error::no_leader().message().to_owned());
    let bad_config = Some(reply.config_error).filter(|error| !error.is_empty());
    let alarms = alarmed(store, reply.alarms).into_iter();
    let alarms = alarms.map(|member| format!("memberID:{member} alarm:NOSPACE "));
    Ok(api::StatusResponse {
        header: store.header(reply.revision),
        version: VERSION.to_owned(),
        db_size: reply.bytes.cast_signed(),
        db_size_in_use: reply.bytes.cast_signed(),
        leader,
        raft_index: index,
        raft_applied_index: index,
        raft_term,
        errors: no_leader.into_iter().chain(alarms).chain(bad_config).collect(),
    })
}
