//! Conversions between the enums of the Kubernetes API and those of a store's policy. They are separate types, because the API
//! has a schema and its own version.

use crate::security::{Clients, TlsClients, TlsMembers};
use crate::storage_access::Can;

macro_rules! same_variants {
    ($api:ident, $policy:ident: $($variant:ident),*) => {
        impl From<$api> for annulus_access::$policy {
            fn from(value: $api) -> Self {
                match value { $($api::$variant => Self::$variant,)* }
            }
        }

        impl From<annulus_access::$policy> for $api {
            fn from(value: annulus_access::$policy) -> Self {
                match value { $(annulus_access::$policy::$variant => Self::$variant,)* }
            }
        }
    };
}

same_variants!(Clients, Clients: Open, Authenticated);
same_variants!(TlsClients, ClientTls: Off, Optional, Required);
same_variants!(TlsMembers, MemberTlsStep: Off, Accept, Connect, Required);
same_variants!(Can, Can: Read, Write, Hold, Inspect, Admin, Metrics);
