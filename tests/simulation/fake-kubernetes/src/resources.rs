//! The resource types of the simulated server.

/// Properties of a resource type.
#[derive(Debug, PartialEq, Eq)]
pub struct Resource {
    /// The API group; empty: the core one.
    pub group: &'static str,
    pub version: &'static str,
    /// The name in paths.
    pub plural: &'static str,
    /// The name in objects.
    pub kind: &'static str,
    pub namespaced: bool,
    /// Whether it has a `status` subresource. Writes to the main object then ignore the status.
    pub has_status: bool,
    /// Whether changes of the spec are counted in `metadata.generation`.
    pub has_generation: bool,
    /// Whether it is defined by a CustomResourceDefinition.
    pub custom: bool,
}

const fn plain(
    group: &'static str,
    version: &'static str,
    plural: &'static str,
    kind: &'static str,
    namespaced: bool,
) -> Resource {
    Resource { group, version, plural, kind, namespaced, has_status: false, has_generation: false, custom: false }
}

const fn with_status(mut resource: Resource) -> Resource {
    resource.has_status = true;
    resource
}

const fn with_generation(mut resource: Resource) -> Resource {
    resource.has_generation = true;
    resource
}

const fn custom(resource: Resource) -> Resource {
    let mut resource = with_generation(with_status(resource));
    resource.custom = true;
    resource
}

static RESOURCES: [Resource; 24] = [
    with_status(plain("", "v1", "nodes", "Node", false)),
    with_status(plain("", "v1", "namespaces", "Namespace", false)),
    with_status(plain("", "v1", "pods", "Pod", true)),
    with_status(plain("", "v1", "persistentvolumeclaims", "PersistentVolumeClaim", true)),
    with_status(plain("", "v1", "services", "Service", true)),
    plain("", "v1", "configmaps", "ConfigMap", true),
    plain("", "v1", "secrets", "Secret", true),
    plain("", "v1", "serviceaccounts", "ServiceAccount", true),
    plain("", "v1", "events", "Event", true),
    plain("events.k8s.io", "v1", "events", "Event", true),
    plain("coordination.k8s.io", "v1", "leases", "Lease", true),
    with_generation(plain("networking.k8s.io", "v1", "networkpolicies", "NetworkPolicy", true)),
    with_generation(with_status(plain("policy", "v1", "poddisruptionbudgets", "PodDisruptionBudget", true))),
    plain("storage.k8s.io", "v1", "storageclasses", "StorageClass", false),
    with_generation(plain(
        "admissionregistration.k8s.io",
        "v1",
        "mutatingwebhookconfigurations",
        "MutatingWebhookConfiguration",
        false,
    )),
    custom(plain("annulus.dev", "v1alpha1", "storageclusters", "StorageCluster", true)),
    custom(plain("annulus.dev", "v1alpha1", "storageaccesses", "StorageAccess", true)),
    custom(plain("cert-manager.io", "v1", "certificates", "Certificate", true)),
    custom(plain("annulus.dev", "v1alpha1", "storagebackups", "StorageBackup", true)),
    custom(plain("annulus.dev", "v1alpha1", "storagebackupschedules", "StorageBackupSchedule", true)),
    custom(plain("annulus.dev", "v1alpha1", "storagekeyspaces", "StorageKeyspace", true)),
    with_generation(with_status(plain("batch", "v1", "jobs", "Job", true))),
    with_generation(with_status(plain("apps", "v1", "deployments", "Deployment", true))),
    plain("", "v1", "limitranges", "LimitRange", true),
];

/// One of the server's resources.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Kind(usize);

impl Kind {
    /// The resource at a path.
    pub fn find(group: &str, version: &str, plural: &str) -> Option<Self> {
        let found =
            |resource: &Resource| resource.group == group && resource.version == version && resource.plural == plural;
        RESOURCES.iter().position(found).map(Self)
    }

    /// The first resource with this name in paths, in any group.
    pub(crate) const fn named(plural: &str) -> Option<Self> {
        let mut index = 0;
        while index < RESOURCES.len() {
            if RESOURCES[index].plural.eq_ignore_ascii_case(plural) {
                return Some(Self(index));
            }
            index += 1;
        }
        None
    }

    /// The resource of a type.
    ///
    /// # Panics
    ///
    /// If the simulated server does not support the type.
    pub fn of<K: kube::Resource<DynamicType = ()>>() -> Self {
        let (group, version, plural) = (K::group(&()), K::version(&()), K::plural(&()));
        Self::find(&group, &version, &plural)
            .unwrap_or_else(|| panic!("the simulated server has no {plural}.{version}.{group}"))
    }

    /// Returns the properties of this resource.
    pub fn resource(self) -> &'static Resource {
        &RESOURCES[self.0]
    }

    /// Returns the value of `apiVersion`.
    pub fn api_version(self) -> String {
        let Resource { group, version, .. } = self.resource();
        if group.is_empty() { (*version).to_owned() } else { format!("{group}/{version}") }
    }

    /// Returns the name used in messages, such as `pods` or `storageclusters.annulus.dev`.
    pub fn full_name(self) -> String {
        let Resource { group, plural, .. } = self.resource();
        if group.is_empty() { (*plural).to_owned() } else { format!("{plural}.{group}") }
    }

    pub(crate) fn pods() -> Self {
        const { Self::named("pods").unwrap() }
    }

    pub(crate) fn claims() -> Self {
        const { Self::named("persistentvolumeclaims").unwrap() }
    }

    pub(crate) fn limit_ranges() -> Self {
        const { Self::named("limitranges").unwrap() }
    }

    pub(crate) fn nodes() -> Self {
        const { Self::named("nodes").unwrap() }
    }

    pub(crate) fn classes() -> Self {
        const { Self::named("storageclasses").unwrap() }
    }

    pub(crate) fn budgets() -> Self {
        const { Self::named("poddisruptionbudgets").unwrap() }
    }

    pub(crate) fn services() -> Self {
        const { Self::named("services").unwrap() }
    }
}

/// Unique address of an object.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Key {
    pub kind: Kind,
    /// Empty for cluster-scoped objects.
    pub namespace: String,
    pub name: String,
}

impl Key {
    /// Creates a key. `namespace` is empty for cluster-scoped objects.
    pub fn new(kind: Kind, namespace: &str, name: &str) -> Self {
        Self { kind, namespace: namespace.to_owned(), name: name.to_owned() }
    }
}
