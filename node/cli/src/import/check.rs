//! Reads the whole input without writing: before an import, and for `--dry-run`.

use std::io::{self, BufWriter, Write};

use annulus_client::Client;
use annulus_command::eprintln;
use annulus_command::exit::Failure;
use annulus_command::output::{self, keys};
use annulus_command::problem::is_rate_limited;
use futures_util::StreamExt;
use futures_util::stream::iter;

use super::sink::Entry;
use super::source::Reading;

/// Further invalid items are only counted.
const MAX_SHOWN_PROBLEMS: u64 = 20;
/// Number of keys that a dry run reads at the same time.
const CONCURRENT_GETS: usize = 32;

/// The valid keys of an input. Invalid items are reported on the way.
struct Checked {
    reading: Reading,
    problems: u64,
}

impl Checked {
    /// Returns the next keys, or `None` at the end of a valid input.
    async fn next(&mut self) -> Result<Option<Vec<Entry>>, Failure> {
        let rejected = |reason: &str| Err(Failure::Usage(format!("{reason}. Nothing was imported.")));
        match (self.reading.next().await, self.problems) {
            (Ok(Some(items)), _) => {
                let valid = items.into_iter().filter_map(|item| item.entry.map_err(|it| self.report(&it)).ok());
                Ok(Some(valid.collect()))
            }
            (Err(reason), _) => rejected(&reason),
            (Ok(None), 0) => Ok(None),
            (Ok(None), 1) => rejected("the input has 1 problem"),
            (Ok(None), count @ ..=MAX_SHOWN_PROBLEMS) => rejected(&format!("the input has {count} problems")),
            (Ok(None), count) => {
                rejected(&format!("the input has {count} problems; these are the first {MAX_SHOWN_PROBLEMS}"))
            }
        }
    }

    fn report(&mut self, problem: &str) {
        self.problems += 1;
        if self.problems <= MAX_SHOWN_PROBLEMS {
            eprintln!("annulus: {problem}");
        }
    }
}

/// Fails if any part of the input is invalid.
pub(super) async fn validate(reading: Reading) -> Result<(), Failure> {
    let mut checked = Checked { reading, problems: 0 };
    while checked.next().await?.is_some() {}
    Ok(())
}

/// Like [`validate`], and prints what an import would do with each key.
pub(super) async fn dry_run(reading: Reading, client: &Client, if_absent: bool) -> Result<(), Failure> {
    let mut checked = Checked { reading, problems: 0 };
    let mut out = BufWriter::new(io::stdout());
    let (mut created, mut existing, mut same) = (0, 0_u64, 0_u64);
    while let Some(entries) = checked.next().await? {
        let mut results =
            iter(&entries).map(|entry| compare(client, entry)).buffered(CONCURRENT_GETS).zip(iter(&entries));
        while let Some((is_same, entry)) = results.next().await {
            let is_same = is_same?;
            *(if is_same.is_some() { &mut existing } else { &mut created }) += 1;
            same += u64::from(is_same == Some(true));
            let action = match is_same {
                None => "create",
                Some(_) if if_absent => "skip",
                Some(true) => "same",
                Some(false) => "overwrite",
            };
            writeln!(out, "{action}\t{}", output::name(&entry.key))?;
        }
        out.flush()?;
    }
    checked.reading.notes.print();
    let rest = match existing {
        0 => String::new(),
        _ if if_absent => format!(", and skip {existing} that already exist"),
        _ => format!(", and overwrite {existing} ({same} with the same value)"),
    };
    eprintln!("annulus: Would create {}{rest}. Nothing was changed.", keys(created));
    Ok(())
}

/// Returns whether the store has the same value, or `None` if it does not have the key.
async fn compare(client: &Client, entry: &Entry) -> Result<Option<bool>, Failure> {
    loop {
        match client.get(&entry.key).await {
            // At a request limit, the reads take turns, and one of them can wait for longer than its timeout.
            Err(error) if is_rate_limited(&error) => {}
            result => return Ok(result?.map(|item| item.value == entry.value)),
        }
    }
}
