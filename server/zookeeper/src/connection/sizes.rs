//! Memory that a connection holds.

use super::{OpenRequest, ZooKeeperClientConnection};
use crate::request::RequestWork;
use oarlock_node::core::request::{RequestResult, ZnodeRequest};
use oarlock_types::tree::TreeOp;

/// Returns the memory of a request's list of operations or paths, which may be many times its frame.
pub(super) fn list_bytes(work: &RequestWork) -> usize {
    match work {
        RequestWork::Write(TreeOp::Multi(ops)) => size_of_val(&ops[..]),
        RequestWork::Znodes(ZnodeRequest::MultiRead(reads)) => size_of_val(&reads[..]),
        RequestWork::Znodes(ZnodeRequest::SetWatches { watches, .. }) => size_of_val(&watches[..]),
        _ => 0,
    }
}

impl ZooKeeperClientConnection {
    /// Bytes of output that were not taken yet.
    pub fn output_bytes(&self) -> usize {
        self.output.len()
    }

    /// Memory of that output, in bytes.
    pub(crate) fn output_capacity(&self) -> usize {
        self.output.capacity()
    }

    /// Number of requests without a reply.
    pub(crate) fn open_requests(&self) -> usize {
        self.waiting.len() + self.submitted.len()
    }

    /// Returns true if some of them are not submitted yet.
    pub(crate) fn has_waiting_requests(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Memory of the requests without a reply, in bytes.
    pub(crate) fn request_bytes(&self) -> usize {
        self.open_bytes + self.open_requests() * size_of::<(OpenRequest, RequestResult)>()
    }

    /// Frees the unused room in the queues.
    pub(crate) fn shrink(&mut self) {
        self.waiting.shrink_to_fit();
        self.submitted.shrink_to_fit();
    }
}
