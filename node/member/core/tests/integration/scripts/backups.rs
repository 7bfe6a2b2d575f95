//! The requests of moments and restores in scripts, and their responses in traces.
//!
//! ```text
//! moment mark ID [after=INDEX/TERM] [max=N] [spare=BYTES]      moment settle ID [included=VERSION,…] [keep=D]
//! moment keep ID D      moment end ID      moment list      moment get ID KEY      moment scan ID [PREFIX] …
//! moment records ID [since=ID] [from=KEY]      only in lanes: moment pause ID D      moment resume ID
//! restore begin ID [base=N]      restore finish ID BASE      restore cancel      restore status
//! restore load ID STEP RECORD…      RECORD is KEY:VALUE:VERSION[:TTL], or only KEY for a deleted key
//! restore fill ID COUNT             loads keys fill-0, fill-1, … in step 0
//! ```

use annulus_core::id::{MomentId, PartitionId};
use annulus_core::lane::{LogPosition, Operation, Refusal, Reply};
use annulus_core::moment::{Coordinator, Failure, Parameters, Requests};
use annulus_core::partition::moment::{Attempt, Command, Moment, Read, RecordsQuery, Request, Response};
use annulus_core::partition::{Key, restore};
use annulus_types::record::{Content, Record};

use super::arguments::{Arguments, Result, duration};
use super::trace::{self, show};
use super::world::World;

/// Parses the arguments of `moment`.
pub fn moment_request(arguments: &mut Arguments) -> Result<Request> {
    let verb = arguments.need("a moment command")?;
    if verb == "list" {
        return Ok(Request::Read(Read::List));
    }
    let id = MomentId(arguments.number("an id")?);
    Ok(match verb {
        "pause" => Request::Pause { id, duration_us: arguments.duration()?.as_micros() as u64 },
        "resume" => Request::Resume { id },
        "mark" => {
            let (index, term) = arguments.option("after").unwrap_or("0/0").split_once('/').ok_or("not a position")?;
            Request::Change(Command::Mark {
                id,
                after: LogPosition { index: number(index)?, term: number(term)? },
                max_moments: arguments.option_number("max")?.unwrap_or(8),
                spare_bytes: arguments.option_number("spare")?.unwrap_or(1_000_000),
            })
        }
        "settle" => {
            let included = arguments.option("included").into_iter().flat_map(|list| list.split(',')).map(number);
            let keep_ms = duration(arguments.option("keep").unwrap_or("60s"))?.as_millis() as u64;
            Request::Change(Command::Settle { id, included: included.collect::<Result<_>>()?, keep_ms })
        }
        "keep" => Request::Change(Command::Keep { id, keep_ms: arguments.duration()?.as_millis() as u64 }),
        "end" => Request::Change(Command::End { id }),
        "get" => Request::Read(Read::Get { id, key: arguments.key()? }),
        "scan" => Request::Read(Read::Scan { id, scan: arguments.scan()? }),
        "records" => {
            let since = arguments.option_number("since")?.map(MomentId);
            let from = arguments.option("from").unwrap_or_default().to_owned().into();
            Request::Read(Read::Records(RecordsQuery { id, since, from }))
        }
        other => return Err(format!("unknown moment command `{other}`")),
    })
}

/// Parses the arguments of `restore`. Returns `None` for `status`.
pub fn restore_command(arguments: &mut Arguments) -> Result<Option<restore::Command>> {
    Ok(Some(match arguments.need("a restore command")? {
        "status" => return Ok(None),
        "begin" => {
            let version_base = arguments.option_number("base")?.unwrap_or(0);
            restore::Command::Begin { id: arguments.number("an id")?, time_ms: 77, version_base }
        }
        "load" => {
            let (id, step) = (arguments.number("an id")?, arguments.number("a step")?);
            let records = std::iter::from_fn(|| arguments.word()).map(parse_record).collect::<Result<_>>()?;
            restore::Command::Load { id, step, records }
        }
        "fill" => {
            let (id, count): (_, u32) = (arguments.number("an id")?, arguments.number("a count")?);
            let records =
                (0..count).map(|number| parse_record(&format!("fill-{number}:x:1"))).collect::<Result<_>>()?;
            restore::Command::Load { id, step: 0, records }
        }
        "finish" => {
            restore::Command::Finish { id: arguments.number("an id")?, version_base: arguments.number("a base")? }
        }
        "cancel" => restore::Command::Cancel,
        other => return Err(format!("unknown restore command `{other}`")),
    }))
}

fn parse_record(text: &str) -> Result<Record> {
    let mut words = text.split(':');
    let key = Key::new(words.next().unwrap_or_default().to_owned().into()).map_err(|error| error.to_string())?;
    let Some(value) = words.next() else { return Ok(Record { key, content: None }) };
    let version = number(words.next().ok_or("a version is missing")?)?;
    let deadline_ms = words.next().map(duration).transpose()?.map(|ttl| ttl.as_millis() as u64);
    Ok(Record { key, content: Some(Content { version, deadline_ms, value: value.to_owned().into() }) })
}

fn number(text: &str) -> Result<u64> {
    text.parse().map_err(|_| format!("`{text}` is not a number"))
}

/// Runs `attempt begin ID`, `attempt step` (one phase) or `attempt finish` (all remaining phases).
pub fn attempt(world: &mut World, current: &mut Option<Coordinator>, arguments: &mut Arguments) -> Result<()> {
    let verb = arguments.need("begin, step or finish")?;
    if verb == "begin" {
        let (id, partitions) = (MomentId(arguments.number("an id")?), world.map.partitions());
        let max_moments = arguments.option_number("max")?.unwrap_or(8);
        *current =
            Some(Coordinator::new(Parameters { id, partitions, keep_ms: 60_000, max_moments, interruptions: 0 }));
        return Ok(());
    }
    loop {
        let coordinator = current.as_mut().ok_or("there is no attempt")?;
        let replies = exchange(world, coordinator.requests());
        let line = match coordinator.advance(replies) {
            None if verb == "step" => return Ok(()),
            None => continue,
            Some(Ok(created)) => format!("the moment is created, after a pause of {:?}", created.pause),
            Some(Err(Failure::Unavailable(reply))) => format!("the attempt fails: {}", trace::reply(&reply)),
            Some(Err(failure)) => format!("the attempt fails: {failure:?}"),
        };
        *current = None;
        return world.extend_trace(vec![line]);
    }
}

/// Sends each request to the leader with the highest term. A missing reply counts as a timeout.
fn exchange(world: &mut World, Requests { timeout, operations, .. }: Requests) -> Vec<Reply> {
    let mut send = |(partition, operation): (PartitionId, Operation)| {
        let replicas = world.members.iter().filter_map(|(number, member)| {
            Some((*number, member.lane.as_ref()?.replica(partition.group()).filter(|replica| replica.leads())?))
        });
        let (leader, _) = replicas.max_by_key(|(_, replica)| replica.term())?;
        world.request(leader, partition.group(), operation, timeout).map(|()| world.requests)
    };
    let requests: Vec<Option<u64>> = operations.into_iter().map(&mut send).collect();
    world.stabilize();
    let reply = |request| world.replies.iter().find(|(number, _)| Some(*number) == request).map(|(_, it)| it.clone());
    requests.into_iter().map(|request| reply(request).unwrap_or(Reply::Refused(Refusal::TimedOut))).collect()
}

pub fn response(response: &Response) -> String {
    match response {
        Response::Paused(end) => format!("paused at {}", trace::position(*end)),
        Response::Marked { attempts, paused_us } => {
            let pause = if *paused_us > 0 { format!(" after a pause of {paused_us}us") } else { String::new() };
            joined([format!("marked{pause}")].into_iter().chain(attempts.iter().map(open_attempt)))
        }
        Response::Kept(kept) => moment(kept),
        Response::Moments { moments, .. } if moments.is_empty() => "no moments".to_owned(),
        Response::Moments { moments, .. } => joined(moments.iter().map(moment)),
        Response::Records { records, next } => {
            let end = next.as_ref().map_or("end".to_owned(), |next| format!("next {}", show(next)));
            joined(records.iter().map(record).chain([end]))
        }
        other => format!("{other:?}"),
    }
}

fn joined(parts: impl Iterator<Item = String>) -> String {
    parts.collect::<Vec<_>>().join("; ")
}

fn open_attempt(Attempt { id, prepared, participants }: &Attempt) -> String {
    let state = prepared.map_or("committed".to_owned(), |version| format!("prepared at {version}"));
    let participants = if participants.is_empty() { String::new() } else { format!(" of {participants:?}") };
    format!("{} {state}{participants}", trace::id(id))
}

fn moment(moment: &Moment) -> String {
    let Moment { id, version, clock_ms, deadline_ms, is_settled, saved_bytes, max_saved_bytes, .. } = moment;
    let state = if *is_settled { "readable" } else { "marked" };
    format!(
        "moment {} of version {version} at {clock_ms}ms, {state} until {deadline_ms}ms, saved {saved_bytes} of \
         {max_saved_bytes} bytes",
        id.0
    )
}

fn record(Record { key, content }: &Record) -> String {
    let key = show(key.bytes());
    let Some(Content { version, deadline_ms, value }) = content else { return format!("{key} deleted") };
    let deadline = deadline_ms.map_or(String::new(), |deadline_ms| format!(" until {deadline_ms}ms"));
    format!("{key} = {} version {version}{deadline}", show(value))
}

pub fn status(restore::Status { progress, bytes }: &restore::Status) -> String {
    let restore::Progress { stage, id, step, version_base, time_ms: _ } = progress;
    format!("{stage:?}, restore {id}, step {step}, base {version_base}, {bytes} bytes")
}
