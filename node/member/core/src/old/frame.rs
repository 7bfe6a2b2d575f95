//! The handwritten encodings of `frame.rs`.

use super::{Advertised, Forward, Hello, Item, Ticket};
use crate::codec::{Result, Writer};
use crate::message::old::{read_message, write_message};
use crate::old::{Reader, read_member};
use crate::request::Operation;
use crate::request::codec::old::{read_operation, read_reply, write_operation, write_reply};
use annulus_types::id::{ClusterId, GroupId};

const HELLO: u8 = 1;
const GROUP: u8 = 2;
const FORWARD: u8 = 3;
const FORWARDED: u8 = 4;
const MAP: u8 = 5;
const CANCEL: u8 = 6;
const SUPPORTED_LEVEL: u8 = 7;
const ADVERTISED: u8 = 8;
const HANDOVER: u8 = 9;

pub(crate) fn read_item(reader: &mut Reader) -> Result<Item> {
    Ok(match reader.u8()? {
        HELLO => {
            let cluster = reader.raw(16)?;
            let cluster = ClusterId(cluster[..].try_into().map_err(|_| reader.out_of_range())?);
            Item::Hello(Hello { cluster, from: read_member(reader)?, to: read_member(reader)?, epoch: reader.u64()? })
        }
        GROUP => Item::Group(read_message(reader)?),
        FORWARD => Item::Forward(Forward {
            ticket: read_ticket(reader)?,
            group: GroupId(reader.u32()?),
            timeout_ms: reader.u32()?,
            operation: read_operation(reader)?,
        }),
        FORWARDED => Item::Forwarded { ticket: read_ticket(reader)?, reply: read_reply(reader)? },
        CANCEL => Item::Cancel { ticket: read_ticket(reader)?, group: GroupId(reader.u32()?) },
        SUPPORTED_LEVEL => Item::SupportedLevel(reader.u16()?),
        ADVERTISED => Item::Advertised(Advertised {
            client_address: reader.text()?,
            peer_address: reader.text()?,
            admin_address: reader.text()?,
        }),
        HANDOVER => Item::Handover,
        MAP => Item::Map(reader.bytes()?),
        id => return Err(reader.unknown(id)),
    })
}

fn write_ticket(writer: &mut Writer, ticket: Ticket) {
    writer.u64(ticket.life);
    writer.u64(ticket.number);
}

fn read_ticket(reader: &mut Reader) -> Result<Ticket> {
    Ok(Ticket { life: reader.u64()?, number: reader.u64()? })
}

fn push_forward(writer: &mut Writer, ticket: Ticket, group: GroupId, timeout_ms: u32, operation: &Operation) {
    writer.u8(FORWARD);
    write_ticket(writer, ticket);
    writer.u32(group.0);
    writer.u32(timeout_ms);
    write_operation(writer, operation);
}

pub(crate) fn write_item(writer: &mut Writer, item: &Item) {
    match item {
        Item::Hello(hello) => {
            writer.u8(HELLO);
            writer.raw(&hello.cluster.0);
            writer.u64(hello.from.get());
            writer.u64(hello.to.get());
            writer.u64(hello.epoch);
        }
        Item::Group(message) => {
            writer.u8(GROUP);
            write_message(writer, message);
        }
        Item::Forward(Forward { ticket, group, timeout_ms, operation }) => {
            push_forward(writer, *ticket, *group, *timeout_ms, operation);
        }
        Item::Forwarded { ticket, reply } => {
            writer.u8(FORWARDED);
            write_ticket(writer, *ticket);
            write_reply(writer, reply);
        }
        Item::Cancel { ticket, group } => {
            writer.u8(CANCEL);
            write_ticket(writer, *ticket);
            writer.u32(group.0);
        }
        Item::SupportedLevel(level) => {
            writer.u8(SUPPORTED_LEVEL);
            writer.u16(*level);
        }
        Item::Advertised(advertised) => {
            writer.u8(ADVERTISED);
            writer.bytes(advertised.client_address.as_bytes());
            writer.bytes(advertised.peer_address.as_bytes());
            writer.bytes(advertised.admin_address.as_bytes());
        }
        Item::Handover => writer.u8(HANDOVER),
        Item::Map(map) => {
            writer.u8(MAP);
            writer.bytes(map);
        }
    }
}
