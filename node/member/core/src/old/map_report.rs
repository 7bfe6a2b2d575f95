//! The handwritten encodings of `map/report.rs`.

use super::{Disk, GroupReport, Report, Usage};
use crate::codec::{Result, Writer};
use crate::group::old::{read_configuration, write_configuration};
use crate::old::{Reader, read_member};
use annulus_types::id::GroupId;

pub(crate) fn write_report(writer: &mut Writer, report: &Report) {
    writer.u64(report.epoch);
    writer.list(&report.groups, |writer, group| {
        writer.u32(group.group.0);
        writer.u64(group.term);
        write_configuration(writer, &group.configuration);
        writer.list(&group.behind, |writer, id| writer.u64(id.get()));
        writer.u64(group.bytes);
        writer.option(group.sent, Writer::u64);
    });
}

pub(crate) fn read_report(reader: &mut Reader) -> Result<Report> {
    Ok(Report {
        epoch: reader.u64()?,
        groups: reader.list(|reader| {
            Ok(GroupReport {
                group: GroupId(reader.u32()?),
                term: reader.u64()?,
                configuration: read_configuration(reader)?,
                behind: reader.list(read_member)?,
                bytes: reader.u64()?,
                sent: reader.option(Reader::u64)?,
            })
        })?,
        usage: None,
    })
}

pub(crate) fn write_usage(writer: &mut Writer, usage: &Usage) {
    writer.option(usage.disk, |writer, disk| {
        writer.u64(disk.free_bytes);
        writer.u64(disk.total_bytes);
    });
    writer.list(&usage.keyspace_bytes, |writer, (group, bytes)| {
        writer.u32(group.0);
        writer.u64(*bytes);
    });
}

pub(crate) fn read_usage(reader: &mut Reader) -> Result<Usage> {
    Ok(Usage {
        disk: reader.option(|reader| Ok(Disk { free_bytes: reader.u64()?, total_bytes: reader.u64()? }))?,
        keyspace_bytes: reader.list(|reader| Ok((GroupId(reader.u32()?), reader.u64()?)))?,
    })
}
