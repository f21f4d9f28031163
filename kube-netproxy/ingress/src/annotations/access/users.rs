//! The user database for HTTP Basic authentication.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::HeaderValue;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use kube_shared_base::text;
use parking_lot::Mutex;
use ring::digest::{SHA256, digest};
use tokio::sync::Semaphore;

use super::hash::{HashError, PasswordHash};
use crate::backends::namespace_permits::run_with_permit;

/// Maximum number of verified credentials to cache, as digests. The cache is cleared when it is full.
const MAX_CACHED_CREDENTIALS: usize = 1024;
/// Longer passwords are rejected, because some hashes take time quadratic in the password length.
const MAX_PASSWORD_LEN: usize = 256;

/// The format of a basic auth Secret (`auth-secret-type`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum AuthSecretFormat {
    /// An htpasswd file under the key `auth`.
    File,
    /// One key per user, with the password hash as its value.
    Map,
}

/// The basic auth users parsed from one version of a Secret.
pub(crate) struct BasicAuthUsers {
    hashes: HashMap<Vec<u8>, PasswordHash>,
    /// Number of entries that are malformed or use an unsupported hash.
    pub(super) unusable: usize,
    /// The reason why the htpasswd file is not text, in which case there are no users.
    pub(super) decode_error: Option<std::io::Error>,
    verified: Mutex<HashSet<Vec<u8>>>,
    /// Allows one hash computation at a time. Hashes are slow by design, so password guessing must not occupy
    /// more threads.
    hash_permit: Arc<Semaphore>,
}

impl std::fmt::Debug for BasicAuthUsers {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("BasicAuthUsers").field("count", &self.hashes.len()).finish_non_exhaustive()
    }
}

impl BasicAuthUsers {
    pub(crate) fn from_secret(secret: &Secret, secret_format: AuthSecretFormat) -> Self {
        let mut lines = Vec::new();
        let mut unusable = 0;
        let mut decode_error = None;
        for (key, ByteString(value)) in secret.data.iter().flatten() {
            match secret_format {
                AuthSecretFormat::Map => match text::decode(value.as_slice()) {
                    Ok(hash) => lines.push(format!("{key}:{}", hash.trim())),
                    Err(_) => unusable += 1,
                },
                AuthSecretFormat::File if key == "auth" => match text::decode(value.as_slice()) {
                    Ok(file) => lines.extend(file.lines().map(|line| line.trim().to_owned())),
                    Err(error) => decode_error = Some(error),
                },
                AuthSecretFormat::File => {}
            }
        }

        let mut hashes = HashMap::new();
        for line in lines.iter().filter(|line| !line.is_empty() && !line.starts_with('#')) {
            match parse_entry(line) {
                Ok((user, hash)) => {
                    hashes.entry(user.into()).or_insert(hash);
                }
                Err(error) => {
                    tracing::debug!(secret = secret.metadata.name.as_deref(), %error, "ignoring a basic auth user");
                    unusable += 1;
                }
            }
        }
        Self {
            hashes,
            unusable,
            decode_error,
            verified: Mutex::default(),
            hash_permit: Semaphore::new(1).into(),
        }
    }

    /// Makes these users share a permit with those of other Secrets.
    pub(crate) fn with_hash_permit(self, hash_permit: Arc<Semaphore>) -> Self {
        Self { hash_permit, ..self }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.hashes.is_empty()
    }

    /// Whether the `Authorization` header holds a known user and the correct password.
    pub(super) async fn authenticate(&self, header: Option<&HeaderValue>) -> bool {
        let Some(credentials) = header.and_then(decode_credentials) else {
            return false;
        };
        let fingerprint = digest(&SHA256, &credentials).as_ref().to_vec();
        if self.verified.lock().contains(&fingerprint) {
            return true;
        }

        let Some((hash, password)) = self.hash_and_password(&credentials) else {
            return false;
        };
        let Ok(permit) = self.hash_permit.clone().acquire_owned().await else {
            return false;
        };
        // Check the cache again: browsers send parallel requests, and one may have been verified while this
        // one waited.
        if self.verified.lock().contains(&fingerprint) {
            return true;
        }

        let verifying = async move { tokio::task::spawn_blocking(move || hash.verify(&password)).await };
        let is_valid = match run_with_permit(permit, verifying).await {
            Ok(Ok(is_valid)) => is_valid,
            Ok(Err(error)) | Err(error) => {
                tracing::debug!(%error, "denying a request, since its password could not be verified");
                false
            }
        };
        if is_valid {
            self.cache_verified(fingerprint);
        }
        is_valid
    }

    /// Splits `user:password`, and returns the user's hash with the password to verify against it.
    fn hash_and_password(&self, credentials: &[u8]) -> Option<(PasswordHash, Vec<u8>)> {
        let mut parts = credentials.splitn(2, |byte| *byte == b':');
        let hash = self.hashes.get(parts.next()?)?;
        let password = parts.next()?;
        if password.len() > MAX_PASSWORD_LEN {
            return None;
        }
        Some((hash.clone(), password.to_vec()))
    }

    fn cache_verified(&self, fingerprint: Vec<u8>) {
        let mut verified = self.verified.lock();
        if verified.len() >= MAX_CACHED_CREDENTIALS {
            verified.clear();
        }
        verified.insert(fingerprint);
    }
}

/// Splits an htpasswd line into the user and the hash. The line may have a third field, which is a comment.
fn parse_entry(line: &str) -> Result<(&str, PasswordHash), HashError> {
    let (user, rest) = line.split_once(':').ok_or(HashError::Incomplete)?;
    let hash = rest.split_once(':').map_or(rest, |(hash, _comment)| hash);
    Ok((user, PasswordHash::parse(hash)?))
}

/// Returns the `user:password` of an `Authorization` header, or `None` if its scheme is not Basic.
fn decode_credentials(header: &HeaderValue) -> Option<Vec<u8>> {
    let (scheme, encoded) = header.to_str().ok()?.split_once(' ')?;
    if !scheme.eq_ignore_ascii_case("basic") {
        return None;
    }
    STANDARD.decode(encoded.trim()).ok()
}
