//! `raftkv.v1.Users`.

use std::sync::Arc;

use raft_kv_proto::{
    message,
    v1::{self, users_server::Users},
};
use raft_kv_service::{AdminFront, Caller, ServiceError};
use raft_kv_users::{Grants, Role};
use tonic::{Request, Response};

use super::{Answer, status_of};
use crate::{api::operation::users, ingress::Standing};

pub(super) struct UsersApi(pub(super) Arc<AdminFront>);

fn answer<T>(result: Result<T, ServiceError>) -> Answer<T> {
    result.map(Response::new).map_err(status_of)
}

#[raft_kv_macros::grpc_service]
impl Users for UsersApi {
    async fn who_am_i(&self, request: Request<v1::WhoAmIRequest>) -> Answer<v1::WhoAmIResponse> {
        let caller = request.extensions().get::<Caller>().copied();
        let standing = request.extensions().get::<Standing>();
        let source = standing.and_then(|standing| standing.source);
        Ok(Response::new(message!(v1::WhoAmIResponse {
            user: caller.map_or("", Caller::name).to_owned(),
            roles: Some(roles_of(caller)),
            node_id: self.0.node_id().to_owned(),
            source: source.map_or("", |source| source.name()).to_owned(),
            expires_unix_ms: standing.and_then(|standing| standing.expires_ms).unwrap_or(0),
            requires_certificates: self.0.users.requires_certificates(),
        })))
    }

    async fn list(&self, _: Request<v1::ListUsersRequest>) -> Answer<v1::UserList> {
        Ok(Response::new(self.0.users.list(false).await))
    }

    async fn export(&self, _: Request<v1::ListUsersRequest>) -> Answer<v1::UserList> {
        Ok(Response::new(users::export(&self.0).await))
    }

    async fn import(
        &self,
        request: Request<v1::ImportUsersRequest>,
    ) -> Answer<v1::ImportUsersResponse> {
        answer(users::import(&self.0, request.into_inner()).await)
    }

    async fn add(&self, request: Request<v1::AddUserRequest>) -> Answer<v1::UserChange> {
        answer(users::add(&self.0, request.into_inner()).await)
    }

    async fn grant(&self, request: Request<v1::ChangeUserRequest>) -> Answer<v1::UserChange> {
        answer(users::set_roles(&self.0, request.into_inner(), true).await)
    }

    async fn revoke(&self, request: Request<v1::ChangeUserRequest>) -> Answer<v1::UserChange> {
        answer(users::set_roles(&self.0, request.into_inner(), false).await)
    }

    async fn rotate_token(
        &self,
        request: Request<v1::RotateTokenRequest>,
    ) -> Answer<v1::UserChange> {
        answer(users::rotate(&self.0, request.into_inner()).await)
    }

    async fn revoke_token(
        &self,
        request: Request<v1::RevokeTokenRequest>,
    ) -> Answer<v1::UserChange> {
        answer(users::revoke_token(&self.0, request.into_inner()).await)
    }

    async fn remove(&self, request: Request<v1::RemoveUserRequest>) -> Answer<v1::UserChange> {
        answer(users::remove(&self.0, &request.get_ref().name).await)
    }

    async fn configure(
        &self,
        request: Request<v1::ConfigureAuthRequest>,
    ) -> Answer<v1::AuthStatus> {
        answer(users::configure(&self.0, request.into_inner()).await)
    }

    async fn confirm(&self, _: Request<v1::ConfirmAuthRequest>) -> Answer<v1::AuthStatus> {
        answer(self.0.users.confirm().await)
    }
}

/// Without a caller, the node has no users and allows everything.
fn roles_of(caller: Option<Caller>) -> v1::UserRoles {
    let roles = caller.map(Caller::roles);
    let has = |role| roles.as_ref().is_none_or(|roles| roles.allow_everywhere(role));
    let in_keyspace = |(name, Grants { read, write, backup, admin }): (&str, _)| {
        let [read, write] = [read, write]
            .map(|prefixes| if admin { vec![String::new()] } else { Vec::from_iter(prefixes) });
        let roles = message!(v1::KeyspaceRoles { read, write, backup: backup || admin, admin });
        (name.to_owned(), roles)
    };
    message!(v1::UserRoles {
        monitor: has(Role::Monitor),
        backup: has(Role::Backup),
        admin: has(Role::Admin),
        home: caller.and_then(Caller::home).as_deref().unwrap_or_default().to_owned(),
        keyspaces: roles.iter().flat_map(|roles| roles.grants()).map(in_keyspace).collect(),
    })
}
