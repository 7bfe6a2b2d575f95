//! The identity of this program in a store: a short-lived token of the store's admin ServiceAccount. The cluster's RBAC decides which
//! users may create one. The token stays in memory, and only this store accepts it.

use std::time::{Duration, SystemTime};

use annulus_crds::security::{CA_KEY, admin_service_account, audience, ca_config_map, member_name};
use annulus_tls::{Connector, Options, Pem};
use http::HeaderValue;
use k8s_openapi::api::core::v1::{ConfigMap, ServiceAccount};
use kube::api::{Api, PostParams};
use serde_json::{Value, json};

use crate::connect::Server;
use crate::port_error::Error;

/// The shortest lifetime that the API server allows.
const TOKEN_LIFETIME: Duration = Duration::from_secs(600);

#[derive(Clone)]
pub(crate) struct Credentials {
    /// Accepts only members of the store.
    pub(crate) connector: Connector,
    pub(crate) authorization: HeaderValue,
    /// Not monotonic time, because a token also expires while this machine is suspended.
    created: SystemTime,
}

impl Credentials {
    /// Reads the CA bundle and creates a token. The caller limits the time.
    pub(crate) async fn create(server: &Server, cluster: &str) -> Result<Self, Error> {
        let created = SystemTime::now();
        match tokio::join!(connector(server, cluster), authorization(server, cluster)) {
            (Err(Error::Forbidden { permission: first, namespace }), Err(Error::Forbidden { permission, .. })) => {
                Err(Error::Forbidden { permission: format!("{first} and to {permission}"), namespace })
            }
            (connector, authorization) => Ok(Self { connector: connector?, authorization: authorization?, created }),
        }
    }

    pub(crate) fn is_fresh(&self) -> bool {
        self.created.elapsed().is_ok_and(|age| age < TOKEN_LIFETIME / 2)
    }
}

async fn connector(server: &Server, cluster: &str) -> Result<Connector, Error> {
    let name = ca_config_map(cluster, &server.namespace, &server.namespace);
    let bundle = Api::<ConfigMap>::namespaced(server.client.clone(), &server.namespace).get(&name).await;
    let bundle = bundle.map_err(|error| Error::of_api(server, &format!("get the ConfigMap {name}"), error))?;
    let ca = Pem::Text(bundle.data.and_then(|mut data| data.remove(CA_KEY)).unwrap_or_default());
    Connector::new(Options { ca: Some(ca), identity: None, server_name: Some(member_name(cluster, &server.namespace)) })
        .map_err(|error| Error::Failed(format!("{CA_KEY} of the ConfigMap {name} can't be used: {}", error.reason)))
}

async fn authorization(server: &Server, cluster: &str) -> Result<HeaderValue, Error> {
    let account = admin_service_account(cluster);
    let request = json!({
        "apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest",
        "spec": {"audiences": [audience(cluster, &server.namespace)], "expirationSeconds": TOKEN_LIFETIME.as_secs()},
    });
    let accounts = Api::<ServiceAccount>::namespaced(server.client.clone(), &server.namespace);
    let created = accounts.create_subresource("token", &account, &PostParams::default(), &request).await;
    let created: Value = created
        .map_err(|error| Error::of_api(server, &format!("create serviceaccounts/token for {account}"), error))?;
    let header =
        created["status"]["token"].as_str().and_then(|token| HeaderValue::try_from(format!("Bearer {token}")).ok());
    let mut header = header.ok_or_else(|| Error::Failed(format!("the API server returned no token for {account}")))?;
    header.set_sensitive(true);
    Ok(header)
}
