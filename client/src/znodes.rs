//! Znodes for operators' tools. Applications use a client of ZooKeeper.

use crate::{Client, Result, rpc};
use oarlock_proto::v1;

impl Client {
    /// Says whether a path is a znode.
    pub async fn find_znode(&self, request: v1::FindZnodeRequest) -> Result<v1::FindZnodeResponse> {
        self.call(true, |connection| rpc::znodes::find(connection, request.clone())).await
    }

    /// Reads a znode, and a page of its children.
    pub async fn list_znodes(&self, request: v1::ListZnodesRequest) -> Result<v1::ListZnodesResponse> {
        self.call(true, |connection| rpc::znodes::list(connection, request.clone())).await
    }

    /// Reads a page of the changes of a znode and its descendants.
    pub async fn znode_history(&self, request: v1::ZnodeHistoryRequest) -> Result<v1::ZnodeHistoryResponse> {
        self.call(true, |connection| rpc::znodes::history(connection, request.clone())).await
    }

    /// Returns the ZooKeeper clients of the page that [`Client::sessions`] returns.
    pub async fn znode_clients(&self, after: u64, limit: u64) -> Result<Vec<v1::ZnodeClient>> {
        let request = v1::ListZnodeClientsRequest { after, limit };
        Ok(self.call(true, |connection| rpc::znodes::list_clients(connection, request)).await?.clients)
    }

    /// Gives some znodes an earlier content, all or none.
    pub async fn restore_znodes(
        &self,
        request: v1::RestoreZnodesRequest,
    ) -> Result<v1::RestoreZnodesResponse> {
        self.idempotent_write(|connection| rpc::znodes::restore(connection, request.clone())).await
    }
}
