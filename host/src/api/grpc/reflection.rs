//! gRPC reflection: the node's services, and those of the plugins in the keyspaces that the caller may read.

use std::sync::{Arc, LazyLock};

use axum::{
    Router,
    extract::{Request, State},
    response::Response,
    routing::post,
};
use futures::{StreamExt, stream};
use prost_reflect::{DescriptorPool, FileDescriptor};
use raft_kv_interface::generate::protobuf::{self, keyspace_of, service_names};
use raft_kv_service::{CallOptions, ServiceError};
use raft_kv_users::Role;
use tonic::Status;
use tonic_reflection::pb::{
    v1::{
        self, server_reflection_request::MessageRequest,
        server_reflection_response::MessageResponse,
    },
    v1alpha,
};

use super::{
    framing::{self, Messages},
    standard::NAME_BYTES,
    status::status_of,
};
use crate::{api::Parts, ingress};

/// A plugin's file is `raftkv/ks/KEYSPACE.proto`.
const FOLDER: &str = "raftkv/ks/";

/// Decoded at the first call, since that would take a fifth of a node's start.
static OWN: LazyLock<DescriptorPool> = LazyLock::new(|| {
    let sets = [
        raft_kv_proto::v1::FILE_DESCRIPTOR_SET,
        tonic_health::pb::FILE_DESCRIPTOR_SET,
        v1::FILE_DESCRIPTOR_SET,
        v1alpha::FILE_DESCRIPTOR_SET,
    ];
    DescriptorPool::decode(&sets.concat()[..]).expect("the compiled descriptors are valid")
});

/// Whether this is the full name of one of the node's own services.
pub(super) fn is_own_service(name: &str) -> bool {
    OWN.get_service_by_name(name).is_some()
}

/// Adds both versions, whose messages are alike. There are no `parts` before bootstrap.
pub(super) fn add_to(router: Router, parts: Option<&Arc<Parts>>) -> Router {
    ["v1", "v1alpha"].into_iter().fold(router, |router, version| {
        let path = format!("/grpc.reflection.{version}.ServerReflection/ServerReflectionInfo");
        router.route(&path, post(serve).with_state(parts.cloned()))
    })
}

async fn serve(State(parts): State<Option<Arc<Parts>>>, request: Request) -> Response {
    let view = View { parts, call: ingress::call_of(request.extensions()) };
    let requests = Messages::<v1::ServerReflectionRequest>::new(request.into_body(), NAME_BYTES);
    framing::response(stream::try_unfold((view, requests), |(view, mut requests)| async move {
        let Some(request) = requests.next().await.transpose()? else { return Ok(None) };
        let response = v1::ServerReflectionResponse {
            valid_host: request.host.clone(),
            message_response: Some(view.answer(request.message_request.clone()).await?),
            original_request: Some(request),
        };
        let (mut frame, _) = framing::frame([&response]);
        if let Some(parts) = &view.parts {
            frame = parts.admission.answers().hold(frame);
        }
        Ok(Some((frame, (view, requests))))
    }))
}

/// What one caller sees.
struct View {
    parts: Option<Arc<Parts>>,
    call: CallOptions,
}

impl View {
    async fn answer(&self, request: Option<MessageRequest>) -> Result<MessageResponse, Status> {
        let (file, name) = match request {
            Some(MessageRequest::ListServices(_)) => {
                let names = self.services().await.into_iter();
                let service = names.map(|name| v1::ServiceResponse { name }).collect();
                return Ok(MessageResponse::ListServicesResponse(v1::ListServiceResponse {
                    service,
                }));
            }
            Some(MessageRequest::FileByFilename(name)) => {
                let keyspace = name.strip_prefix(FOLDER).and_then(|it| it.strip_suffix(".proto"));
                (self.pool(keyspace.map(str::to_owned)).await?.get_file_by_name(&name), name)
            }
            Some(MessageRequest::FileContainingSymbol(name)) => {
                let keyspace = keyspace_of(&name).map(|(keyspace, _)| keyspace);
                (file_with(&self.pool(keyspace).await?, &name), name)
            }
            Some(MessageRequest::AllExtensionNumbersOfType(_)) => {
                return Ok(MessageResponse::AllExtensionNumbersResponse(Default::default()));
            }
            Some(MessageRequest::FileContainingExtension(_)) => {
                return Err(Status::not_found("no message has extensions"));
            }
            None => return Err(Status::invalid_argument("the request asks for nothing")),
        };
        let file =
            file.ok_or_else(|| Status::not_found(format!("{name:.300} is not known here")))?;
        let file_descriptor_proto = vec![file.encode_to_vec()];
        let files = v1::FileDescriptorResponse { file_descriptor_proto };
        Ok(MessageResponse::FileDescriptorResponse(files))
    }

    fn may_read(&self, keyspace: &str) -> Result<(), ServiceError> {
        self.call.caller.map_or(Ok(()), |caller| caller.check_key(keyspace, Role::Read, b""))
    }

    async fn services(&self) -> Vec<String> {
        let mut names = Vec::from_iter(OWN.services().map(|one| one.full_name().to_owned()));
        let Some(parts) = &self.parts else { return names };
        let spaces = Vec::from_iter(parts.routing.table().keyspaces().cloned());
        for space in spaces {
            if self.may_read(&space.name).is_ok()
                && let Some(keyspace) = parts.routing.keyspace_named(&space.name)
                && let Ok((name, described)) =
                    parts.objects.describe(None, CallOptions { keyspace, ..self.call }).await
            {
                names.extend(service_names(&described.interface, &name));
            }
        }
        names
    }

    /// The descriptors of a keyspace's plugin, or else the node's own.
    async fn pool(&self, keyspace: Option<String>) -> Result<DescriptorPool, Status> {
        let Some((parts, name)) = self.parts.as_ref().zip(keyspace) else { return Ok(OWN.clone()) };
        self.may_read(&name).map_err(status_of)?;
        let keyspace = match parts.routing.keyspace_named(&name) {
            Some(keyspace) => keyspace,
            None => parts.router.find_keyspace(&name, None).await.map_err(status_of)?,
        };
        let call = CallOptions { keyspace, ..self.call };
        let (_, described) = parts.objects.describe(None, call).await.map_err(status_of)?;
        // Parsed from the text, so that it is what `raft-kv-plugin generate` writes.
        let build = move || {
            let text = protobuf::file(&described.interface, &name);
            let file = protox_parse::parse(&format!("{FOLDER}{name}.proto"), &text);
            let mut pool = DescriptorPool::new();
            pool.add_file_descriptor_proto(file.map_err(|error| error.to_string())?)
                .map_err(|error| error.to_string())?;
            Ok::<_, String>(pool)
        };
        let built = parts.objects.aside(call, build).await;
        built.and_then(|pool| pool.map_err(ServiceError::Internal)).map_err(status_of)
    }
}

/// The file that declares a service, a type, or a member of one.
fn file_with(pool: &DescriptorPool, symbol: &str) -> Option<FileDescriptor> {
    let find = |name: &str, member: Option<&str>| {
        if let Some(service) = pool.get_service_by_name(name) {
            let has = |name| service.methods().any(|method| method.name() == name);
            return member.is_none_or(has).then(|| service.parent_file());
        }
        if let Some(message) = pool.get_message_by_name(name) {
            let is_oneof = |name| message.oneofs().any(|oneof| oneof.name() == name);
            let has = |name| message.get_field_by_name(name).is_some() || is_oneof(name);
            return member.is_none_or(has).then(|| message.parent_file());
        }
        let known = pool.get_enum_by_name(name)?;
        member
            .is_none_or(|name| known.get_value_by_name(name).is_some())
            .then(|| known.parent_file())
    };
    let (owner, member) = symbol.rsplit_once('.')?;
    find(symbol, None).or_else(|| find(owner, Some(member)))
}
