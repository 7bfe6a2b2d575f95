//! A client of etcd. It sends all requests over one gRPC connection to one member.

mod grpc;
mod messages;

use std::time::Duration;

use bytes::Bytes;

use self::grpc::Channel;
use self::messages::{
    Compare, LeaseGrantRequest, LeaseGrantResponse, LockRequest, LockResponse, PutRequest, RangeRequest, RangeResponse,
    RequestOp, StatusResponse, TARGET_MOD_REVISION, TxnRequest, TxnResponse, UnlockRequest,
};
use crate::error::Failure;

/// Returns the addresses with that of the leader first, so that a single client uses the leader, as it does with Annulus.
pub(crate) async fn leader_first(addresses: &[String]) -> Result<Vec<String>, Failure> {
    let mut leader = None;
    for (index, address) in addresses.iter().enumerate() {
        let status: StatusResponse = Channel::new(address).call("etcdserverpb.Maintenance/Status", ()).await?;
        if status.header.is_some_and(|header| header.member_id == status.leader) {
            leader = Some(index);
        }
    }
    let mut addresses = addresses.to_vec();
    addresses.rotate_left(leader.ok_or_else(|| Failure("there is no leader".to_owned()))?);
    Ok(addresses)
}

pub(crate) struct Client {
    channel: Channel,
    /// The lease of all locks of this client.
    lease: i64,
}

impl Client {
    pub(crate) fn new(address: &str) -> Self {
        Self { channel: Channel::new(address), lease: 0 }
    }

    /// Gets the lease that `lock_and_unlock` needs.
    pub(crate) async fn grant_lease(&mut self, ttl: Duration) -> Result<(), Failure> {
        let request = LeaseGrantRequest { ttl_seconds: ttl.as_secs() };
        self.lease = self.channel.call::<LeaseGrantResponse>("etcdserverpb.Lease/LeaseGrant", request).await?.id;
        Ok(())
    }

    pub(crate) async fn put(&self, key: &str, value: &Bytes) -> Result<(), Failure> {
        self.channel.call("etcdserverpb.KV/Put", PutRequest { key: key.to_owned(), value: value.clone() }).await
    }

    pub(crate) async fn get(&self, key: &str) -> Result<(), Failure> {
        let found: RangeResponse =
            self.channel.call("etcdserverpb.KV/Range", RangeRequest { key: key.to_owned() }).await?;
        if found.kvs.is_empty() { Err(Failure("a key is missing".to_owned())) } else { Ok(()) }
    }

    pub(crate) async fn lock_and_unlock(&self, name: &str) -> Result<(), Failure> {
        let request = LockRequest { name: name.to_owned(), lease: self.lease };
        let held: LockResponse = self.channel.call("v3lockpb.Lock/Lock", request).await?;
        self.channel.call("v3lockpb.Lock/Unlock", UnlockRequest { key: held.key }).await
    }

    /// Reads both keys in one transaction, and returns the revisions of their last changes.
    pub(crate) async fn read_both(&self, keys: &[String; 2]) -> Result<[u64; 2], Failure> {
        let gets = keys.iter().map(|key| RequestOp { range: Some(RangeRequest { key: key.clone() }), put: None });
        let done = self.transact(TxnRequest { compare: Vec::new(), success: gets.collect() }).await?;
        let found = done.responses.iter().filter_map(|response| response.range.as_ref()?.kvs.first());
        let revisions: Vec<u64> = found.map(|item| item.mod_revision).collect();
        revisions.try_into().map_err(|_| Failure("a key is missing".to_owned()))
    }

    /// Puts both keys in one transaction. Returns false if they don't have the `expected` revisions.
    pub(crate) async fn put_both(
        &self,
        keys: &[String; 2],
        value: &Bytes,
        expected: Option<[u64; 2]>,
    ) -> Result<bool, Failure> {
        let conditions = keys.iter().zip(expected.into_iter().flatten()).map(|(key, revision)| Compare {
            target: TARGET_MOD_REVISION,
            key: key.clone(),
            mod_revision: Some(revision),
        });
        let puts = keys.iter().map(|key| PutRequest { key: key.clone(), value: value.clone() });
        let success = puts.map(|put| RequestOp { range: None, put: Some(put) }).collect();
        Ok(self.transact(TxnRequest { compare: conditions.collect(), success }).await?.succeeded)
    }

    async fn transact(&self, request: TxnRequest) -> Result<TxnResponse, Failure> {
        self.channel.call("etcdserverpb.KV/Txn", request).await
    }
}
