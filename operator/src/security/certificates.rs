//! Maintains the Secret that members mount, following the steps of `rotation`. Also provides the operator's own
//! credentials.
//!
//! The step of a rotation follows from the Secret alone, so another operator can continue after any write.

use std::collections::BTreeSet;

use annulus_access::MemberSecurity;
use annulus_crds::annotations;
use annulus_crds::security::{CA_KEY, member_secret};
use annulus_tls::issue::{Authority, Pair, Validity};
use annulus_tls::{Certificate, Connector, Options, Pem};
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;

use super::authority;
use super::blocker::{Blocker, Reason};
use super::cert_manager::{self, Issued};
use super::objects::{Objects, annotation, digest, pair, text};
use super::request::Request;
use super::timing::{self, DELAYS};
use crate::rotation::{self, Situation, Step};

/// Digest of the CA that has signed the certificate.
const SIGNER: &str = "annulus.dev/signer";
/// Digest of the request that the certificate was issued for.
const REQUEST: &str = "annulus.dev/request";

/// The certificates of one store, as last read or written.
#[derive(Default)]
pub(super) struct Certificates {
    secret: Option<Secret>,
    pub(super) installed: Option<Installed>,
    pub(super) source: Option<Source>,
    operator: Option<Issued>,
}

/// The valid content of the members' Secret.
#[derive(Clone)]
pub(super) struct Installed {
    pub(super) bundle: String,
    pub(super) certificate: Certificate,
    pair: Pair,
    signer: String,
    request: String,
}

/// Origin of the members' certificate.
pub(super) enum Source {
    Operator { authority: Authority, cross_chain: String },
    CertManager(Issued),
}

impl Certificates {
    /// Reads the Secrets, and creates those that are missing. After an error, the last known certificates stay in use.
    pub(super) async fn load(&mut self, objects: &Objects<'_>, request: &Request, now_s: i64) -> Result<(), Blocker> {
        self.source = None;
        self.secret = objects.read(objects.namespace, &member_secret(objects.name)).await?;
        let found = self.secret.as_ref().and_then(Installed::read);
        self.installed = found.clone().or(self.installed.take());
        let (source, operator) = match &objects.resource.spec.tls.issuer_ref {
            Some(issuer) => {
                let [member, operator] = cert_manager::load(objects, issuer, request).await?;
                (Source::CertManager(member), operator)
            }
            None => {
                let is_rotating = found.as_ref().is_some_and(|found| digest(&found.bundle) != found.signer);
                let (authority, cross_chain) = authority::load(objects, request, is_rotating, now_s).await?;
                let pair = authority.operator(&request.member_name, Validity::starting(now_s, request.lifetime_s))?;
                let operator = Issued { pair, ca: authority.0.certificate.clone() };
                (Source::Operator { authority, cross_chain }, operator)
            }
        };
        let wanted = match found {
            Some(found) => found,
            None => source.issue(source.ca(), request, now_s)?,
        };
        self.write(objects, wanted).await?;
        (self.source, self.operator) = (Some(source), Some(operator));
        Ok(())
    }

    /// Takes the next step of a renewal or rotation, if one is due.
    pub(super) async fn advance(
        &mut self,
        objects: &Objects<'_>,
        request: &Request,
        is_confirmed: bool,
        published_for_s: i64,
        now_s: i64,
    ) -> Result<Option<Step>, Blocker> {
        let (Some(source), Some(installed)) = (&self.source, &self.installed) else { return Ok(None) };
        let is_due = matches!(source, Source::Operator { .. }) && timing::is_due(&installed.certificate, now_s);
        let situation = Situation {
            lacks_ca: !installed.bundle.contains(source.ca()),
            has_old_cas: installed.bundle != source.ca(),
            has_old_signer: installed.signer != digest(source.ca()),
            is_outdated: is_due || installed.request != source.request_digest(request),
            expires_in_s: installed.certificate.not_after_s - now_s,
            is_confirmed,
            published_for_s,
            ..Situation::default()
        };
        let step = rotation::next(situation, DELAYS);
        let with_bundle = |bundle| Installed { bundle, ..installed.clone() };
        let wanted = match step {
            None => return Ok(None),
            Some(Step::AddCa) => with_bundle(format!("{}\n{}", installed.bundle.trim_end(), source.ca())),
            Some(Step::Issue) => source.issue(&installed.bundle, request, now_s)?,
            Some(Step::DropOldCas) => with_bundle(source.ca().to_owned()),
        };
        self.write(objects, wanted).await?;
        Ok(step)
    }

    async fn write(&mut self, objects: &Objects<'_>, wanted: Installed) -> Result<(), Blocker> {
        let content = wanted.digest();
        let annotations =
            [(SIGNER, &*wanted.signer), (REQUEST, &*wanted.request), (annotations::CERTIFICATES, &*content)];
        let mut secret = objects.secret(objects.namespace, &member_secret(objects.name), &wanted.pair, &annotations);
        secret.data.get_or_insert_default().insert(CA_KEY.to_owned(), ByteString(wanted.bundle.clone().into_bytes()));
        self.secret = Some(objects.write(self.secret.as_ref(), &secret).await?);
        self.installed = Some(wanted);
        Ok(())
    }

    /// The operator's credentials. Members may not trust a new CA before it has signed their certificate. Until then, the operator
    /// presents that certificate instead of its own.
    pub(super) fn connector(&self, request: &Request) -> Option<Connector> {
        let installed = self.installed.as_ref()?;
        let own = self.operator.as_ref().filter(|own| digest(&own.ca) == installed.signer);
        let options = Options {
            ca: Some(Pem::Text(installed.bundle.clone())),
            identity: Some(own.map_or(&installed.pair, |own| &own.pair).to_pem()),
            server_name: Some(request.member_name.clone()),
        };
        Connector::new(options).inspect_err(|error| tracing::warn!(%error, "the operator has no certificate")).ok()
    }

    /// The value of `status.security.caRotation`.
    pub(super) fn rotation(&self) -> Option<&'static str> {
        let (ca, installed) = (self.source.as_ref()?.ca(), self.installed.as_ref()?);
        if installed.signer != digest(ca) {
            return Some("DistributingCA");
        }
        (installed.bundle != ca).then_some("ReplacingCertificates")
    }
}

impl Source {
    pub(super) fn ca(&self) -> &str {
        match self {
            Self::Operator { authority, .. } => &authority.0.certificate,
            Self::CertManager(issued) => &issued.ca,
        }
    }

    fn request_digest(&self, request: &Request) -> String {
        match self {
            Self::Operator { .. } => digest(&format!("{} {}", request.lifetime_s, request.names.join(" "))),
            Self::CertManager(issued) => digest(&issued.pair.certificate),
        }
    }

    fn issue(&self, bundle: &str, request: &Request, now_s: i64) -> Result<Installed, Blocker> {
        let Request { member_name, names, lifetime_s, .. } = request;
        let pair = match self {
            Self::Operator { authority, cross_chain } => {
                let mut pair = authority.member(member_name, names, Validity::starting(now_s, *lifetime_s))?;
                pair.certificate.extend(request.has_keyspaces.then_some(&**cross_chain));
                pair
            }
            Self::CertManager(issued) => issued.pair.clone(),
        };
        let certificate = leaf(&pair).filter(|certificate| certificate.has_name(member_name)).ok_or_else(|| {
            Reason::CertificateInvalid
                .because(format!("the issued certificate lacks the name {member_name}: check the issuer"))
        })?;
        Ok(Installed {
            bundle: bundle.to_owned(),
            certificate,
            pair,
            signer: digest(self.ca()),
            request: self.request_digest(request),
        })
    }
}

impl Installed {
    /// `None` if the Secret is damaged or was edited.
    fn read(secret: &Secret) -> Option<Self> {
        let pair = pair(secret)?;
        let [signer, request] = [SIGNER, REQUEST].map(|key| annotation(secret, key).to_owned());
        let installed = Self { bundle: text(secret, CA_KEY)?, certificate: leaf(&pair)?, pair, signer, request };
        (installed.digest() == annotation(secret, annotations::CERTIFICATES)).then_some(installed)
    }

    /// Whether this CA has signed the certificate.
    pub(super) fn is_from(&self, ca: &str) -> bool {
        self.signer == digest(ca)
    }

    /// Digest of the public content.
    pub(super) fn digest(&self) -> String {
        digest(&format!("{}{}", self.bundle, self.pair.certificate))
    }

    pub(super) fn authorities(&self) -> Vec<Certificate> {
        Certificate::all_in(self.bundle.as_bytes())
    }

    /// Returns the first expiry of the CAs that the certificate depends on.
    pub(super) fn issuer_expires_s(&self) -> Option<i64> {
        Certificate::first_expiring_ca(self.pair.certificate.as_bytes(), self.bundle.as_bytes())
            .map(|it| it.not_after_s)
    }

    /// Whether a member has loaded this certificate and this bundle.
    pub(super) fn is_used_by(&self, member: &MemberSecurity) -> bool {
        let authorities: BTreeSet<String> = self.authorities().into_iter().map(|ca| ca.fingerprint).collect();
        member.certificate.as_ref() == Some(&self.certificate.fingerprint)
            && authorities == member.authorities.iter().cloned().collect()
    }
}

pub(super) fn leaf(pair: &Pair) -> Option<Certificate> {
    Certificate::all_in(pair.certificate.as_bytes()).into_iter().next()
}
