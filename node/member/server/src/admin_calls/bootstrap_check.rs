//! Checks before a bootstrap that no other member already has a first map. Two first maps would create two stores that
//! mistake each other for one.

use std::time::Duration;

use annulus_core::id::MemberId;
use annulus_core::map::{Map, Member};
use annulus_tls::MemberTls;
use futures_util::{StreamExt, stream};
use tokio::time::timeout;

use super::identify;
use crate::router::{BootstrapError, Identified};

/// Number of members that are checked concurrently.
const CONCURRENCY: usize = 128;
/// Timeout of the whole check. A member that has not responded counts as not started, and can receive the map later.
const TIMEOUT: Duration = Duration::from_secs(4);

/// Fails if another member of the first map already belongs to a store. Unreachable members are ignored.
pub(crate) async fn check_others(tls: Option<&MemberTls>, map: &Map, here: MemberId) -> Result<(), BootstrapError> {
    let others = map.members.iter().filter(|member| member.id != here);
    let checks = others.map(|member| async move {
        match identify::fetch(tls, &member.admin_address, identify::TIMEOUT).await {
            Ok(identity) => check_member(map, member, &identity),
            Err(reason) => {
                tracing::info!(member = %member.id, name = member.name, reason, "a member is not reachable yet; it can join the store later");
                Ok(())
            }
        }
    });
    let mut checks = stream::iter(checks).buffer_unordered(CONCURRENCY);
    let all = async {
        while let Some(result) = checks.next().await {
            result?;
        }
        Ok(())
    };
    timeout(TIMEOUT, all).await.unwrap_or(Ok(()))
}

fn check_member(map: &Map, member: &Member, identity: &Identified) -> Result<(), BootstrapError> {
    match identity.cluster {
        None => Ok(()),
        Some(theirs) if theirs == map.cluster => Err(BootstrapError::Unreachable {
            reason: format!(
                "the member `{}` already belongs to this store; this member gets the map from it if the first \
                 map included this member",
                member.name
            ),
        }),
        Some(theirs) => Err(BootstrapError::Taken { name: member.name.clone(), theirs, asked: map.cluster }),
    }
}

#[cfg(test)]
mod tests {
    use annulus_core::id::ClusterId;
    use annulus_core::map::MemberState;

    use super::*;

    #[test]
    fn bootstrap_fails_if_another_member_has_a_map() {
        let member = Member {
            id: MemberId::new(1).unwrap(),
            name: "node-1".to_owned(),
            zone: String::new(),
            weight: 100,
            state: MemberState::Active,
            client_address: "a:1".to_owned(),
            peer_address: "a:2".to_owned(),
            admin_address: "a:3".to_owned(),
        };
        let map = Map::bootstrap(ClusterId([7; 16]), 8, 1, vec![member.clone()]).unwrap();
        let identity = |cluster| Identified {
            id: member.id,
            name: member.name.clone(),
            zone: String::new(),
            cluster,
            epoch: 0,
            peer_address: None,
        };
        assert_eq!(check_member(&map, &member, &identity(None)), Ok(()));
        let again = check_member(&map, &member, &identity(Some(map.cluster)));
        assert!(matches!(again, Err(BootstrapError::Unreachable { .. })), "{again:?}");
        let theirs = ClusterId([9; 16]);
        let taken = BootstrapError::Taken { name: member.name.clone(), theirs, asked: map.cluster };
        assert_eq!(check_member(&map, &member, &identity(Some(theirs))), Err(taken));
    }
}
