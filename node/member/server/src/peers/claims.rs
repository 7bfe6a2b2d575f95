//! The messages with which both sides of a link find a cloned member. [`annulus_core::clones`] makes the decisions.

use std::io;
use std::time::Duration;

use annulus_core::clones::{Admission, Claim, Process};
use annulus_core::frame::{HEADER_BYTES, Item, read_header, read_payload};
use annulus_core::id::MemberId;
use annulus_http::Stream;
use bytes::{Buf, Bytes, BytesMut};
use tokio::io::AsyncReadExt;
use tokio::time::{sleep, timeout};

use super::{LEVEL_TIMEOUT, Peers, claim_frame, send};
use crate::runtime::IS_CLONE;

/// Interval at which a waiting connection checks the other connection of its member.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The accepting side of one connection.
pub(super) struct Claimant<'a> {
    peers: &'a Peers,
    member: MemberId,
    is_admitted: bool,
}

impl<'a> Claimant<'a> {
    pub(super) fn new(peers: &'a Peers, member: MemberId) -> Self {
        Self { peers, member, is_admitted: false }
    }

    /// Waits until the process in a hello is the only one of its member. Returns `false` if either side is a clone.
    pub(super) async fn admit(&mut self, stream: &mut Stream, items: &[Item]) -> io::Result<bool> {
        let (peers, member) = (self.peers, self.member);
        if peers.shared.is_clone() {
            return Ok(false);
        }
        let Some(Item::Claim(Claim::Process(process))) = items.iter().find(|item| matches!(item, Item::Claim(_)))
        else {
            return Ok(true);
        };
        let mut process = process.clone();
        loop {
            match self.request_admission(&process) {
                Admission::Admitted => return Ok(true),
                Admission::Wait => sleep(POLL_INTERVAL).await,
                Admission::Rejected => return send(stream, &claim_frame(Claim::Rejected)).await.map(|()| false),
                Admission::Contested => {
                    challenge(stream, process.life).await?;
                    let in_map = peers.shared.map().and_then(|map| Some(map.member(member)?.peer_address.clone()));
                    peers.shared.processes().both_run(member, &mut process, &in_map.unwrap_or_default());
                }
            }
        }
    }

    fn request_admission(&mut self, process: &Process) -> Admission {
        let (now, member, address) = (self.peers.clock.now(), self.member, process.peer_address.as_str());
        let mut processes = self.peers.shared.processes();
        let is_known = processes.clones(now).any(|(cloned, _)| cloned == member);
        let admission = processes.admit(now, member, process);
        drop(processes);
        if admission == Admission::Rejected && !is_known {
            tracing::error!(peer = %member, address, "two processes run with copies of one volume; stop the clone at this address");
        }
        self.is_admitted = admission == Admission::Admitted;
        admission
    }

    /// Reads the claim of a later frame, and sends the one that is due. Fails if the connection must end.
    pub(super) async fn check(&mut self, stream: &mut Stream, items: &[Item]) -> io::Result<()> {
        let shared = &self.peers.shared;
        let is_rival = match items.first() {
            // The connection is older than the format level. If it is not admitted, its next hello decides.
            Some(Item::Claim(Claim::Process(process))) if !self.is_admitted => {
                self.request_admission(process) != Admission::Admitted
            }
            Some(Item::Claim(Claim::Challenge(number))) if self.is_admitted => {
                shared.processes().returned(self.member, *number);
                false
            }
            _ => false,
        };
        let due = self.is_admitted.then(|| shared.processes().take_claim(self.member)).flatten();
        let must_end = is_rival || due == Some(Claim::Rejected) || shared.is_clone();
        if let Some(claim) = due {
            timeout(LEVEL_TIMEOUT, send(stream, &claim_frame(claim))).await??;
        }
        if must_end { Err(io::Error::other("two processes use one member id")) } else { Ok(()) }
    }
}

impl Drop for Claimant<'_> {
    fn drop(&mut self) {
        if self.is_admitted {
            self.peers.shared.processes().closed(self.member);
        }
    }
}

/// Fails unless the process that has sent a hello still runs.
async fn challenge(stream: &mut Stream, number: u64) -> io::Result<()> {
    let sent = claim_frame(Claim::Challenge(number));
    send(stream, &sent).await?;
    let mut returned = vec![0; sent.len()];
    stream.read_exact(&mut returned).await?;
    if returned == sent { Ok(()) } else { Err(io::Error::other("the peer has not returned the challenge")) }
}

/// Returns the item that identifies this process.
pub(super) fn own(peers: &Peers) -> Item {
    let peer_address = peers.addresses.own().peer_address.clone();
    Item::Claim(Claim::Process(Process { life: peers.shared.life, peer_address, is_clone: peers.shared.is_clone() }))
}

/// Responds to claims until `received` begins with another frame. Returns the number of its bytes, or 0 if the connection has ended.
pub(super) async fn read_acceptance(peers: &Peers, stream: &mut Stream, received: &mut BytesMut) -> io::Result<usize> {
    loop {
        let header = received.first_chunk().map(|header| read_header(*header)).transpose().map_err(io::Error::other)?;
        let Some((length, checksum)) = header.filter(|(length, _)| received.len() >= HEADER_BYTES + length) else {
            if stream.read_buf(received).await? == 0 {
                return Ok(0);
            }
            continue;
        };
        let payload = Bytes::copy_from_slice(&received[HEADER_BYTES..][..length]);
        let Some(Item::Claim(claim)) = read_payload(payload, checksum).unwrap_or_default().pop() else {
            return Ok(received.len());
        };
        received.advance(HEADER_BYTES + length);
        send(stream, &peers.respond_to(claim).ok_or_else(|| io::Error::other(IS_CLONE))?).await?;
    }
}
