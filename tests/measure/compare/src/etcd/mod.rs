//! A client of etcd. It sends all requests over one gRPC connection to one member.

mod grpc;

use std::time::Duration;

use annulus_etcd::messages::{
    Compare, LeaseGrantRequest, LeaseResponse, LockRequest, LockResponse, PutRequest, RangeRequest, RangeResponse,
    RequestOp, StatusResponse, TxnRequest, TxnResponse, UnlockRequest,
};
use bytes::Bytes;

use self::grpc::Channel;
use crate::error::Failure;

/// The value `MOD` of [`Compare::target`].
const TARGET_MOD_REVISION: i32 = 2;

fn get(key: &str) -> RangeRequest {
    RangeRequest { key: key.to_owned().into(), ..Default::default() }
}

fn put(key: &str, value: &Bytes) -> PutRequest {
    PutRequest { key: key.to_owned().into(), value: value.clone(), ..Default::default() }
}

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
        let request = LeaseGrantRequest { ttl: ttl.as_secs().cast_signed(), id: 0 };
        self.lease = self.channel.call::<LeaseResponse>("etcdserverpb.Lease/LeaseGrant", request).await?.id;
        Ok(())
    }

    pub(crate) async fn put(&self, key: &str, value: &Bytes) -> Result<(), Failure> {
        self.channel.call("etcdserverpb.KV/Put", put(key, value)).await
    }

    pub(crate) async fn get(&self, key: &str) -> Result<(), Failure> {
        let found: RangeResponse = self.channel.call("etcdserverpb.KV/Range", get(key)).await?;
        if found.kvs.is_empty() { Err(Failure("a key is missing".to_owned())) } else { Ok(()) }
    }

    pub(crate) async fn lock_and_unlock(&self, name: &str) -> Result<(), Failure> {
        let request = LockRequest { name: name.to_owned().into(), lease: self.lease };
        let held: LockResponse = self.channel.call("v3lockpb.Lock/Lock", request).await?;
        self.channel.call("v3lockpb.Lock/Unlock", UnlockRequest { key: held.key }).await
    }

    /// Reads both keys in one transaction, and returns the revisions of their last changes.
    pub(crate) async fn read_both(&self, keys: &[String; 2]) -> Result<[u64; 2], Failure> {
        let gets = keys.iter().map(|key| RequestOp { request_range: Some(get(key)), ..Default::default() });
        let done = self.transact(TxnRequest { success: gets.collect(), ..Default::default() }).await?;
        let found = done.responses.iter().filter_map(|response| response.response_range.as_ref()?.kvs.first());
        let revisions: Vec<u64> = found.map(|item| item.mod_revision.cast_unsigned()).collect();
        revisions.try_into().map_err(|_| Failure("a key is missing".to_owned()))
    }

    /// Puts the keys in one transaction. Returns false if the first two don't have the `expected` revisions.
    pub(crate) async fn put_all(
        &self,
        keys: &[String],
        value: &Bytes,
        expected: Option<[u64; 2]>,
    ) -> Result<bool, Failure> {
        let conditions = keys.iter().zip(expected.into_iter().flatten()).map(|(key, revision)| Compare {
            target: TARGET_MOD_REVISION,
            key: key.clone().into(),
            mod_revision: revision.cast_signed(),
            ..Default::default()
        });
        let puts = keys.iter().map(|key| put(key, value));
        let success = puts.map(|put| RequestOp { request_put: Some(put), ..Default::default() }).collect();
        Ok(self.transact(TxnRequest { compare: conditions.collect(), success, failure: Vec::new() }).await?.succeeded)
    }

    async fn transact(&self, request: TxnRequest) -> Result<TxnResponse, Failure> {
        self.channel.call("etcdserverpb.KV/Txn", request).await
    }
}
