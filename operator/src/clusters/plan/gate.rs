//! Gates: the reasons why the next step must wait.
//!
//! A new gate needs a variant, an entry in `ALL` and in `row`, a description in `crds/src/storage_cluster.rs`, and a
//! section in `docs/troubleshooting.md`. Tests check that the descriptions are complete.

/// Reason why the next step must wait. Shown in `status.plan.gate`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Gate {
    /// The cluster is paused.
    Paused,
    /// The cluster must not be deleted.
    DeletionProtected,
    /// The deletion waits for a backup.
    FinalBackup,
    /// Pods or claims are terminating.
    PodsStopping,
    /// A pod does not exist yet or cannot start.
    PodNotReady,
    /// A claim has no volume.
    VolumeNotBound,
    /// A member does not respond yet.
    MemberSilent,
    /// A member's Kubernetes node is down.
    NodeDown,
    /// A member's disk does not finish its writes.
    HungDisk,
    /// Two running members don't reach each other.
    LinkDown,
    /// A finalizer of another controller blocks the deletion of a pod.
    HeldByOthers,
    /// A volume belongs to another store.
    ForeignVolume,
    /// Members have to report which store their volumes belong to.
    VolumesUnidentified,
    /// Volumes of several earlier stores exist.
    SeveralStores,
    /// The map leader does not respond.
    StoreUnreachable,
    /// The store existed, but all volumes are empty.
    StoreLost,
    /// The store is still moving replicas.
    MovesUnderWay,
    /// Another member is not ready.
    MemberNotReady,
    /// A member is unreachable for its peers, has an older map, or is catching up.
    MemberBehind,
    /// A damaged replica must be repaired first.
    ReplicaDamaged,
    /// A partition would lose its quorum.
    QuorumAtRisk,
    /// At least half of the members are unreachable, which suggests a network or zone outage.
    MassFailure,
    /// `spec.replacement.maxConcurrent` is reached.
    ReplacementBudget,
    /// The members lack disk space for the replicas that would move to them.
    DiskSpace,
    /// Too few undrained members would remain for the replication factor.
    DrainRefused,
    /// The store rejected a change.
    StoreRefuses,
    /// The image of a new store can't enforce its security settings.
    SecurityUnsupported,
}

/// Whether a gate opens without intervention.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Passes {
    /// Work is in progress and will finish.
    Soon,
    /// Opens automatically unless something is broken.
    ByItself,
    /// Needs a user action or the end of an outage.
    WithHelp,
}

impl Gate {
    /// Every gate, for tests and documentation.
    pub const ALL: [Self; 27] = [
        Self::Paused,
        Self::DeletionProtected,
        Self::FinalBackup,
        Self::PodsStopping,
        Self::PodNotReady,
        Self::VolumeNotBound,
        Self::MemberSilent,
        Self::NodeDown,
        Self::HungDisk,
        Self::LinkDown,
        Self::HeldByOthers,
        Self::ForeignVolume,
        Self::VolumesUnidentified,
        Self::SeveralStores,
        Self::StoreUnreachable,
        Self::StoreLost,
        Self::MovesUnderWay,
        Self::MemberNotReady,
        Self::MemberBehind,
        Self::ReplicaDamaged,
        Self::QuorumAtRisk,
        Self::MassFailure,
        Self::ReplacementBudget,
        Self::DiskSpace,
        Self::DrainRefused,
        Self::StoreRefuses,
        Self::SecurityUnsupported,
    ];

    fn row(self) -> (&'static str, Passes) {
        match self {
            Self::Paused => ("Paused", Passes::WithHelp),
            Self::DeletionProtected => ("DeletionProtected", Passes::WithHelp),
            Self::FinalBackup => ("FinalBackup", Passes::ByItself),
            Self::PodsStopping => ("PodsStopping", Passes::Soon),
            Self::PodNotReady => ("PodNotReady", Passes::ByItself),
            Self::VolumeNotBound => ("VolumeNotBound", Passes::WithHelp),
            Self::MemberSilent => ("MemberSilent", Passes::ByItself),
            Self::NodeDown => ("NodeDown", Passes::WithHelp),
            Self::HungDisk => ("HungDisk", Passes::WithHelp),
            Self::LinkDown => ("LinkDown", Passes::WithHelp),
            Self::HeldByOthers => ("HeldByOthers", Passes::WithHelp),
            Self::ForeignVolume => ("ForeignVolume", Passes::WithHelp),
            Self::VolumesUnidentified => ("VolumesUnidentified", Passes::ByItself),
            Self::SeveralStores => ("SeveralStores", Passes::WithHelp),
            Self::StoreUnreachable => ("StoreUnreachable", Passes::WithHelp),
            Self::StoreLost => ("StoreLost", Passes::WithHelp),
            Self::MovesUnderWay => ("MovesUnderWay", Passes::Soon),
            Self::MemberNotReady => ("MemberNotReady", Passes::ByItself),
            Self::MemberBehind => ("MemberBehind", Passes::ByItself),
            Self::ReplicaDamaged => ("ReplicaDamaged", Passes::ByItself),
            Self::QuorumAtRisk => ("QuorumAtRisk", Passes::WithHelp),
            Self::MassFailure => ("MassFailure", Passes::WithHelp),
            Self::ReplacementBudget => ("ReplacementBudget", Passes::WithHelp),
            Self::DiskSpace => ("DiskSpace", Passes::WithHelp),
            Self::DrainRefused => ("DrainRefused", Passes::WithHelp),
            Self::SecurityUnsupported => ("SecurityUnsupported", Passes::WithHelp),
            Self::StoreRefuses => ("StoreRefuses", Passes::WithHelp),
        }
    }

    /// Returns the stable name used in the status.
    pub fn name(self) -> &'static str {
        self.row().0
    }

    /// Returns whether the gate opens without intervention.
    pub fn passes(self) -> Passes {
        self.row().1
    }
}

#[cfg(test)]
mod tests {
    use annulus_crds::StorageCluster;
    use kube::CustomResourceExt;

    use super::*;

    #[test]
    fn the_resource_documents_every_gate() {
        let crd = serde_json::to_value(StorageCluster::crd()).unwrap();
        let gate =
            "/spec/versions/0/schema/openAPIV3Schema/properties/status/properties/plan/properties/gate/description";
        let described = crd.pointer(gate).and_then(serde_json::Value::as_str).unwrap();
        for gate in Gate::ALL {
            assert!(described.contains(&format!("`{}`", gate.name())), "{} is not in: {described}", gate.name());
        }
    }

    #[test]
    fn every_gate_is_listed_once() {
        let names: std::collections::BTreeSet<&str> = Gate::ALL.iter().map(|gate| gate.name()).collect();
        assert_eq!(names.len(), Gate::ALL.len());
    }
}
