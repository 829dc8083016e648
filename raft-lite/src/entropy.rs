//! Random bytes that a leader puts into its entries, so that all replicas draw the same numbers.

use std::{fmt, sync::Arc};

/// The source of [`Entry::entropy`](crate::Entry::entropy). The default one gives none.
#[derive(Clone)]
pub struct Entropy(Arc<dyn Fn() -> Option<[u8; 16]> + Send + Sync>);

impl Entropy {
    /// `draw` is called on a worker for each entry of commands and each structural one. It must not block.
    pub fn new(draw: impl Fn() -> Option<[u8; 16]> + Send + Sync + 'static) -> Self {
        Entropy(Arc::new(draw))
    }

    pub(crate) fn draw(&self) -> Option<[u8; 16]> {
        (self.0)()
    }
}

impl Default for Entropy {
    fn default() -> Self {
        Entropy::new(|| None)
    }
}

impl fmt::Debug for Entropy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Entropy").finish_non_exhaustive()
    }
}
