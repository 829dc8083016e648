//! How nodes, clients and tools pace their calls: back-off between retries, and a rate limiter.

#![forbid(unsafe_code)]

mod backoff;
mod token_bucket;

pub use backoff::Backoff;
pub use token_bucket::TokenBucket;
