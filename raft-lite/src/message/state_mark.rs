//! The part of a message by which replicas compare their states.

/// From a leader: its state hash at an index. From a follower: whether its own differs there.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub(crate) struct StateMark {
    #[prost(uint64, tag = "1")]
    pub(crate) index: u64,
    #[prost(fixed64, tag = "2")]
    pub(crate) hash: u64,
    #[prost(bool, tag = "3")]
    pub(crate) differs: bool,
}
