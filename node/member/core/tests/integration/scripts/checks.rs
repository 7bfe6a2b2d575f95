//! Script commands for checks and damage.
//!
//! ```text
//! check N P [start]          reads the state of the checks of pP, or requests one
//! count N                    the leaders on member N count their records from now on
//! inspect N                  runs the inspections of member N to their end
//! damage N P                 all reads of the member's table of pP fail
//! alter N P KEY VALUE        replaces the value of KEY with one of the same length, in this replica only
//! ```

use std::time::Duration;

use annulus_core::id::{GroupId, MemberId, PartitionId};
use annulus_core::lane::Operation;
use annulus_core::partition::check::{Request, Status};
use annulus_core::state::State;
use bytes::Bytes;

use super::arguments::{Arguments, Result};
use super::world::World;

pub fn request(arguments: &mut Arguments) -> Result<(GroupId, Operation)> {
    let group = PartitionId(arguments.number("a partition")?).group();
    Ok((group, Operation::Check(if arguments.word() == Some("start") { Request::Start } else { Request::Read })))
}

pub fn play(world: &mut World, number: u64, command: &str, arguments: &mut Arguments) -> Result<()> {
    let member = world.members.get_mut(&number).ok_or("there is no such member")?;
    let (now, lane) = (member.now, member.lane.as_mut().ok_or("it is down")?);
    match command {
        "count" => lane.schedule_checks(now, Duration::ZERO),
        "inspect" => {
            for mut inspection in lane.take_inspections(now).map_err(|error| error.to_string())? {
                // Small steps, so that an inspection must continue where it has stopped.
                let inspected = std::iter::repeat_with(|| inspection.advance(1).1).flatten().next();
                lane.inspected(now, inspected.expect("the iterator is endless")).map_err(|error| error.to_string())?;
            }
        }
        _ => {
            let group = PartitionId(arguments.number("a partition")?).group();
            let table = lane.replica(group).ok_or("it has no such replica")?.table();
            if command == "damage" {
                lane.state_mut().damage_table(table);
                return Ok(());
            }
            let key = Bytes::from([&[1], &arguments.key()?.bytes()[..]].concat());
            let record = lane.state().get(table, &key).ok().flatten().ok_or("the replica has no such key")?;
            let value = arguments.need("a value")?.as_bytes();
            lane.state_mut().put(table, key, [&record[..record.len() - value.len()], value].concat().into());
            // The invariants ignore the tallies of a table with this record.
            lane.state_mut().put(table, Bytes::from_static(&[0xfe]), Bytes::new());
        }
    }
    world.end_round(number);
    Ok(())
}

pub fn status(status: &Status) -> String {
    let names = |members: &[MemberId]| members.iter().map(|member| member.get()).collect::<Vec<_>>();
    let last = status.last.as_ref().map_or("never checked".to_owned(), |last| match last {
        _ if last.is_disputed => "disputed".to_owned(),
        _ if last.is_miscounted => "all agree, but not with the tallies".to_owned(),
        _ if last.is_complete() => "all agree".to_owned(),
        _ => format!("different {:?}, missing {:?}", names(&last.different), names(&last.missing)),
    });
    format!("{last}{}", if status.is_pending { "; a check is pending" } else { "" })
}
