//! The Secrets of StorageKeyspace resources: the store's address, the CA bundle, and a certificate.
//!
//! During a rotation of the CA, a Secret first gets the bundle. It gets a certificate from the new CA when all members trust
//! that. The members change their own certificate only after that, so the old CA is no longer in use when it is removed.

use std::collections::BTreeMap;
use std::sync::Arc;

use annulus_crds::security::CA_KEY;
use annulus_crds::storage_keyspace::{ENDPOINTS_KEY, secret_name};
use annulus_crds::{StorageKeyspace, annotations};
use annulus_tls::issue::{Pair, Validity};
use futures_util::{StreamExt, stream};
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use kube::{Resource, ResourceExt};

use super::blocker::{Blocker, Reason};
use super::certificates::{Installed, Source, leaf};
use super::objects::{CONCURRENCY, Objects, digest, pair};
use super::request::Request;
use super::{cert_manager, keyspace_rules, timing};
use crate::custom_resources::keyspaces::store_of;
use crate::resources::CLIENT_PORT;

/// Secrets are polled, because a watch needs the permission to list all of them.
const READ_INTERVAL_S: u64 = 60;
const RETRY_INTERVAL_S: u64 = 5;
/// Time for which a Secret that can't be updated delays a rotation of the CA.
const MAX_DELAY_S: u64 = 300;
/// Maximum number of Secrets that one round reads, so that the next revocation does not wait for all.
const MAX_PER_ROUND: usize = 64;

/// The last results, by the UID of the resource.
#[derive(Default)]
pub(super) struct KeyspaceSecrets(BTreeMap<String, Checked>);

struct Checked {
    at_s: i64,
    /// Digest of the [`Inputs`].
    inputs: String,
    result: Result<Written, Blocker>,
    /// Time since which the Secret lacks a certificate from the current CA, although it needs one.
    behind_since_s: Option<i64>,
}

impl Checked {
    fn is_overdue(&self) -> bool {
        self.behind_since_s.is_some_and(|since_s| since_s.abs_diff(self.at_s) >= MAX_DELAY_S)
    }
}

#[derive(Clone, Copy)]
struct Written {
    expires_s: i64,
    has_current_ca: bool,
}

/// The state of the store's certificates.
pub(super) struct Inputs<'a> {
    pub(super) objects: &'a Objects<'a>,
    pub(super) request: &'a Request,
    pub(super) installed: &'a Installed,
    pub(super) source: &'a Source,
    /// Whether all members accept certificates from the CA of `source`.
    pub(super) is_trusted: bool,
    pub(super) now_s: i64,
}

impl KeyspaceSecrets {
    /// Checks the Secrets that are due. Returns whether others remain.
    pub(super) async fn sync(&mut self, inputs: &Inputs<'_>, resources: &[Arc<StorageKeyspace>]) -> bool {
        let Inputs { installed, source, is_trusted, now_s, .. } = *inputs;
        let current = digest(&format!("{}{}{is_trusted}", installed.bundle, source.ca()));
        let mut known = std::mem::take(&mut self.0);
        self.0.extend(resources.iter().filter_map(|resource| known.remove_entry(resource.metadata.uid.as_ref()?)));
        if !matches!(source, Source::Operator { .. }) {
            for uid in known.keys() {
                cert_manager::delete_client(inputs.objects, uid).await;
            }
        }
        let checked =
            |resource: &StorageKeyspace| self.0.get(resource.metadata.uid.as_ref()?).filter(|it| it.inputs == current);
        let is_due = |resource: &&Arc<StorageKeyspace>| {
            checked(resource).is_none_or(|it| {
                let is_done = it.result.as_ref().is_ok_and(|written| written.has_current_ca);
                it.at_s.abs_diff(now_s) >= if is_done { READ_INTERVAL_S } else { RETRY_INTERVAL_S }
            })
        };
        let mut due: Vec<&StorageKeyspace> = resources.iter().filter(is_due).map(|resource| &**resource).collect();
        due.sort_by_key(|resource| checked(resource).map(|it| it.at_s));
        let writes = Vec::from_iter(due.iter().take(MAX_PER_ROUND).map(|resource| inputs.write(resource)));
        let results: Vec<_> = stream::iter(writes).buffered(CONCURRENCY).collect().await;
        for (resource, result) in due.iter().zip(results) {
            let uid = resource.uid().unwrap_or_default();
            let is_behind = !result.as_ref().is_ok_and(|written| written.has_current_ca || !is_trusted);
            let behind_since_s = is_behind.then(|| self.0.get(&uid).and_then(|it| it.behind_since_s).unwrap_or(now_s));
            self.0.insert(uid, Checked { at_s: now_s, inputs: current.clone(), result, behind_since_s });
        }
        due.len() > MAX_PER_ROUND
    }

    /// Whether all certificates are from the current CA. One team's failure does not block a rotation for long.
    pub(super) fn have_current_ca(&self) -> bool {
        let mut awaited = self.0.values().filter(|it| !it.is_overdue());
        awaited.all(|it| it.result.as_ref().map_or_else(|it| !it.reason.is_temporary(), |it| it.has_current_ca))
    }

    /// Returns the expiry of a resource's certificate, or the reason why its Secret can't be written.
    pub(super) fn result(&self, uid: &str) -> Option<Result<i64, Blocker>> {
        let checked = self.0.get(uid)?;
        Some(match &checked.result {
            Ok(_) if checked.is_overdue() => Err(Reason::CertificatePending.because(format!(
                "cert-manager has not renewed the Certificate whose name ends with {}, and the members may reject the old one",
                cert_manager::client_role(uid)
            ))),
            result => result.clone().map(|written| written.expires_s),
        })
    }
}

impl Inputs<'_> {
    async fn write(&self, resource: &StorageKeyspace) -> Result<Written, Blocker> {
        // The Secret has the name by which the resource refers to the store, so that it passes to the next store of that name.
        let store = store_of(resource).map(|store| store.name).unwrap_or_default();
        let (objects, namespace, name) =
            (self.objects.named(&store), resource.namespace().unwrap_or_default(), secret_name(&resource.name_any()));
        let (found, user) = (objects.read::<Secret>(&namespace, &name).await?, keyspace_rules::user(resource));
        let existing = found.as_ref().and_then(pair).filter(|pair| pair.common_name().as_ref() == Some(&user));
        let (pair, has_current_ca) = self.certificate(resource, &user, existing).await?;
        let mut secret = objects.secret(&namespace, &name, &pair, &[]);
        secret.annotations_mut().retain(|key, _| key == annotations::CLUSTER);
        secret.metadata.owner_references = Some(Vec::from_iter(resource.owner_ref(&())));
        let endpoints = format!("https://{}.{}.svc:{CLIENT_PORT}", objects.name, objects.namespace);
        for (key, text) in [(ENDPOINTS_KEY, endpoints), (CA_KEY, self.installed.bundle.clone())] {
            secret.data.get_or_insert_default().insert(key.to_owned(), ByteString(text.into_bytes()));
        }
        objects.write(found.as_ref(), &secret).await?;
        Ok(Written { expires_s: leaf(&pair).map_or(0, |it| it.not_after_s), has_current_ca })
    }

    /// Returns the certificate for a Secret, and whether it is from the current CA.
    async fn certificate(
        &self,
        resource: &StorageKeyspace,
        user: &str,
        existing: Option<Pair>,
    ) -> Result<(Pair, bool), Blocker> {
        let Self { objects, request, installed, source, is_trusted, now_s } = *self;
        let Source::Operator { authority, .. } = source else {
            let role = cert_manager::client_role(&resource.uid().unwrap_or_default());
            let issued = cert_manager::client(objects, request, &role, user, source.ca()).await?;
            let is_new = issued.pair.common_name().as_deref() == Some(user) && issued.ca == source.ca();
            return match existing.filter(|pair| leaf(pair).is_some_and(|it| it.not_after_s > now_s)) {
                Some(pair) if pair != issued.pair && !(is_new && is_trusted) => Ok((pair, false)),
                _ if is_new => Ok((issued.pair, true)),
                _ => Err(Reason::CertificatePending.because(format!(
                    "cert-manager has not issued Certificate {0}-tls-{role} from the CA of the members yet. If the issuer has a \
                     new CA, the store's owner must renew Certificate {0}-tls-member",
                    objects.name
                ))),
            };
        };
        if let Some(pair) = existing.filter(|pair| leaf(pair).is_some_and(|it| !timing::is_due(&it, now_s))) {
            let has_current_ca = pair.is_signed_by(source.ca());
            let mut authorities = installed.bundle.split_inclusive("-----END CERTIFICATE-----");
            if has_current_ca || (!is_trusted && authorities.any(|ca| pair.is_signed_by(ca))) {
                return Ok((pair, has_current_ca));
            }
        }
        Ok((authority.user(user, Validity::starting(now_s, request.lifetime_s))?, true))
    }
}
