//! Replaces the root CA: validates a request, and returns the state of the authority after it. `root_ca::rotation`
//! controls which nodes renew their certificates, and when the rotation is complete.
//!
//! Error texts match those of Docker, if Docker has the same error.

use std::time::Duration;

use model::identity::certificate::certificates_from_pem;
use model::identity::custom_root::{check_certificate, check_pair};
use model::identity::{AuthorityError, CustomRootError, JoinToken, RootAuthority};
use model::object::cluster::{Authority, ExternalAuthority, IntermediateCertificate, RootCaRotation};
use model::object::sensitive::Sensitive;
use model::random::Random;
use model::time::Timestamp;

/// How long after a CA rotation managers still present the intermediate certificate that connects the old root to
/// the new one. Nodes that were offline during the rotation need it.
const INTERMEDIATE_TIME: Duration = Duration::from_secs(90 * 24 * 3600);
/// Maximum number of past CA rotations for which managers keep an intermediate certificate. A node that missed more
/// rotations must join again.
const INTERMEDIATES_MAX: usize = 3;

/// A requested change of the root CA.
#[derive(Debug)]
pub struct RootCaRequest<'a> {
    /// Certificate of the new root CA. If it is empty, the root CA changes only with `force`.
    pub certificate_pem: &'a str,
    /// Key of the new root CA. If only the certificate is given, an external CA signs the certificates of nodes.
    pub key_pem: &'a Sensitive,
    /// `true` if the request changes the number `ForceRotate`. Without a certificate, the cluster then generates a new
    /// root CA.
    pub force: bool,
}

#[derive(Debug)]
pub enum RootCaPlan {
    Keep,
    Replace(Authority),
    /// The user gave no key, so an external CA must sign. Before the caller replaces the authority, it must test that
    /// an external CA signs certificates for `root_pem`.
    ReplaceByExternal {
        authority: Authority,
        root_pem: String,
    },
}

#[derive(Debug, thiserror::Error)]
pub enum RotateError {
    #[error("if a signing CA key is provided, the signing CA cert must also be provided")]
    KeyAlone,
    #[error(
        "there must be at least one valid, reachable external CA corresponding to the desired CA certificate"
    )]
    NobodySigns,
    #[error("rotating from one external CA to a different external CA is not supported")]
    ExternalToExternal,
    #[error(
        "the cluster does not have the key of its current CA, so it cannot switch to another one: provide the key first, with --ca-cert and --ca-key"
    )]
    NoKey,
    #[error(transparent)]
    Given(#[from] CustomRootError),
    #[error("cannot create the new root CA")]
    Make(#[from] AuthorityError),
}

pub fn plan(
    present: &Authority,
    request: &RootCaRequest<'_>,
    external: &[ExternalAuthority],
    now: Timestamp,
) -> Result<RootCaPlan, RotateError> {
    let has_key = !request.key_pem.reveal().is_empty();
    if request.certificate_pem.trim().is_empty() {
        return match (has_key, request.force) {
            (true, _) => Err(RotateError::KeyAlone),
            (false, false) => Ok(RootCaPlan::Keep),
            (false, true) => {
                let root = RootAuthority::generate(now)?;
                start_rotation(present, root.certificate_pem(), root.key_pem(), now).map(RootCaPlan::Replace)
            }
        };
    }
    if has_key {
        let root = check_pair(request.certificate_pem, request.key_pem.reveal(), now)?;
        return use_given_root(present, root.certificate_pem(), root.key_pem(), now).map(RootCaPlan::Replace);
    }
    let root_pem = check_certificate(request.certificate_pem, now)?;
    if signs_for(external, &root_pem, &present.certificate_pem).next().is_none() {
        return Err(RotateError::NobodySigns);
    }
    let authority = use_given_root(present, &root_pem, Sensitive::new(String::new()), now)?;
    Ok(RootCaPlan::ReplaceByExternal { authority, root_pem })
}

/// Returns the external CAs that sign for the root CA `root_pem`. An external CA without a certificate of its own signs
/// for the current root CA, `present_pem`.
pub fn signs_for<'a>(
    external: &'a [ExternalAuthority],
    root_pem: &'a str,
    present_pem: &'a str,
) -> impl Iterator<Item = &'a ExternalAuthority> {
    external.iter().filter(move |external| {
        let own = Some(external.certificate_pem.as_str()).filter(|pem| !pem.trim().is_empty());
        same(own.unwrap_or(present_pem), root_pem)
    })
}

fn same(one: &str, other: &str) -> bool {
    match (certificates_from_pem(one), certificates_from_pem(other)) {
        (Ok(one), Ok(other)) => one == other,
        _ => false,
    }
}

/// Switches to a root CA that a user has provided.
///
/// If this is the current root CA, any rotation in progress is cancelled. If a rotation to this root CA is already in
/// progress, only its signing key changes.
fn use_given_root(
    present: &Authority,
    certificate_pem: &str,
    key_pem: Sensitive,
    now: Timestamp,
) -> Result<Authority, RotateError> {
    if same(&present.certificate_pem, certificate_pem) {
        return Ok(Authority { key_pem, rotation: None, ..present.clone() });
    }
    match &present.rotation {
        Some(rotation) if same(&rotation.certificate_pem, certificate_pem) => {
            let rotation = Some(Box::new(RootCaRotation { key_pem, ..RootCaRotation::clone(rotation) }));
            Ok(Authority { rotation, ..present.clone() })
        }
        _ => start_rotation(present, certificate_pem, key_pem, now),
    }
}

/// Starts a rotation to the given root CA. A rotation that is already in progress is cancelled.
fn start_rotation(
    present: &Authority,
    certificate_pem: &str,
    key_pem: Sensitive,
    now: Timestamp,
) -> Result<Authority, RotateError> {
    match (present.key_pem.reveal().is_empty(), key_pem.reveal().is_empty()) {
        (true, true) => return Err(RotateError::ExternalToExternal),
        (true, false) => return Err(RotateError::NoKey),
        (false, _) => {}
    }
    let root = RootAuthority::from_pem(&present.certificate_pem, present.key_pem.reveal())?;
    // The cross-signed certificate must remain valid during the rotation, and afterwards for as long as it is sent to
    // nodes that missed the rotation.
    let cross_signed_pem = root.cross_sign(certificate_pem, now, INTERMEDIATE_TIME * 2)?;
    let rotation = RootCaRotation {
        certificate_pem: certificate_pem.into(),
        key_pem,
        cross_signed_pem,
        started_at: now,
        renewal_requested: Default::default(),
    };
    Ok(Authority { rotation: Some(Box::new(rotation)), ..present.clone() })
}

/// Completes a rotation: returns the authority with the new root CA, or `None` if no rotation is in progress. Join
/// tokens contain the digest of their root CA, so new ones are generated.
///
/// If `missing` is `true`, some nodes do not have the new root CA yet. Managers then continue to send an intermediate
/// certificate that these nodes can verify.
pub fn finish(
    present: &Authority,
    missing: bool,
    now: Timestamp,
    random: &mut dyn Random,
) -> Option<Authority> {
    let rotation = present.rotation.as_deref()?;
    let mut token = || JoinToken::generate(&rotation.certificate_pem, random).to_secret();
    let worker_token = token();
    let manager_token = token();
    let mut next = Authority::new(
        rotation.certificate_pem.clone(),
        rotation.key_pem.clone(),
        worker_token,
        manager_token,
    );
    if missing {
        let certificate_pem = rotation.cross_signed_pem.clone();
        next.intermediates
            .push(IntermediateCertificate { certificate_pem, until: now.plus(INTERMEDIATE_TIME) });
        next.intermediates.extend(present.intermediates.iter().filter(|old| old.until > now).cloned());
        next.intermediates.truncate(INTERMEDIATES_MAX);
    }
    Some(next)
}

#[cfg(test)]
mod tests;
