//! Support for both test programs: `simulator`, which plain `cargo test` runs, and `seeds`, which has the long runs.

use crate::profile::Profile;
use crate::world::{Report, run};

/// The seeds that `simulator` runs. `seeds` uses them only to check that a run is deterministic.
pub const QUICK_SEEDS: [(u64, Profile); 18] = [
    (1, Profile::General),
    (2, Profile::General),
    (3, Profile::Crashes),
    (4, Profile::Leases),
    (5, Profile::Rings),
    (6, Profile::Replacements),
    (7, Profile::LateMaps),
    (8, Profile::Locks),
    (9, Profile::Transactions),
    (10, Profile::Releases),
    (11, Profile::Watches),
    (12, Profile::Moments),
    (13, Profile::Damage),
    (14, Profile::Keyspaces),
    (15, Profile::Listings),
    (16, Profile::Restores),
    (17, Profile::Recoveries),
    (18, Profile::SlowMembers),
];

/// Runs a seed.
///
/// # Errors
/// If the run fails, saves its trace in the folder `traces`, and returns a message with the replay command.
pub fn run_seed(seed: u64, profile: Profile, traces: &str) -> Result<Report, String> {
    let report = run(seed, profile);
    let Some(failure) = &report.failure else { return Ok(report) };
    let path = report.trace.save(traces, &format!("{profile:?}-{seed}"));
    Err(format!("seed {seed}: {failure}\ntrace: {}\nreplay: {}", path.display(), replay_command(seed, profile)))
}

/// Returns the shell command that runs one seed and saves its trace.
pub fn replay_command(seed: u64, profile: Profile) -> String {
    let profile = if profile == Profile::General { String::new() } else { format!("ANNULUS_PROFILE={profile:?} ") };
    format!("{profile}ANNULUS_SEED={seed} cargo crate annulus-simulator --test simulator replay -- --nocapture")
}

/// Returns the profile that `ANNULUS_PROFILE` names, or `General` if the variable is not set.
pub fn profile_from_env() -> Profile {
    std::env::var("ANNULUS_PROFILE").map_or(Profile::General, |name| {
        let all = Profile::ALL;
        let named = all.into_iter().find(|profile| format!("{profile:?}") == name);
        named.unwrap_or_else(|| panic!("ANNULUS_PROFILE is `{name}`; it must be one of {all:?}"))
    })
}
