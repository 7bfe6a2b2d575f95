//! Runs one load of the cost test, for `tests/measure/instructions/count.py`. That script counts the instructions within [`member_code`].
//!
//! After the warm-up, this prints an empty line and waits for the end of its input. In the end, it prints the number of operations.

use std::io::{self, Write};
use std::process::ExitCode;
use std::sync::Once;

use annulus_simulator::growth::count;
use annulus_simulator::load::Load;
use annulus_simulator::work::Meter;

/// The allocator of real members.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn meter(work: &mut dyn FnMut()) {
    static WARM: Once = Once::new();
    WARM.call_once(|| drop(writeln!(io::stdout()).and_then(|()| io::copy(&mut io::stdin(), &mut io::sink()))));
    member_code(work);
}

#[inline(never)]
fn member_code(work: &mut dyn FnMut()) {
    work();
    // Prevents a tail call, which would remove this function from the stack.
    std::hint::black_box(());
}

fn main() -> io::Result<ExitCode> {
    let name = std::env::args().nth(1).unwrap_or_default();
    let Some((_, load)) = Load::ALL.into_iter().find(|(known, _)| *known == name) else {
        writeln!(io::stderr(), "usage: annulus-work {}", Load::ALL.map(|(name, _)| name).join("|"))?;
        return Ok(ExitCode::from(2));
    };
    let growth = count(load, Meter(meter)).map_err(io::Error::other)?;
    assert_eq!(growth.turned_away, 0, "no request is rejected while leaders are stable");
    writeln!(io::stdout(), "{}", growth.operations)?;
    Ok(ExitCode::SUCCESS)
}
