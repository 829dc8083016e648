//! Charges a caller for the bytes that one message inflates to, also if it is damaged or its call is cancelled.

use std::{sync::Arc, time::Instant};

use super::Compressed;
use crate::ingress::Account;

/// The default charges no caller.
#[derive(Default)]
pub(in crate::ingress) struct Bill {
    account: Option<Arc<Account>>,
    /// Whether it is charged only when it is dropped. A pipeline would refuse a message for that message's own debt.
    is_deferred: bool,
    inflated_bytes: usize,
    charged_bytes: usize,
}

impl Bill {
    pub(in crate::ingress) fn new(call: &Compressed, sent_bytes: usize) -> Self {
        // The bodies of other calls are charged as they arrive.
        let charged_bytes = if call.is_pipeline { 0 } else { sent_bytes };
        let (account, is_deferred) = (call.account.clone(), call.is_pipeline);
        Bill { account, is_deferred, inflated_bytes: 0, charged_bytes }
    }

    pub(super) fn add(&mut self, inflated_bytes: usize) {
        self.inflated_bytes += inflated_bytes;
        if !self.is_deferred {
            self.charge();
        }
    }

    /// Charges nothing more, because the handler has accepted the message. A pipeline then charges it itself.
    pub(in crate::ingress) fn close(&mut self) {
        self.account = None;
    }

    fn charge(&mut self) {
        if let Some(account) = &self.account
            && self.inflated_bytes > self.charged_bytes
        {
            account.charge(self.inflated_bytes - self.charged_bytes, Instant::now());
            self.charged_bytes = self.inflated_bytes;
        }
    }
}

impl Drop for Bill {
    fn drop(&mut self) {
        self.charge();
    }
}
