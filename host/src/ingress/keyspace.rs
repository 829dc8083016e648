//! Selects a request's keyspace. Roles go by its name; behind the entrance only its id counts.
//!
//! Handlers see the path without `/ks/{keyspace}`. A request for `default` allocates nothing here.

use std::sync::Arc;

use axum::body::Body;
use futures::{FutureExt, future::Either};
use http::{Extensions, HeaderMap, HeaderName, Request, Uri};
use raft_kv_interface::generate::protobuf::keyspace_of;
use raft_kv_proto::keyspace::{
    DEFAULT_KEYSPACE, KEYSPACE_ID_METADATA, KEYSPACE_METADATA, MAKES_ROOM_METADATA,
    check_keyspace_name,
};
use raft_kv_service::{CallOptions, Caller, KeyspaceId, ServiceError, with_keyspace};
use raft_lite::Tenant;

use super::{
    class::{Class, Kind, Scope, split_keyspace},
    refusal::Refusal,
    stack::{Answering, Handlers, Member},
};

static NAME: HeaderName = HeaderName::from_static(KEYSPACE_METADATA);
static ID: HeaderName = HeaderName::from_static(KEYSPACE_ID_METADATA);
static MAKES_ROOM: HeaderName = HeaderName::from_static(MAKES_ROOM_METADATA);

/// Marks a request whose caller says that it frees space.
#[derive(Clone)]
struct MakesRoom;

/// Marks a request whose path began with `/ks/{keyspace}`.
#[derive(Clone)]
pub(crate) struct KeyspaceInPath;

/// The options that the entrance has attached to a request.
pub(crate) fn call_of(extensions: &Extensions) -> CallOptions {
    CallOptions {
        caller: extensions.get().copied(),
        keyspace: extensions.get().copied().unwrap_or_default(),
        makes_room: extensions.get::<MakesRoom>().is_some(),
        ..CallOptions::default()
    }
}

/// The keyspace that a request asks for.
#[derive(Clone, Default)]
pub(super) struct Selection {
    name: Option<Arc<str>>,
    id: Option<KeyspaceId>,
}

impl Selection {
    /// Reads the path and the headers of a request that acts on a keyspace.
    pub(super) fn of(class: Class, head: &mut Request<()>) -> Result<Self, ServiceError> {
        if class.scope == Scope::Cluster {
            return Ok(Self::default());
        }
        let in_path = take_prefix(head)?;
        if class.scope == Scope::Any {
            return Ok(Self::default());
        }
        let name = match (in_path, single(head.headers(), &NAME)?) {
            (Some(path), Some(header)) if *path != *header => {
                return Err(invalid(&NAME, "absent, or the keyspace that the path names"));
            }
            (path, header) => path.or_else(|| header.map(Arc::from)),
        };
        // The metadata comes first, so that one set of stubs serves all keyspaces of a plugin.
        let name = name.or_else(|| Some(keyspace_of(head.uri().path().get(1..)?)?.0.into()));
        let checked = name.as_deref().map_or(Ok(()), check_keyspace_name);
        checked
            .map_err(|message| ServiceError::invalid("keyspace", "a keyspace's name", &message))?;
        let id = single(head.headers(), &ID)?.map(|id| id.parse().map(KeyspaceId)).transpose();
        let id = id.map_err(|_| invalid(&ID, "a keyspace's id, in decimal"))?;
        match single(head.headers(), &MAKES_ROOM)? {
            None | Some("0" | "false") => {}
            Some("1" | "true") => _ = head.extensions_mut().insert(MakesRoom),
            Some(_) => return Err(invalid(&MAKES_ROOM, "1 or 0")),
        }
        Ok(Selection { name, id })
    }

    /// Takes the keyspace that the request's port is bound to.
    pub(super) fn bind(&mut self, class: Class, bound: &Arc<str>) -> Result<(), ServiceError> {
        if self.name.as_ref().is_some_and(|name| name != bound) {
            return Err(invalid(&NAME, "absent, or the keyspace that this port serves"));
        }
        self.name = (class.scope == Scope::Keyspace).then(|| Arc::clone(bound));
        Ok(())
    }

    /// Takes the user's home keyspace, if the request needs a keyspace and names none.
    pub(super) fn or_home_of(&mut self, class: Class, caller: Caller) {
        if self.name.is_none() && class.scope == Scope::Keyspace {
            self.name = caller.home();
        }
    }

    pub(super) fn name(&self) -> &str {
        self.name.as_deref().unwrap_or(DEFAULT_KEYSPACE)
    }

    pub(super) fn is_default(&self) -> bool {
        self.name() == DEFAULT_KEYSPACE
    }

    /// The keyspace's share of `max-watches`. Watches do not end by themselves, so `default` is held to a
    /// share as soon as another keyspace exists, and not only once that asks.
    pub(super) fn tenant(&self, member: Option<&Member>) -> Tenant {
        let shared = member.filter(|member| member.routing.table().keyspaces().nth(1).is_some());
        let id = shared.and_then(|member| member.routing.keyspace_named(self.name()));
        id.map_or(Tenant::DEFAULT, |KeyspaceId(id)| Tenant(id + 1))
    }

    /// Gives a request its keyspace's id, and passes it to the handlers.
    pub(super) fn serve<H: Handlers>(
        self,
        class: Class,
        member: Option<&Member>,
        request: Request<Body>,
        handlers: &mut H,
    ) -> Either<H::Future, Answering> {
        let fits = |id: &KeyspaceId| self.id.is_none_or(|expected| expected == *id);
        let Some(member) = member.filter(|_| !(self.is_default() && fits(&KeyspaceId::DEFAULT)))
        else {
            return Either::Left(handlers.call(request));
        };
        let known = member.routing.keyspace_named(self.name()).filter(fits);
        let binds = class.kind == Kind::Routing && self.id.is_none();
        if let Some(id) = known.filter(|_| !binds) {
            return Either::Right(serve_in(id, request, handlers));
        }
        let (router, mut handlers) = (Arc::clone(&member.router), handlers.clone());
        let serving = async move {
            let found = match known {
                Some(id) => router.confirm_keyspace(self.name(), id).await,
                None => router.find_keyspace(self.name(), self.id).await,
            };
            match found {
                Ok(id) => serve_in(id, request, &mut handlers).await,
                Err(error) => {
                    let (response, draining) = Refusal::from(error).answer(class, request);
                    draining.await;
                    Ok(response)
                }
            }
        };
        Either::Right(serving.boxed())
    }
}

fn serve_in<H: Handlers>(
    id: KeyspaceId,
    mut request: Request<Body>,
    handlers: &mut H,
) -> Answering {
    request.extensions_mut().insert(id);
    with_keyspace(id, handlers.call(request)).boxed()
}

/// Removes `/ks/{keyspace}` from the path, and returns the name.
fn take_prefix(head: &mut Request<()>) -> Result<Option<Arc<str>>, ServiceError> {
    let uri = head.uri();
    let split = uri.path_and_query().and_then(|target| split_keyspace(target.as_str()));
    let Some((name, rest)) = split else { return Ok(None) };
    let (name, mut parts) = (Arc::from(name), uri.clone().into_parts());
    let broken = |error: http::Error| ServiceError::Internal(error.to_string());
    parts.path_and_query = Some(rest.parse().map_err(http::Error::from).map_err(broken)?);
    *head.uri_mut() = Uri::from_parts(parts).map_err(http::Error::from).map_err(broken)?;
    head.extensions_mut().insert(KeyspaceInPath);
    Ok(Some(name))
}

fn single<'a>(headers: &'a HeaderMap, name: &HeaderName) -> Result<Option<&'a str>, ServiceError> {
    let mut values = headers.get_all(name).iter().map(|value| value.to_str());
    match (values.next(), values.next()) {
        (None, _) => Ok(None),
        (Some(Ok(text)), None) => Ok(Some(text)),
        _ => Err(invalid(name, "sent once, in ASCII")),
    }
}

fn invalid(header: &HeaderName, limit: &str) -> ServiceError {
    ServiceError::invalid(header.as_str(), limit, &format!("the header {header} has to be {limit}"))
}
