//! The test node's calls that begin an operation. It implements those that tests use.

use raft_kv_proto::{operation_calls, v1};
use tonic::{Request, Response, Status};

pub type Answer<T> = Result<Response<T>, Status>;

macro_rules! begins {
    ($(#[$doc:meta] $name:ident = $method:ident($request:ident) -> $response:ident $fields:tt)*) => {
        pub trait Begins {
            $(fn $method(&self, _: Request<v1::$request>) -> Answer<v1::$response> {
                Err(Status::unimplemented(stringify!($name)))
            })*
        }
    };
}

operation_calls!(begins);

/// Methods for `impl Admin` that call [`Begins`], with the signature that `async_trait` gives them.
macro_rules! forward {
    ($(#[$doc:meta] $name:ident = $method:ident($request:ident) -> $response:ident $fields:tt)*) => {$(
        fn $method<'node, 'call>(
            &'node self,
            request: Request<v1::$request>,
        ) -> std::pin::Pin<Box<dyn Future<Output = Answer<v1::$response>> + Send + 'call>>
        where
            'node: 'call,
            Self: 'call,
        {
            Box::pin(async move { Begins::$method(self, request) })
        }
    )*};
}

pub(super) use forward;
