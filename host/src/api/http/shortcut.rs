//! Takes the usual calls of methods and keys straight to their endpoints. The router would match, decode and copy
//! the parts of the path, which these handlers read themselves.

use axum::{body::HttpBody, extract::Request, response::Response};
use futures::FutureExt;
use http::{Method, header};
use utoipa::openapi::path::HttpMethod::{Get, Post, Put};

use super::{
    Fronts,
    objects::METHOD_PATH,
    routes::{Endpoint, Routes},
};

/// The router has the same endpoints.
pub(in crate::api) struct UsualCalls {
    fronts: Fronts,
    read: Endpoint,
    call: Endpoint,
    get: Endpoint,
    put: Endpoint,
}

impl UsualCalls {
    pub(super) fn new(routes: &Routes, fronts: Fronts) -> Self {
        let [read, call, get, put] =
            [(Get, METHOD_PATH), (Post, METHOD_PATH), (Get, "/kv/{key}"), (Put, "/kv/{key}")]
                .map(|(method, path)| routes.endpoint(&method, path));
        UsualCalls { fronts, read, call, get, put }
    }

    pub(in crate::api) fn endpoint_of(&self, request: &Request) -> Option<&Endpoint> {
        let path = request.uri().path();
        let is_method = || {
            let parts = path.strip_prefix("/objects/").and_then(|rest| rest.split_once('/'));
            parts.is_some_and(|(key, name)| {
                !key.is_empty() && !name.is_empty() && !name.contains('/')
            })
        };
        match *request.method() {
            Method::GET if path.starts_with("/kv/") => Some(&self.get),
            Method::PUT if path.starts_with("/kv/") => Some(&self.put),
            Method::GET if is_method() => Some(&self.read),
            Method::POST if is_method() => Some(&self.call),
            _ => None,
        }
    }

    pub(in crate::api) fn serve(
        &self,
        endpoint: &Endpoint,
        request: Request,
    ) -> impl Future<Output = Response> + use<> {
        endpoint.serve(self.fronts.clone(), request).map(|mut response| {
            // As the router does: the layers around a body hide its length.
            if let Some(length) = response.body().size_hint().exact() {
                response.headers_mut().entry(header::CONTENT_LENGTH).or_insert(length.into());
            }
            response
        })
    }
}
