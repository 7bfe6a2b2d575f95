//! The operator's CA for one store. Its key never leaves the operator's namespace.
//!
//! # Why stores with one alias share their CA
//!
//! Their applications must reach the new primary with the bundle and the certificate that they already have. Each store keeps a
//! copy, so the other can be deleted. Only the serving store replaces the CA, and the others then rotate to it.
//!
//! # Why a CA signs its successor
//!
//! Most clients of etcd read their CA bundle only at their start. The members' chain has the cross-signed certificates, so those
//! clients can still connect after a rotation. Members and clients with the new bundle trust nothing from an old CA.

use annulus_crds::{StorageCluster, annotations};
use annulus_tls::Certificate;
use annulus_tls::issue::{self, Authority, MAX_CROSS_SIGNED, Validity};
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt;

use super::blocker::{Blocker, Reason};
use super::objects::{Objects, annotation, failed, is_managed, pair, text};
use super::request::Request;
use super::timing::is_due;
use crate::kubernetes::absence::Find;
use crate::rotation::Ca;

/// UID of the StorageCluster. A later one with the same name may have another owner, so it gets another CA.
const CLUSTER_UID: &str = "annulus.dev/cluster-uid";
/// Key of the certificates with which the last CAs have signed their successors, newest first.
const CROSS_SIGNED_KEY: &str = "cross-signed.crt";

pub(super) fn secret_name(objects: &Objects<'_>) -> String {
    format!("annulus-ca.{}", objects.reference())
}

/// Returns the CA and its cross-signed certificates, after creating or replacing it if necessary.
/// A requested replacement waits while `is_rotating`.
pub(super) async fn load(
    objects: &Objects<'_>,
    request: &Request,
    is_rotating: bool,
    now_s: i64,
) -> Result<(Authority, String), Blocker> {
    let (name, uid) = (secret_name(objects), objects.resource.uid().unwrap_or_default());
    let requested = annotation(objects.resource, annotations::ROTATE_CA);
    let validity = Validity::starting(now_s, request.ca_lifetime_s);
    let found = objects.read::<Secret>(objects.operator_namespace, &name).await?;
    let own = found.as_ref().filter(|secret| annotation(*secret, CLUSTER_UID) == uid);
    let write = async |authority: Authority, cross_chain: String| {
        let annotations = [(CLUSTER_UID, uid.as_str()), (annotations::ROTATE_CA, requested)];
        let mut secret = objects.secret(objects.operator_namespace, &name, &authority.0, &annotations);
        let data = secret.data.get_or_insert_default();
        data.insert(CROSS_SIGNED_KEY.to_owned(), ByteString(cross_chain.clone().into_bytes()));
        if found.is_none() {
            check_cluster(objects).await?;
        }
        objects.write(found.as_ref(), &secret).await.map(|_| (authority, cross_chain))
    };
    if let Some((authority, cross_chain)) = of_owner(objects, request, own.is_some()).await? {
        return write(authority, cross_chain).await;
    }
    let cross_chain = own.and_then(|secret| text(secret, CROSS_SIGNED_KEY)).unwrap_or_default();
    if let Some(secret) = own
        && let Some(pair) = pair(secret)
        && let [certificate] = &Certificate::all_in(pair.certificate.as_bytes())[..]
    {
        let is_as_requested = (requested.is_empty() || requested == annotation(secret, annotations::ROTATE_CA))
            && certificate.not_after_s - certificate.not_before_s == validity.not_after_s - validity.not_before_s;
        let state = match (is_due(certificate, now_s), is_as_requested) {
            // Its certificates could outlive it.
            (true, _) => Ca::Unusable,
            (false, false) => Ca::Outdated,
            (false, true) => Ca::Current,
        };
        if !state.must_be_replaced(is_rotating) {
            // The Secret of an older release lacks some annotations. The CA works without them.
            let wanted = Secret { metadata: objects.metadata(objects.operator_namespace, &name), ..Secret::default() };
            let _ = objects.write(Some(secret), &wanted).await;
            return Ok((Authority(pair), cross_chain));
        }
    }
    let previous = own.and_then(pair).map(Authority);
    let (authority, cross_signed) =
        Authority::succeeding(previous.as_ref(), &format!("annulus {}", objects.reference()), validity)?;
    let earlier = || cross_chain.split_inclusive("-----END CERTIFICATE-----\n").take(usize::from(MAX_CROSS_SIGNED) - 1);
    let cross_chain = cross_signed.map(|cross_signed| cross_signed + &String::from_iter(earlier())).unwrap_or_default();
    let created = write(authority, cross_chain).await?;
    tracing::info!(namespace = objects.namespace, cluster = objects.name, "created a CA");
    Ok(created)
}

/// Returns the CA of the store that serves this one's applications. A store without a CA waits for it.
async fn of_owner(
    objects: &Objects<'_>,
    request: &Request,
    has_ca: bool,
) -> Result<Option<(Authority, String)>, Blocker> {
    let owner = request.ca_owner.as_ref().filter(|owner| owner.spec.tls.issuer_ref.is_none());
    let Some(owner) = owner else { return Ok(None) };
    let name = owner.name_any();
    let theirs = objects.named(&name);
    let found = theirs.read::<Secret>(objects.operator_namespace, &secret_name(&theirs)).await?;
    let found = found.filter(|secret| Some(annotation(secret, CLUSTER_UID)) == owner.metadata.uid.as_deref());
    match found.and_then(|it| Some((Authority(pair(&it)?), text(&it, CROSS_SIGNED_KEY).unwrap_or_default()))) {
        None if !has_ca && owner.metadata.deletion_timestamp.is_none() => {
            Err(Reason::StepWaits.because(format!("the store waits for the CA of StorageCluster {name}")))
        }
        authority => Ok(authority),
    }
}

/// The cache can still have a deleted StorageCluster. A CA that is created for it would never be deleted.
async fn check_cluster(objects: &Objects<'_>) -> Result<(), Blocker> {
    match objects.api::<StorageCluster>(objects.namespace).find(objects.name).await {
        Ok(Some(now)) if now.uid() == objects.resource.uid() && is_managed(&now) => Ok(()),
        Ok(_) => Err(Reason::NotMade.because("the StorageCluster is being deleted")),
        Err(error) => Err(failed::<StorageCluster>("read", objects.namespace, objects.name, &error)),
    }
}

impl From<issue::Error> for Blocker {
    fn from(error: issue::Error) -> Self {
        Reason::CertificateInvalid.because(format!("{error}; check spec.tls"))
    }
}
