//! The users of basic authentication.

use std::collections::{HashMap, HashSet};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::HeaderValue;
use k8s_openapi::api::core::v1::Secret;
use parking_lot::Mutex;
use ring::digest::{SHA256, digest};
use tokio::sync::Semaphore;

use super::hash::Hash;

/// Right credentials that are remembered, as digests; then all are forgotten.
const REMEMBERED: usize = 1024;
/// Longer passwords are wrong: the time for some hashes grows with the square of the length.
const MAX_PASSWORD: usize = 256;

/// How a Secret holds users.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Layout {
    /// An htpasswd file under the key `auth`.
    File,
    /// A key for each user, with the hash.
    Map,
}

/// The users of one version of a Secret.
pub(crate) struct Users {
    hashes: HashMap<Vec<u8>, Hash>,
    /// Entries that are no user with a supported hash.
    pub(super) unusable: usize,
    verified: Mutex<HashSet<Vec<u8>>>,
    /// Hashes are slow on purpose: whoever guesses gets one thread for each Secret.
    turn: std::sync::Arc<Semaphore>,
}

impl std::fmt::Debug for Users {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Users").field("count", &self.hashes.len()).finish_non_exhaustive()
    }
}

impl Users {
    pub(super) fn of(secret: &Secret, layout: Layout) -> Self {
        let data = secret.data.iter().flatten().map(|(key, value)| (key, String::from_utf8_lossy(&value.0)));
        let clean = |text: &str| text.trim_start_matches('\u{feff}').trim().to_owned();
        let lines: Vec<String> = match layout {
            Layout::Map => data.map(|(user, hash)| format!("{user}:{}", clean(&hash))).collect(),
            Layout::File => {
                let file = data.filter(|(key, _)| *key == "auth");
                file.flat_map(|(_, file)| file.lines().map(clean).collect::<Vec<_>>()).collect()
            }
        };
        let (mut hashes, mut unusable) = (HashMap::new(), 0);
        for line in lines.iter().filter(|line| !line.is_empty() && !line.starts_with('#')) {
            // A third field is a comment.
            let mut fields = line.split(':');
            match fields.next().zip(fields.next().and_then(Hash::parse)) {
                Some((user, hash)) => _ = hashes.entry(user.into()).or_insert(hash),
                None => unusable += 1,
            }
        }
        Self { hashes, unusable, verified: Mutex::default(), turn: Semaphore::new(1).into() }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.hashes.is_empty()
    }

    /// Whether a header `Authorization` names a user with the right password.
    pub(super) async fn admit(&self, header: Option<&HeaderValue>) -> bool {
        self.verify(header).await.is_some()
    }

    async fn verify(&self, header: Option<&HeaderValue>) -> Option<()> {
        let (scheme, encoded) = header?.to_str().ok()?.split_once(' ')?;
        let credentials =
            STANDARD.decode(encoded.trim()).ok().filter(|_| scheme.eq_ignore_ascii_case("basic"))?;
        let seen = digest(&SHA256, &credentials).as_ref().to_vec();
        if self.verified.lock().contains(&seen) {
            return Some(());
        }
        let mut parts = credentials.splitn(2, |byte| *byte == b':');
        let hash = self.hashes.get(parts.next()?)?.clone();
        let password = parts.next().filter(|password| password.len() <= MAX_PASSWORD)?.to_vec();
        let turn = self.turn.clone().acquire_owned().await.ok()?;
        // A browser sends many requests at once, and the first may have been verified meanwhile.
        if self.verified.lock().contains(&seen) {
            return Some(());
        }
        let (is_right, _turn) =
            tokio::task::spawn_blocking(move || (hash.is_of(&password), turn)).await.ok()?;
        is_right.then(|| self.remember(seen))
    }

    fn remember(&self, seen: Vec<u8>) {
        let mut verified = self.verified.lock();
        if verified.len() >= REMEMBERED {
            verified.clear();
        }
        verified.insert(seen);
    }
}
