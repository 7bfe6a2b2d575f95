//! Parses the parts of a pod that injection needs, directly from JSON.
//!
//! Any client that reaches the webhook's port can send arbitrary input, so memory use is bounded. Lists are folded
//! while parsing or have a length limit. Known fields must have the same type as in a Pod, and other fields are
//! skipped.

use std::collections::BTreeMap;
use std::fmt;
use std::marker::PhantomData;

use annulus_crds::{inject, labels};
use serde::de::{Deserialize, Deserializer, Error, IgnoredAny, MapAccess, SeqAccess, Visitor};

/// Maximum number of containers in a list. It bounds memory use and exceeds any real pod.
pub const MOST_CONTAINERS: usize = 1000;
/// Maximum number of ports per container.
const MAX_PORTS: usize = 10_000;
/// Maximum number of search domains. Kubernetes allows fewer.
const MAX_SEARCHES: usize = 100;
/// The environment variable with the store's address for the application.
pub const ENDPOINT: &str = "ANNULUS_ENDPOINT";
/// The annotation of a mirror pod. The kubelet runs such a pod from a file, so a patch would have no effect.
pub const MIRROR: &str = "kubernetes.io/config.mirror";
/// The node label for the operating system.
const SYSTEM: &str = "kubernetes.io/os";

/// The labels and annotations to keep, in addition to [`inject::OPTIONS`].
const KNOWN: [&str; 8] = [
    inject::INJECT,
    inject::KEYSPACE,
    inject::SIDECAR,
    inject::CLUSTER_NAMESPACE,
    inject::VERSION,
    MIRROR,
    SYSTEM,
    labels::MANAGED_BY,
];

/// Defines a struct that deserializes only from a JSON object. Absent and `null` fields get their default.
macro_rules! read_object {
    ($(#[$about:meta])* pub struct $name:ident { $($(#[$field_about:meta])* $field:ident: $kind:ty = $key:literal,)* }) => {
        $(#[$about])*
        #[derive(Debug, Clone, Default, PartialEq, Eq)]
        pub struct $name {
            $($(#[$field_about])* pub $field: $kind,)*
        }

        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                struct Read;
                impl<'de> Visitor<'de> for Read {
                    type Value = $name;

                    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                        f.write_str("an object")
                    }

                    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<$name, A::Error> {
                        let mut read = $name::default();
                        while let Some(key) = map.next_key::<String>()? {
                            match key.as_str() {
                                $($key => {
                                    let value = map.next_value::<Option<$kind>>();
                                    let value = value.map_err(|error| A::Error::custom(format!("{}: {error}", $key)))?;
                                    read.$field = value.unwrap_or_default();
                                })*
                                _ => drop(map.next_value::<IgnoredAny>()?),
                            }
                        }
                        Ok(read)
                    }
                }
                deserializer.deserialize_map(Read)
            }
        }
    };
}

read_object! {
    /// The fields of a pod that injection uses.
    pub struct Pod {
        /// `None` only in a malformed request.
        metadata: Option<Metadata> = "metadata",
        /// `None` only in a malformed request.
        spec: Option<Spec> = "spec",
    }
}

read_object! {
    /// The relevant labels and annotations of a pod.
    pub struct Metadata {
        /// `None` if the field is absent.
        labels: Option<KnownKeys> = "labels",
        /// `None` if the field is absent.
        annotations: Option<KnownKeys> = "annotations",
    }
}

read_object! {
    /// The relevant fields of a pod spec.
    pub struct Spec {
        containers: Bounded<Container, MOST_CONTAINERS> = "containers",
        /// `None` if the field is absent.
        init_containers: Option<Bounded<Container, MOST_CONTAINERS>> = "initContainers",
        /// `None` if the field is absent.
        volumes: Option<Volumes> = "volumes",
        service_account: String = "serviceAccountName",
        host_network: bool = "hostNetwork",
        dns_policy: String = "dnsPolicy",
        dns: Dns = "dnsConfig",
        os: System = "os",
        node_selector: KnownKeys = "nodeSelector",
    }
}

read_object! {
    /// The `dnsConfig` of a pod.
    pub struct Dns {
        /// DNS search domains.
        searches: Bounded<String, MAX_SEARCHES> = "searches",
    }
}

read_object! {
    /// The operating system of a pod, such as `linux`.
    pub struct System {
        /// Empty if not set.
        name: String = "name",
    }
}

read_object! {
    /// The relevant fields of a container.
    pub struct Container {
        name: String = "name",
        image: String = "image",
        command: Command = "command",
        /// `Always` makes an init container a sidecar.
        restart_policy: String = "restartPolicy",
        /// `None` if the field is absent.
        env: Option<Environment> = "env",
        ports: Bounded<Port, MAX_PORTS> = "ports",
    }
}

read_object! {
    /// A port of a container.
    pub struct Port {
        container: i64 = "containerPort",
        host: i64 = "hostPort",
        /// Empty means `TCP`.
        protocol: String = "protocol",
    }
}

read_object! {
    /// An entry in a list of environment variables or volumes.
    pub struct Named {
        name: String = "name",
        /// Set for an `emptyDir` volume.
        empty: Option<IgnoredObject> = "emptyDir",
    }
}

/// An object whose content does not matter.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct IgnoredObject;

impl<'de> Deserialize<'de> for IgnoredObject {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Read;
        impl<'de> Visitor<'de> for Read {
            type Value = IgnoredObject;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("an object")
            }

            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<IgnoredObject, A::Error> {
                while map.next_entry::<IgnoredAny, IgnoredAny>()?.is_some() {}
                Ok(IgnoredObject)
            }
        }
        deserializer.deserialize_map(Read)
    }
}

/// Labels or annotations, filtered to the keys that injection uses.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KnownKeys {
    known: BTreeMap<&'static str, String>,
    /// The first unknown key that has the prefix of [`inject::OPTIONS`].
    pub misspelt: Option<String>,
}

impl KnownKeys {
    /// Returns the value of a known key.
    pub fn get(&self, key: &str) -> Option<&str> {
        self.known.get(key).map(String::as_str)
    }
}

impl<'de> Deserialize<'de> for KnownKeys {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Read;
        impl<'de> Visitor<'de> for Read {
            type Value = KnownKeys;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("an object of strings")
            }

            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<KnownKeys, A::Error> {
                let mut entries = KnownKeys::default();
                while let Some((key, value)) = map.next_entry::<String, Option<String>>()? {
                    if let Some(known) = KNOWN.iter().chain(&inject::OPTIONS).find(|known| **known == key) {
                        entries.known.insert(known, value.unwrap_or_default());
                    } else if key.starts_with(inject::PREFIX) {
                        entries.misspelt.get_or_insert(key);
                    }
                }
                Ok(entries)
            }
        }
        deserializer.deserialize_map(Read)
    }
}

/// A list that fails to parse if it has more than `MOST` elements.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Bounded<T, const MOST: usize>(pub Vec<T>);

impl<T, const MOST: usize> Default for Bounded<T, MOST> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<'de, T: Deserialize<'de>, const MOST: usize> Deserialize<'de> for Bounded<T, MOST> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut all = Vec::new();
        let read = |one: T| {
            let fits = all.len() < MOST;
            if fits {
                all.push(one);
            }
            fits
        };
        match fold(deserializer, read)? {
            true => Ok(Self(all)),
            false => Err(D::Error::custom(format!("there are more than {MOST}"))),
        }
    }
}

/// The start of a container's command.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Command {
    /// The first two words, which are enough to recognize a sidecar.
    pub first: Vec<String>,
}

impl<'de> Deserialize<'de> for Command {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut read = Self::default();
        fold(deserializer, |word: String| {
            if read.first.len() < 2 {
                read.first.push(word);
            }
            true
        })?;
        Ok(read)
    }
}

/// A summary of a container's environment variables.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Environment {
    /// Whether the container sets [`ENDPOINT`].
    pub has_endpoint: bool,
}

impl<'de> Deserialize<'de> for Environment {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut read = Self::default();
        fold(deserializer, |variable: Named| {
            read.has_endpoint |= variable.name == ENDPOINT;
            true
        })?;
        Ok(read)
    }
}

/// A summary of a pod's volumes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Volumes {
    /// Number of volumes named [`inject::CONTAINER`].
    pub named: usize,
    /// Whether one of those is an `emptyDir`, like the sidecar's volume.
    pub is_empty_dir: bool,
    /// Whether one is named [`inject::CREDENTIALS`].
    pub has_credentials: bool,
    /// Whether one is named [`inject::METRICS_TLS`].
    pub has_metrics_tls: bool,
}

impl<'de> Deserialize<'de> for Volumes {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut read = Self::default();
        fold(deserializer, |volume: Named| {
            read.has_credentials |= volume.name == inject::CREDENTIALS;
            read.has_metrics_tls |= volume.name == inject::METRICS_TLS;
            if volume.name == inject::CONTAINER {
                read.named += 1;
                read.is_empty_dir |= volume.empty.is_some();
            }
            true
        })?;
        Ok(read)
    }
}

/// Passes each list element to `each` until it returns false. Returns whether all elements were accepted.
fn fold<'de, D: Deserializer<'de>, T: Deserialize<'de>>(
    deserializer: D,
    each: impl FnMut(T) -> bool,
) -> Result<bool, D::Error> {
    struct Read<T, F>(F, PhantomData<T>);
    impl<'de, T: Deserialize<'de>, F: FnMut(T) -> bool> Visitor<'de> for Read<T, F> {
        type Value = bool;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("a list")
        }

        fn visit_seq<A: SeqAccess<'de>>(mut self, mut list: A) -> Result<bool, A::Error> {
            let mut is_wanted = true;
            while is_wanted && let Some(one) = list.next_element::<T>()? {
                is_wanted = (self.0)(one);
            }
            // Skip the remaining elements, so that parsing can continue after the list.
            while !is_wanted && list.next_element::<IgnoredAny>()?.is_some() {}
            Ok(is_wanted)
        }
    }
    deserializer.deserialize_seq(Read(each, PhantomData))
}

impl Pod {
    /// Returns the value of a known annotation.
    pub fn annotation(&self, key: &str) -> Option<&str> {
        self.metadata.as_ref()?.annotations.as_ref()?.get(key)
    }

    /// Returns the value of a known label.
    pub fn label(&self, key: &str) -> Option<&str> {
        self.metadata.as_ref()?.labels.as_ref()?.get(key)
    }
}

impl Spec {
    /// Returns whether the pod requires Windows, which the sidecar does not support.
    pub fn is_for_windows(&self) -> bool {
        self.os.name == "windows" || self.node_selector.get(SYSTEM) == Some("windows")
    }

    /// Returns the init containers, or an empty slice if the field is absent.
    pub fn init_containers(&self) -> &[Container] {
        self.init_containers.as_ref().map(|all| all.0.as_slice()).unwrap_or_default()
    }
}
