//! Turns the rows of `table` into handlers. A row has the name of its gRPC method, and three columns:
//!
//! - `grpc`: the request message with its fields, and the response. The message also has `timeout_ms`
//!   and `request_id`, and the response implements `grpc::admin::WithOperation`.
//! - `rest`: the method, the route, and structs with their fields for the path, the query and the JSON
//!   body, as far as the call has them.
//! - `begins`: the request, from the names that both other columns bind. `?` refuses the call.

/// Defines `add_to` for REST, and `from_grpc` and `grpc_handlers!` for gRPC.
macro_rules! operations {
    ($(
        $(#[doc = $doc:tt])+
        $name:ident {
            grpc: $message:ident { $($fields:tt)* } -> $response:ident,
            rest: $method:ident $route:tt,
                $(path: $path:ident $path_fields:tt,)?
                $(query: $query:ident $query_fields:tt,)?
                $(body: $body:ident $body_fields:tt,)?
            begins: $request:expr,
        }
    )*) => {
        use $crate::api::http as rest;

        #[derive(utoipa::OpenApi)]
        #[openapi(paths($($name),*))]
        struct Description;

        pub(in crate::api) fn add_to(routes: rest::Routes) -> rest::Routes {
            routes.describe::<Description>()
                $(.serve($crate::api::operation::row::method!($method), $route, $name))*
        }

        $(
            $(#[doc = $doc])+
            #[utoipa::path(
                $method, path = $route, tag = "admin",
                params($($path,)? $($query,)? rest::Terms),
                $(request_body = $body,)?
                responses((status = 200, body = OperationView), (status = 202, body = OperationView))
            )]
            async fn $name(
                admin: rest::AtAdmin,
                $(rest::InPath($path $path_fields): rest::InPath<$path>,)?
                terms: rest::Terms,
                $(rest::InQuery($query $query_fields): rest::InQuery<$query>,)?
                $(rest::Sent($body $body_fields): rest::Sent<$body>,)?
            ) -> rest::Answer {
                rest::carry_out(&admin, $request, terms).await
            }
        )*

        /// The request in each message, with its `timeout_ms` and `request_id`.
        pub(in crate::api) mod from_grpc {
            use raft_kv_proto::v1;

            use super::*;

            $(pub(in crate::api) fn $name(
                v1::$message { $($fields)*, timeout_ms, request_id, .. }: v1::$message,
            ) -> Result<(Request, u64, u64), raft_kv_service::ServiceError> {
                Ok(($request, timeout_ms, request_id))
            })*
        }

        /// Methods for `impl Admin`. `grpc_service` does not look into macros, so these have the
        /// form that it would give them.
        macro_rules! grpc_handlers {
            () => {$(
                fn $name<'api, 'call>(
                    &'api self,
                    message: Request<v1::$message>,
                ) -> futures::future::BoxFuture<'call, Answer<v1::$response>>
                where
                    'api: 'call,
                    Self: 'call,
                {
                    fn boxed(
                        api: &AdminApi,
                        message: Request<v1::$message>,
                    ) -> futures::future::BoxFuture<'_, Answer<v1::$response>> {
                        Box::pin(async move {
                            let own = own_ids(&message);
                            let read = operation::table::from_grpc::$name(message.into_inner());
                            let (request, timeout_ms, request_id) = read.map_err(status_of)?;
                            api.carry_out(request, timeout_ms, own(request_id)).await.map(answer)
                        })
                    }
                    boxed(self, message)
                }
            )*};
        }

        pub(in crate::api) use grpc_handlers;
    };
}

/// The method that `utoipa::path` writes in lower case.
macro_rules! method {
    (post) => {
        utoipa::openapi::path::HttpMethod::Post
    };
    (delete) => {
        utoipa::openapi::path::HttpMethod::Delete
    };
}

pub(super) use {method, operations};
