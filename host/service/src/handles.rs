//! Constructs the parts that reach shards and meta.

use std::sync::Arc;

use super::{
    Admission, LocalNode, MetaWatch, Routing, gate::Gate, meta_client::MetaClient,
    out_of_fuel::FuelAdviser, proposals::Proposals, reads::Reads,
};

/// Like [`LocalNode`], one layer up: a part takes the handles that it needs when it is constructed.
pub(super) struct Handles {
    pub(super) meta: Arc<MetaWatch>,
    pub(super) routing: Arc<Routing>,
    pub(super) admission: Arc<Admission>,
    pub(super) gate: Arc<Gate>,
    pub(super) proposals: Arc<Proposals>,
    pub(super) reads: Arc<Reads>,
    pub(super) meta_client: Arc<MetaClient>,
    pub(super) fuel: Arc<FuelAdviser>,
}

impl Handles {
    /// Also installs the gate in the node's Raft.
    pub(super) fn new(
        node: &LocalNode,
        meta: Arc<MetaWatch>,
        routing: Arc<Routing>,
        admission: Arc<Admission>,
    ) -> Self {
        let proposals =
            Arc::new(Proposals::new(node, Arc::clone(&routing), Arc::clone(&admission)));
        let reads =
            Reads::new(node, Arc::clone(&routing), Arc::clone(&admission), Arc::clone(&proposals));
        let meta_client = MetaClient::new(
            node,
            Arc::clone(&meta),
            Arc::clone(&routing),
            Arc::clone(&admission),
            Arc::clone(&proposals),
        );
        Handles {
            gate: Gate::install(node),
            reads: Arc::new(reads),
            meta_client: Arc::new(meta_client),
            fuel: Arc::new(FuelAdviser::new(Arc::clone(&meta), Arc::clone(&routing))),
            meta,
            routing,
            admission,
            proposals,
        }
    }
}
