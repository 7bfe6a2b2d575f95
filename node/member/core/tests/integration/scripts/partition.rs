//! Scripts for one partition's state machine, with its state in memory. Each command is encoded as an entry and applied
//! at the next index.
//!
//! ```text
//! put KEY VALUE [if=absent|exists|VERSION] [ttl=D|keep] [name=N] [fence=LOCK:TOKEN]      delete KEY [if=…] …      expire
//! touch KEY [ttl=D]    a new remaining time      rules first|second|third|fourth: the rules of later entries (default: first)
//! lock acquire LOCK OWNER [mode=shared] [ttl=D] [wait=D] [request=N]      lock renew LOCK TOKEN [ttl=D]
//! lock release LOCK TOKEN      lock leave LOCK TOKEN ASKED      extend      locks [PREFIX] [after=LOCK] [limit=N]
//! lock disconnect LOCK TOKEN ASKED      lead INDEX: a new leader, whose first entry has this index
//! txn alone ID …      txn prepare ID [priority=N] [anchor=P] [of=P,P] [fast=yes] WHAT…      txn probe ID
//! txn decide|resolve ID then|else|abort …      txn forget ID      hidden KEY      txns [NAME]
//!     ID is NAME/COORDINATOR.ATTEMPT; WHAT are if:KEY:VERSION, if:KEY:absent, if:KEY:is:VALUE, lock:LOCK:TOKEN, put:KEY:VALUE,
//!     update:KEY:VALUE, increment:KEY:N, delete:KEY, get:KEY, else:put:KEY:VALUE, else:get:KEY …, fence:LOCK:TOKEN
//! crowd LOCK N [mode=shared]   N owners ask for a lock, and wait
//! clock D              the clock that the entries carry from here on (it may go back, as a new leader's does)
//! get KEY              scan [PREFIX] [after=KEY] [limit=N] [values=no]
//! configure EPOCH STEP…          a configuration entry, which the state machine ignores
//! many N [ttl=D] [name=yes] [fence=TOKEN]  puts keys many-0, many-1, …, each with a name or a lock of its own
//! moment …             restore …      see `backups`
//! keyspace …           see `keyspaces`
//! records              record counts by kind, the clock, the next expiry and the size
//! reload               reloads the state machine from its records
//! ```

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use annulus_core::id::PartitionId;
use annulus_core::lane::Reply;
use annulus_core::partition::moment::{Read, Request, Response};
use annulus_core::partition::{Applied, Command, Entry, Partition, Rules, Write, keyspace, lock, txn};
use annulus_core::state::{MemoryState, State, TableId};

use super::arguments::{Arguments, Result, configure};
use super::trace::{lock_outcome, lock_view, outcome, page, reply, settled, txn_outcome, txn_view};
use super::{backups, keyspaces, script};

const TABLE: TableId = TableId { group: annulus_core::id::GroupId(1), generation: 1 };

pub struct Player {
    state: MemoryState,
    partition: Partition,
    index: u64,
    clock_ms: u64,
    rules: Rules,
}

impl Default for Player {
    fn default() -> Self {
        assert_eq!(PartitionId(0).group(), TABLE.group);
        let state = MemoryState::default();
        let partition = Partition::load(&state, TABLE).expect("an empty state can be read");
        Self { state, partition, index: 1, clock_ms: 0, rules: Rules::First }
    }
}

impl Player {
    fn apply(&mut self, command: Command) -> Applied {
        self.index += 1;
        let entry = Entry { clock_ms: self.clock_ms, rules: self.rules, command }.encode();
        self.partition.apply(&mut self.state, self.index, entry).expect("an entry can be applied")
    }

    fn write(&mut self, write: Write) -> Vec<String> {
        self.run(Command::Write(write))
    }

    /// Applies a command that has a response, and returns its trace.
    fn run(&mut self, command: Command) -> Vec<String> {
        let (text, ended) = match self.apply(command) {
            Applied::Write(done) => (outcome(done), Vec::new()),
            Applied::Lock(done) => (lock_outcome(&done.outcome), done.ended),
            Applied::Txn(done) => {
                let released = if !done.released.is_empty() { ", releases holds" } else { "" };
                (format!("{}{released}", txn_outcome(&done.outcome)), Vec::new())
            }
            Applied::Moment(response) => (backups::response(&response), Vec::new()),
            Applied::Restore(status) => (backups::status(&status), Vec::new()),
            Applied::Keyspace(mut applied) => {
                self.partition.add_pages(&self.state, &mut applied).expect("a state in memory can be read");
                (keyspaces::response(&applied.response), Vec::new())
            }
            Applied::Restoring => ("rejected during a restore".to_owned(), Vec::new()),
            other => panic!("{other:?} is not a response"),
        };
        with_settled(format!("{}: {text}", self.index), &ended)
    }

    fn moment(&mut self, request: Request) -> Result<Vec<String>> {
        let read = match request {
            Request::Change(command) => return Ok(self.run(Command::Moment(command))),
            Request::Read(read) => read,
            Request::Pause { .. } | Request::Resume { .. } => return Err("only a replica can pause".to_owned()),
        };
        let Self { state, partition, .. } = self;
        let (clock_ms, gone) = (self.clock_ms.max(partition.clock_ms()), Reply::Moment(Response::Gone));
        let found = match read {
            Read::List => {
                Ok(Reply::Moment(Response::Moments { clock_ms, moments: partition.moments_at(clock_ms).collect() }))
            }
            Read::Get { id, key } => {
                partition.get_in_moment(state, id, &key, clock_ms).map(|item| item.map_or(gone, Reply::Get))
            }
            Read::Scan { id, scan } => {
                partition.scan_moment(state, id, &scan, clock_ms).map(|page| page.map_or(gone, Reply::Scan))
            }
            Read::Keyspaces(query) => {
                partition.moment_keyspaces(state, &query, clock_ms, usize::MAX).map(Reply::Moment)
            }
            Read::Tally { id } => partition.read_moment_tally(state, id, clock_ms).map(Reply::Moment),
            Read::Records(query) => partition.moment_records(state, &query, clock_ms, usize::MAX).map(Reply::Moment),
        };
        Ok(vec![reply(&found.map_err(|error| error.to_string())?)])
    }

    fn keyspace(&mut self, request: keyspace::Request) -> Result<Vec<String>> {
        let Self { state, partition, .. } = self;
        let response = match request {
            keyspace::Request::Write(name, command) => return Ok(self.run(Command::Keyspace(name, command))),
            keyspace::Request::Read(name, read, _) => partition.read_keyspace(state, &name, &read, self.clock_ms),
            keyspace::Request::Changes(name, query) => partition.keyspace_changes(state, &name, &query, true),
            keyspace::Request::List => return Err("only a replica can list keyspaces".to_owned()),
        };
        Ok(vec![keyspaces::response(&response.map_err(|error| error.to_string())?)])
    }

    fn txns(&self, name: Option<&str>) -> Result<Vec<String>> {
        let clock_ms = self.partition.clock_ms();
        let text = |error: annulus_core::partition::Error| error.to_string();
        match name {
            None => {
                let open = self.partition.open_txns(&self.state, clock_ms, 0, 100).map_err(text)?;
                Ok(open.iter().map(txn_view).collect())
            }
            Some(name) => {
                let name = txn::Name::new(name.to_owned().into()).map_err(|error| error.to_string())?;
                let known = self.partition.known_of(&self.state, &name, clock_ms).map_err(text)?;
                Ok(vec![reply(&Reply::KnownTxn(known))])
            }
        }
    }

    fn crowd(&mut self, arguments: &mut Arguments) -> Result<Vec<String>> {
        let (name, count): (_, u32) = (arguments.need("a lock")?, arguments.number("a count")?);
        let mode = arguments.option("mode").map_or(String::new(), |mode| format!(" mode={mode}"));
        let mut last = Vec::new();
        for number in 0..count {
            let line = format!("lock acquire {name} crowd-{number}{mode} wait=30s");
            last = self.run(Command::Lock(Arguments::new(&line).1.lock()?));
        }
        Ok(last)
    }

    fn locks(&self, arguments: &mut Arguments) -> Result<Vec<String>> {
        let clock_ms = self.clock_ms.max(self.partition.clock_ms());
        let (locks, more) =
            self.partition.list_locks(&self.state, &arguments.scan()?, clock_ms).map_err(|error| error.to_string())?;
        let mut lines = clipped(locks.iter().flat_map(lock_view).collect(), 3);
        lines.extend(more.then(|| "more".to_owned()));
        Ok(lines)
    }

    fn records(&self) -> Vec<String> {
        let names = [
            "meta",
            "values",
            "idempotency",
            "value expiries",
            "idempotency expiries",
            "locks",
            "lock expiries",
            "fences",
            "fence expiries",
            "open txns",
            "finished txns",
            "txn expiries",
            "released locks",
            "moments",
            "saved records",
            "restore",
            "batches of outcomes",
            "keyspaces",
            "records of keyspaces",
            "batches of writes",
        ];
        let mut counts = BTreeMap::<u8, usize>::new();
        let mut count = |key: &[u8], _: &[u8]| {
            *counts.entry(key[0]).or_default() += 1;
            ControlFlow::Continue(())
        };
        self.state.range(TABLE, &[], None, &mut count).expect("a state in memory can be read");
        let counts = counts.iter().map(|(kind, count)| format!("{} {count}", names[usize::from(*kind)]));
        let next = match self.partition.next_expiry_ms() {
            u64::MAX => "never".to_owned(),
            next => format!("{next}ms"),
        };
        vec![
            counts.collect::<Vec<_>>().join(", "),
            format!("clock {}ms, next expiry {next}, {} bytes", self.partition.clock_ms(), self.partition.bytes()),
        ]
    }

    fn change(&mut self, command: &str, arguments: &mut Arguments) -> Result<Vec<String>> {
        let write = match command {
            "put" => arguments.put()?,
            "touch" => arguments.touch()?,
            _ => arguments.delete()?,
        };
        Ok(self.write(write))
    }

    fn many(&mut self, arguments: &mut Arguments) -> Result<Vec<String>> {
        let count: u32 = arguments.number("a count")?;
        let value = arguments.option("value").unwrap_or("x");
        let options = ["ttl", "name", "fence"].map(|name| arguments.option(name).map(|value| (name, value)));
        for number in 0..count {
            let options = options.iter().flatten().map(|(name, value)| match *name {
                "name" => format!(" name=n{number}"),
                "fence" => format!(" fence=lock-{number}:{value}"),
                _ => format!(" {name}={value}"),
            });
            let line = format!("put many-{number} {value}{}", options.collect::<String>());
            let write = Arguments::new(&line).1.put()?;
            self.write(write);
        }
        Ok(vec![format!("{}: the last of {count}", self.index)])
    }
}

/// Returns the trace line of an entry, followed by the lock waits that it ended.
fn with_settled(first: String, gone: &[lock::WaitEnd]) -> Vec<String> {
    let lines: Vec<_> = std::iter::once(first).chain(gone.iter().map(settled)).collect();
    clipped(lines, 4)
}

/// Shortens a long list to its first lines and the last two.
fn clipped(mut lines: Vec<String>, first: usize) -> Vec<String> {
    if lines.len() > 2 * first {
        let left_out = lines.len() - first - 2;
        lines.splice(first..lines.len() - 2, [format!("… {left_out} more …")]);
    }
    lines
}

impl script::Player for Player {
    fn play(&mut self, line: &str) -> Result<Vec<String>> {
        let (command, mut arguments) = Arguments::new(line);
        let output = match command {
            "put" | "touch" | "delete" => self.change(command, &mut arguments)?,
            "rules" => {
                self.rules = match arguments.need("first, second, third, fourth or fifth")? {
                    "fifth" => Rules::Fifth,
                    "fourth" => Rules::Fourth,
                    "third" => Rules::Third,
                    "second" => Rules::Second,
                    _ => Rules::First,
                };
                Vec::new()
            }
            "many" => self.many(&mut arguments)?,
            "expire" => {
                let Applied::Expired(gone) = self.apply(Command::Expire) else { panic!("expected an expiry") };
                let first = format!("{}: clock {}ms", self.index, self.partition.clock_ms());
                with_settled(first, &gone)
            }
            "lock" => self.run(Command::Lock(arguments.lock()?)),
            "txn" => self.run(Command::Txn(arguments.txn()?)),
            "moment" => self.moment(backups::moment_request(&mut arguments)?)?,
            "restore" => match backups::restore_command(&mut arguments)? {
                Some(command) => self.run(Command::Restore(command)),
                None => vec![backups::status(&self.partition.restore_status())],
            },
            "keyspace" => self.keyspace(keyspaces::request(&mut arguments)?)?,
            "txns" => self.txns(arguments.word())?,
            "hidden" => match self.partition.hides(&arguments.key()?) {
                None => vec!["no".to_owned()],
                Some(by) => vec![format!("by {}", super::trace::id(&by.id))],
            },
            "crowd" => self.crowd(&mut arguments)?,
            "locks" => self.locks(&mut arguments)?,
            "extend" => {
                assert_eq!(self.apply(Command::ExtendLeases), Applied::Nothing);
                vec![format!("{}: clock {}ms", self.index, self.partition.clock_ms())]
            }
            "configure" => {
                let step = configure(&mut arguments)?;
                assert_eq!(self.apply(Command::Configure(step)), Applied::Configure(step));
                vec![format!("{}: {}", self.index, super::trace::step(step))]
            }
            "clock" => {
                self.clock_ms = arguments.duration()?.as_millis() as u64;
                Vec::new()
            }
            "get" => {
                let (key, clock_ms) = (arguments.key()?, self.clock_ms.max(self.partition.clock_ms()));
                let item = self.partition.get_at(&self.state, &key, clock_ms).map_err(|error| error.to_string())?;
                vec![reply(&Reply::Get(item))]
            }
            "scan" => {
                let scan = arguments.scan()?;
                let clock_ms = self.clock_ms.max(self.partition.clock_ms());
                page(&self.partition.scan(&self.state, &scan, clock_ms).map_err(|error| error.to_string())?)
            }
            "records" => self.records(),
            "reload" => {
                self.partition = Partition::load(&self.state, TABLE).map_err(|error| error.to_string())?;
                Vec::new()
            }
            _ => return Err(format!("there is no command `{command}`")),
        };
        arguments.end()?;
        self.partition.check(&self.state).map_err(|error| error.to_string())?;
        Ok(output)
    }
}
