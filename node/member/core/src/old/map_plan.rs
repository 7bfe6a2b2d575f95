//! The handwritten encodings of `map/plan.rs`.

use super::{Gate, GateKind, MemberStatus, Plan, Planned, Step};
use crate::codec::{Result, Writer};
use crate::old::{Reader, read_member};
use annulus_types::id::{GroupId, MemberId};

const STEPS: [(u8, Step); 6] = [
    (1, Step::Waiting),
    (2, Step::Adding),
    (3, Step::Copying),
    (4, Step::Switching),
    (5, Step::Cancelling),
    (6, Step::Recording),
];
const GATES: [(u8, GateKind); 7] = [
    (1, GateKind::MoveSlots),
    (2, GateKind::MemberUnreachable),
    (3, GateKind::NoLeader),
    (4, GateKind::NoQuorum),
    (5, GateKind::CatchingUp),
    (6, GateKind::LeaderMoving),
    (7, GateKind::NotKnownYet),
];

fn write_one<T: PartialEq>(writer: &mut Writer, of: &[(u8, T)], value: &T) {
    let id = of.iter().find(|(_, known)| known == value).map(|(id, _)| *id);
    writer.u8(id.expect("every value has an id"));
}

#[track_caller]
fn read_one<T: Copy>(reader: &mut Reader, of: &[(u8, T)]) -> Result<T> {
    let id = reader.u8()?;
    of.iter().find(|(known, _)| *known == id).map(|(_, value)| *value).ok_or_else(|| reader.unknown(id))
}

pub(crate) fn write_plan(writer: &mut Writer, plan: &Plan) {
    let id = |writer: &mut Writer, id: Option<MemberId>| writer.option(id, |writer, id| writer.u64(id.get()));
    writer.u64(plan.epoch);
    writer.bool(plan.settled);
    writer.u32(plan.moves_left);
    writer.u32(plan.moves_under_way);
    writer.u64(plan.bytes_left);
    writer.u64(plan.bytes_per_second);
    writer.list(&plan.moves, |writer, planned| {
        writer.u32(planned.group.0);
        id(writer, planned.from);
        id(writer, planned.to);
        write_one(writer, &STEPS, &planned.step);
        writer.option(planned.gate, |writer, gate| {
            write_one(writer, &GATES, &gate.kind);
            id(writer, gate.member);
        });
        writer.u64(planned.bytes);
        writer.u64(planned.sent);
    });
    writer.list(&plan.members, |writer, heard| {
        writer.u64(heard.member.get());
        writer.option(heard.ago_ms, Writer::u64);
        writer.u64(heard.epoch);
        writer.u32(heard.leads);
    });
}

pub(crate) fn read_plan(reader: &mut Reader) -> Result<Plan> {
    Ok(Plan {
        epoch: reader.u64()?,
        settled: reader.bool()?,
        moves_left: reader.u32()?,
        moves_under_way: reader.u32()?,
        bytes_left: reader.u64()?,
        bytes_per_second: reader.u64()?,
        moves: reader.list(|reader| {
            Ok(Planned {
                group: GroupId(reader.u32()?),
                from: reader.option(read_member)?,
                to: reader.option(read_member)?,
                step: read_one(reader, &STEPS)?,
                gate: reader.option(|reader| {
                    Ok(Gate { kind: read_one(reader, &GATES)?, member: reader.option(read_member)? })
                })?,
                bytes: reader.u64()?,
                sent: reader.u64()?,
            })
        })?,
        members: reader.list(|reader| {
            Ok(MemberStatus {
                member: read_member(reader)?,
                ago_ms: reader.option(Reader::u64)?,
                epoch: reader.u64()?,
                leads: reader.u32()?,
            })
        })?,
    })
}
