//! Scans the whole store at startup, before the first write. A server that could read only part of a cluster
//! would treat the other objects as deleted, and the garbage collector would delete their dependents.
#![expect(missing_docs, reason = "internal")]

mod findings;

use bytes::Bytes;
use kube_api_http::BuildError;
use kube_api_kinds::kinds::Kinds;
use kube_store::{KeyRange, KeyValue, RangeRequest, Store};

use crate::encrypt::{ENCRYPTED_PREFIX, Encryption, TransformError};
use crate::stock::UpstreamKeyTranslation;
use findings::{KnownKeyDirectories, StartupScanResults};

const REGISTRY_START: &[u8] = b"/registry/";
const REGISTRY_END: &[u8] = b"/registry0";
/// The number of keys per range request.
const PAGE_SIZE: usize = 4000;
/// The key range of Events. They can fill most of a store and they expire, so only one page of them is scanned.
const EVENTS_START: &[u8] = b"/registry/core/events/";
const EVENTS_END: &[u8] = b"/registry/core/events0";

/// A startup check that the server can read the store, given its kinds and encryption keys.
#[derive(Debug)]
pub struct StartupStoreScan<'s> {
    pub kinds: &'s Kinds,
    pub encryption: Option<&'s Encryption>,
    /// Whether undecryptable objects prevent startup.
    pub requires_keys: bool,
    /// The key translation, if the store has upstream's layout.
    pub stock: Option<&'s UpstreamKeyTranslation>,
}

impl StartupStoreScan<'_> {
    /// Fails if the store holds data that the server cannot read completely. Corrupt objects are left to the
    /// watch caches, which report and skip them.
    pub async fn check(&self, store: &dyn Store) -> Result<(), BuildError> {
        let layout = KnownKeyDirectories::new(self.kinds);
        let mut findings = StartupScanResults::default();
        let mut from = Bytes::from_static(REGISTRY_START);
        loop {
            let range = KeyRange::Range(from, Bytes::from_static(REGISTRY_END));
            let page = store.range(RangeRequest::new(range).with_limit(PAGE_SIZE)).await?.kvs;
            for kv in &page {
                let is_object = match self.stock {
                    Some(keys) => findings.decode(keys, kv),
                    None => findings.classify(&layout, kv),
                };
                if is_object && self.requires_keys {
                    self.try_decrypt(kv, &mut findings).await;
                }
            }

            let Some(next) = next_page_start(&page) else { break };
            from = next;
        }

        match findings.startup_error() {
            Some(reason) => Err(BuildError::IncompatibleData(reason)),
            None => Ok(()),
        }
    }

    /// Tries to decrypt a value, unless another value of the same resource has already shown that the
    /// encryption key is available.
    async fn try_decrypt(&self, kv: &KeyValue, findings: &mut StartupScanResults) {
        if self.encryption.is_none() && !kv.value.starts_with(ENCRYPTED_PREFIX) {
            return;
        }
        let Some(class) = findings.unverified_class(kv) else { return };
        let outcome = match self.encryption {
            Some(encryption) => encryption.check_decryptable(kv).await,
            None => Err(TransformError::NotConfigured),
        };
        findings.record_decryption(class, kv, outcome);
    }
}

/// Returns the key at which the scan continues after `page`, or `None` if that was the last one.
fn next_page_start(page: &[KeyValue]) -> Option<Bytes> {
    if page.len() < PAGE_SIZE {
        return None;
    }

    let last = page.last()?;
    if last.key.starts_with(EVENTS_START) {
        return Some(Bytes::from_static(EVENTS_END));
    }
    // A trailing zero byte gives the smallest key after the last one.
    Some([&last.key[..], b"\0"].concat().into())
}
