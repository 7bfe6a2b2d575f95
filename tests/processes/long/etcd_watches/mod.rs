//! Watches, locks and elections of the etcd API with real members, under faults and at their limits. `tests/clients/etcd` compares their
//! responses with those of etcd.

pub(crate) mod clients;
mod faults;
mod limits;
mod locks;
