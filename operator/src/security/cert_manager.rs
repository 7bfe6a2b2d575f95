//! Certificates from cert-manager, for `spec.tls.issuerRef`.
//!
//! Members never mount cert-manager's Secrets. It replaces the certificate and the CA in one write, and members that receive this at
//! different times would reject each other. The operator copies both in the order of `rotation`.

use std::net::IpAddr;

use annulus_crds::security::{CA_KEY, IssuerRef};
use annulus_tls::issue::Pair;
use annulus_tls::operator_name;
use k8s_openapi::api::core::v1::Secret;
use kube::{CustomResource, Resource};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::blocker::{Blocker, Reason};
use super::objects::{Objects, digest, pair, text};
use super::request::Request;
use crate::text::chain;

/// The uses of the members' certificate. Clients have the first two.
static USAGES: [&str; 3] = ["digital signature", "client auth", "server auth"];

/// Start of the role of a keyspace's certificate.
const CLIENT_ROLE: &str = "keyspace-";

#[derive(CustomResource, Deserialize, Serialize, Clone, Debug)]
#[kube(group = "cert-manager.io", version = "v1", kind = "Certificate", namespaced, schema = "disabled")]
pub(super) struct CertificateSpec {
    #[serde(flatten)]
    fields: Value,
}

/// A certificate with the CA that has signed it.
pub(super) struct Issued {
    pub(super) pair: Pair,
    pub(super) ca: String,
}

/// Requests the certificates of the members and the operator, and returns them in this order.
pub(super) async fn load(objects: &Objects<'_>, issuer: &IssuerRef, request: &Request) -> Result<[Issued; 2], Blocker> {
    let spec = |names, usages| spec(issuer, request, names, usages);
    let operator_name = [operator_name(&request.member_name)];
    let member = certificate(objects, "member", spec(&request.names, &USAGES)).await;
    let operator = certificate(objects, "operator", spec(&operator_name, &USAGES[..2])).await;
    Ok([member?, operator?])
}

/// Requests the certificate of a user. Its subject names the members' CA, so that cert-manager renews it when that changes.
pub(super) async fn client(
    objects: &Objects<'_>,
    request: &Request,
    role: &str,
    user: &str,
    ca: &str,
) -> Result<Issued, Blocker> {
    let issuer = objects.resource.spec.tls.issuer_ref.as_ref();
    let issuer = issuer.ok_or_else(|| Reason::CertificatePending.because("the operator is changing the store's CA"))?;
    let mut fields = spec(issuer, request, &[], &USAGES[..2]);
    (fields["dnsNames"], fields["commonName"]) = (Value::Null, json!(user));
    fields["subject"] = json!({"organizationalUnits": [digest(ca)]});
    certificate(objects, role, fields).await
}

/// Returns the role of the certificate for the StorageKeyspace with this UID.
pub(super) fn client_role(uid: &str) -> String {
    format!("{CLIENT_ROLE}{}", &digest(uid)[..16])
}

/// Deletes the Certificate of a deleted StorageKeyspace, with its Secret. After a failure, both stay until the store is deleted.
pub(super) async fn delete_client(objects: &Objects<'_>, uid: &str) {
    let name = name(objects, &client_role(uid));
    if let Err(error) = objects.delete::<Certificate>(objects.namespace, &name).await {
        tracing::warn!(name, error = chain(&error), "the Certificate of a deleted keyspace can't be deleted");
    }
}

/// Returns the name of a Certificate and of its Secret.
fn name(objects: &Objects<'_>, role: &str) -> String {
    format!("{}-tls-{role}", objects.name)
}

fn spec(issuer: &IssuerRef, request: &Request, names: &[String], usages: &[&str]) -> Value {
    let (addresses, names): (Vec<_>, Vec<_>) = names.iter().partition(|name| name.parse::<IpAddr>().is_ok());
    let (kind, group) =
        (issuer.kind.as_deref().unwrap_or("Issuer"), issuer.group.as_deref().unwrap_or("cert-manager.io"));
    json!({
        "dnsNames": names, "ipAddresses": (!addresses.is_empty()).then_some(addresses), "usages": usages,
        "duration": format!("{}h{}m0s", request.lifetime_s / 3600, request.lifetime_s / 60 % 60),
        "privateKey": {"algorithm": "ECDSA", "size": 256, "encoding": "PKCS8", "rotationPolicy": "Always"},
        "issuerRef": {"name": issuer.name, "kind": kind, "group": group},
    })
}

async fn certificate(objects: &Objects<'_>, role: &str, mut fields: Value) -> Result<Issued, Blocker> {
    let (namespace, name) = (objects.namespace, name(objects, role));
    let mut metadata = objects.metadata(namespace, &name);
    // Read first, because cert-manager would overwrite a foreign Secret.
    let secret = objects.read::<Secret>(namespace, &name).await?;
    fields["secretName"] = json!(name);
    fields["secretTemplate"] = json!({"labels": metadata.labels, "annotations": metadata.annotations});
    let wanted = Certificate { metadata: metadata.clone(), spec: CertificateSpec { fields } };
    let written = async { objects.write(objects.read(namespace, &name).await?.as_ref(), &wanted).await };
    let written = written
        .await
        .map_err(|error| error.reason.because(format!("spec.tls.issuerRef needs cert-manager: {}", error.message)))?;
    let Some((secret, pair)) = secret.as_ref().and_then(|secret| Some((secret, pair(secret)?))) else {
        return Err(Reason::CertificatePending.because(format!(
            "cert-manager has not written Secret {name} yet; see `kubectl describe certificate {name} --namespace {namespace}`"
        )));
    };
    if secret.metadata.owner_references.is_none() {
        // By default, cert-manager leaves the Secret when its Certificate is deleted.
        if role.starts_with(CLIENT_ROLE) {
            metadata.owner_references = Some(Vec::from_iter(written.owner_ref(&())));
        }
        objects.write(Some(secret), &Secret { metadata, ..Secret::default() }).await?;
    }
    let ca = text(secret, CA_KEY).unwrap_or_default();
    if annulus_tls::Certificate::all_in(ca.as_bytes()).is_empty() || ca == pair.certificate {
        return Err(Reason::CertificateInvalid.because(format!(
            "Secret {name} has no CA under {CA_KEY}: set spec.tls.issuerRef to an issuer with a private CA, not ACME or SelfSigned"
        )));
    }
    Ok(Issued { pair, ca })
}
