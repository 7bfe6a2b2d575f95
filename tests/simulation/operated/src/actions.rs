//! Random user actions, and faults in Kubernetes and the operator.

use annulus_simulator::rng::Rng;

/// Maximum lag of the caches, in seconds.
const MAX_LAG: u64 = 6;

/// A user action or a fault.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// Sets the number of members.
    Scale(i64),
    /// Sets the replication factor.
    Replicas(i32),
    /// Scales the cluster, and reverts the change soon after.
    ScaleAndRevert,
    /// Changes the image.
    Roll,
    Drain,
    Undrain,
    LosePod,
    /// Deletes a pod and its claim.
    LoseVolume,
    /// Erases a volume, but keeps its claim.
    EmptyVolume,
    /// Powers off a node.
    KillNode,
    /// Isolates a node from everything except clients.
    CutNode,
    RestoreNode(String),
    /// The operator crashes after this number of writes.
    CrashAfter(u64),
    /// The operator crashes now.
    Crash,
    /// Pauses the operator for this number of seconds. Another operator takes over before it resumes.
    Pause(u64),
    /// The API server starts to fail or lose requests.
    ApiFault,
    /// The API server works normally again.
    RestoreApi,
    /// Delays the operator's watches by this number of seconds.
    Lag(usize),
}

/// The names of all kinds, for counting.
pub const KINDS: [&str; 18] = [
    "Scale",
    "Replicas",
    "ScaleAndRevert",
    "Roll",
    "Drain",
    "Undrain",
    "LosePod",
    "LoseVolume",
    "EmptyVolume",
    "KillNode",
    "CutNode",
    "RestoreNode",
    "CrashAfter",
    "Crash",
    "Pause",
    "ApiFault",
    "RestoreApi",
    "Lag",
];

impl Action {
    /// Draws the next action.
    pub fn draw(rng: &mut Rng) -> Self {
        let all = [
            (4, Self::Scale(*rng.pick(&[3, 4, 5, 5]))),
            (2, Self::Replicas(*rng.pick(&[1, 3, 5]))),
            (3, Self::ScaleAndRevert),
            (3, Self::Roll),
            (1, Self::Drain),
            (2, Self::Undrain),
            (2, Self::LosePod),
            (3, Self::LoseVolume),
            (2, Self::EmptyVolume),
            (4, Self::KillNode),
            (2, Self::CutNode),
            (4, Self::CrashAfter(rng.within(1..=6))),
            (1, Self::Crash),
            (3, Self::Pause(rng.within(4..=20))),
            (4, Self::ApiFault),
            (3, Self::Lag(usize::try_from(rng.within(0..=MAX_LAG)).expect("in range"))),
        ];
        let places: Vec<(u32, usize)> = all.iter().enumerate().map(|(place, (weight, _))| (*weight, place)).collect();
        let place = rng.weighted(&places).expect("some weight is not 0");
        all[place].1.clone()
    }

    /// Returns the variant name, as listed in [`KINDS`].
    pub fn kind(&self) -> String {
        let text = format!("{self:?}");
        text.split(|letter: char| !letter.is_alphabetic()).next().unwrap_or_default().to_owned()
    }
}
