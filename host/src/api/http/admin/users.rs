//! `/admin/user` and `/admin/auth`: the cluster's users, and how the nodes check them.

mod bodies;

use axum::{
    Json,
    extract::{Request, State},
    response::{IntoResponse, Response},
};
use raft_kv_proto::{message, v1};
use utoipa::openapi::path::HttpMethod::{Delete, Get, Post, Put};

use super::request::{InPath, Sent};
use crate::api::{
    http::{Answer, AtAdmin, Routes, body, json},
    operation::users,
};
use bodies::{
    AuthStatus, ConfigureAuth, ImportUsers, ImportedUsers, NewToken, NewUser, RoleChange,
    UserChange, UserList,
};

pub(super) use bodies::Confirmation;

/// An export of the most users fits.
const MAX_IMPORT_BYTES: usize = 16 << 20;

#[derive(utoipa::OpenApi)]
#[openapi(paths(
    list_users,
    add_user,
    remove_user,
    grant_roles,
    revoke_roles,
    rotate_token,
    revoke_token,
    finish_rotation,
    confirm_auth,
    configure_auth,
    export_users,
    import_users,
))]
struct Description;

pub(super) fn add_to(routes: Routes) -> Routes {
    routes
        .describe::<Description>()
        .serve(Get, "/admin/user", list_users)
        .serve(Post, "/admin/user/{name}", add_user)
        .serve(Delete, "/admin/user/{name}", remove_user)
        .serve(Post, "/admin/user/{name}/grant", grant_roles)
        .serve(Post, "/admin/user/{name}/revoke", revoke_roles)
        .serve(Post, "/admin/user/{name}/token", rotate_token)
        .serve(Delete, "/admin/user/{name}/token/{id}", revoke_token)
        .serve(Post, "/admin/user/{name}/finish-rotation", finish_rotation)
        .serve(Get, "/admin/auth", confirm_auth)
        .serve(Put, "/admin/auth", configure_auth)
        .serve(Get, "/admin/auth/users", export_users)
        .serve(Post, "/admin/auth/users", import_users)
}

fn changed(change: v1::UserChange) -> Response {
    Json(UserChange::from(change)).into_response()
}

/// Lists the cluster's users, without the hashes of their tokens.
#[utoipa::path(get, path = "/admin/user", tag = "admin", responses((status = 200, body = UserList)))]
async fn list_users(State(admin): AtAdmin) -> Answer {
    Ok(Json(UserList::from(admin.users.list(false).await)).into_response())
}

/// Adds a user. The caller makes its token, and sends the hash.
#[utoipa::path(
    post, path = "/admin/user/{name}", tag = "admin",
    params(("name" = String, Path)), request_body = NewUser,
    responses((status = 200, body = UserChange))
)]
async fn add_user(
    State(admin): AtAdmin,
    InPath(name): InPath<String>,
    Sent(user): Sent<NewUser>,
) -> Answer {
    Ok(changed(users::add(&admin, user.into_request(name)).await?))
}

/// Removes a user. The nodes go on ignoring its name in their files. A repeat succeeds.
#[utoipa::path(
    delete, path = "/admin/user/{name}", tag = "admin",
    params(("name" = String, Path)),
    responses((status = 200, body = UserChange))
)]
async fn remove_user(State(admin): AtAdmin, InPath(name): InPath<String>) -> Answer {
    Ok(changed(users::remove(&admin, &name).await?))
}

/// Adds roles and certificate names to a user, and sets its home if one is given.
#[utoipa::path(
    post, path = "/admin/user/{name}/grant", tag = "admin",
    params(("name" = String, Path)), request_body = RoleChange,
    responses((status = 200, body = UserChange))
)]
async fn grant_roles(
    State(admin): AtAdmin,
    InPath(name): InPath<String>,
    Sent(roles): Sent<RoleChange>,
) -> Answer {
    Ok(changed(users::set_roles(&admin, roles.into_request(name), true).await?))
}

/// Removes roles, certificate names and the home from a user.
///
/// The request is refused, and changes nothing, if the user lacks one of them, or keeps a wider role that
/// covers one.
#[utoipa::path(
    post, path = "/admin/user/{name}/revoke", tag = "admin",
    params(("name" = String, Path)), request_body = RoleChange,
    responses((status = 200, body = UserChange))
)]
async fn revoke_roles(
    State(admin): AtAdmin,
    InPath(name): InPath<String>,
    Sent(roles): Sent<RoleChange>,
) -> Answer {
    Ok(changed(users::set_roles(&admin, roles.into_request(name), false).await?))
}

/// Gives a user a new token. The others end at once, unless the request keeps them.
#[utoipa::path(
    post, path = "/admin/user/{name}/token", tag = "admin",
    params(("name" = String, Path)), request_body = NewToken,
    responses((status = 200, body = UserChange))
)]
async fn rotate_token(
    State(admin): AtAdmin,
    InPath(name): InPath<String>,
    Sent(token): Sent<NewToken>,
) -> Answer {
    Ok(changed(users::rotate(&admin, token.into_request(name)).await?))
}

/// Removes one token of a user.
#[utoipa::path(
    delete, path = "/admin/user/{name}/token/{id}", tag = "admin",
    params(("name" = String, Path), ("id" = u32, Path)),
    responses((status = 200, body = UserChange))
)]
async fn revoke_token(State(admin): AtAdmin, InPath((name, id)): InPath<(String, u32)>) -> Answer {
    Ok(changed(users::revoke_token(&admin, message!(v1::RevokeTokenRequest { name, id })).await?))
}

/// Removes all tokens of a user but the newest.
#[utoipa::path(
    post, path = "/admin/user/{name}/finish-rotation", tag = "admin",
    params(("name" = String, Path)),
    responses((status = 200, body = UserChange))
)]
async fn finish_rotation(State(admin): AtAdmin, InPath(name): InPath<String>) -> Answer {
    let request = message!(v1::RevokeTokenRequest { name, all_but_newest: true });
    Ok(changed(users::revoke_token(&admin, request).await?))
}

/// Shows the settings, and asks all nodes whether they enforce every change of users and grants so far.
#[utoipa::path(get, path = "/admin/auth", tag = "admin", responses((status = 200, body = AuthStatus)))]
async fn confirm_auth(State(admin): AtAdmin) -> Answer {
    Ok(Json(AuthStatus::from(admin.users.confirm().await?)).into_response())
}

/// Changes the settings that are given.
#[utoipa::path(
    put, path = "/admin/auth", tag = "admin", request_body = ConfigureAuth,
    responses((status = 200, body = AuthStatus))
)]
async fn configure_auth(State(admin): AtAdmin, Sent(settings): Sent<ConfigureAuth>) -> Answer {
    Ok(Json(AuthStatus::from(users::configure(&admin, settings.into()).await?)).into_response())
}

/// Lists the cluster's users with the hashes of their tokens.
#[utoipa::path(
    get, path = "/admin/auth/users", tag = "admin",
    responses((status = 200, body = UserList))
)]
async fn export_users(State(admin): AtAdmin) -> Answer {
    Ok(Json(UserList::from(users::export(&admin).await)).into_response())
}

/// Adds many users atomically. Users that the request does not name stay.
#[utoipa::path(
    post, path = "/admin/auth/users", tag = "admin", request_body = ImportUsers,
    responses((status = 200, body = ImportedUsers))
)]
async fn import_users(State(admin): AtAdmin, request: Request) -> Answer {
    let bytes = body::read(request.into_body(), "body", MAX_IMPORT_BYTES, None).await?;
    let import: ImportUsers = json::parse(&json::utf8(&bytes)?)?;
    Ok(Json(ImportedUsers::from(users::import(&admin, import.into()).await?)).into_response())
}
