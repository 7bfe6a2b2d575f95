//! Named biases of the random parameters of a run.

/// Biases a run towards one class of bugs. All profiles use the same checks of safety.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Profile {
    /// No bias.
    General,
    /// Frequent crashes and power losses, with quick restarts.
    Crashes,
    /// Pauses, suspensions and cuts that last about as long as a lease.
    Leases,
    /// Members are cut off in pairs while those that both can reach are restarted.
    Bounces,
    /// Checkpoints are frequent and slow, and members die during them.
    Checkpoints,
    /// All members die right after elections.
    Elections,
    /// Slow disks and frequent leader changes.
    SlowDisks,
    /// Members join and leave all the time, while others die and are cut off.
    Rings,
    /// A few members repeatedly join and leave, so that replicas return to earlier locations.
    Turns,
    /// Members adopt maps with long delays, and changes are often reverted.
    LateMaps,
    /// Faults hit a group as soon as its move starts.
    Moves,
    /// Two operators contradict each other, while the map group's leaders die.
    Operators,
    /// Members lose their volumes, are replaced, and come back.
    Replacements,
    /// Members restart while their forwarded requests are still in flight.
    Answers,
    /// A heavy lock workload, with all kinds of faults.
    Locks,
    /// A heavy transaction workload, with all kinds of faults.
    Transactions,
    /// Members switch between two releases, while others join and leave.
    Releases,
    /// Watches during all kinds of faults and changes of members.
    Watches,
    /// Moments during transactions, all kinds of faults and changes of members.
    Moments,
    /// The same, while a disk damages data and the store checks its replicas.
    Damage,
    /// Keyspaces and their watches during all kinds of faults, changes of members and mixed releases.
    Keyspaces,
    /// Keyspaces during the faults and moments of `Damage`.
    DamagedKeyspaces,
    /// Listings during the workload and the faults of `Transactions`.
    Listings,
    /// Backups and restores during the workload and the faults of `Keyspaces`.
    Restores,
    /// Keyspaces lose the majority of their replicas, and the store is recovered during all kinds of faults.
    Recoveries,
    /// Members stay slow, and links stay cut. Only this profile checks the progress during its faults.
    SlowMembers,
    /// The workload and the faults of `Watches`, with requests that arrive in batches.
    Batches,
}

impl Profile {
    /// All variants of [`Profile`].
    pub const ALL: [Self; 27] = [
        Self::General,
        Self::Crashes,
        Self::Leases,
        Self::Bounces,
        Self::Checkpoints,
        Self::Elections,
        Self::SlowDisks,
        Self::Rings,
        Self::Turns,
        Self::LateMaps,
        Self::Moves,
        Self::Operators,
        Self::Replacements,
        Self::Answers,
        Self::Locks,
        Self::Transactions,
        Self::Releases,
        Self::Watches,
        Self::Moments,
        Self::Damage,
        Self::Keyspaces,
        Self::DamagedKeyspaces,
        Self::Listings,
        Self::Restores,
        Self::Recoveries,
        Self::SlowMembers,
        Self::Batches,
    ];
}
