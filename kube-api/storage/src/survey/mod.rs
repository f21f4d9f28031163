//! A look at everything in the store before the first write. A server that saw only part of a cluster would take the rest for
//! deleted, and the garbage collector would delete its dependents.

mod findings;

use bytes::Bytes;
use kube_api_kinds::kinds::Kinds;
use kube_api_schema::error::{Error, Result};
use kube_store::{KeyRange, KeyValue, RangeRequest, Store};

use crate::encrypt::{ENCRYPTED, Encryption};
use crate::stock::Keys;
use findings::{Findings, Layout};

const FIRST: &[u8] = b"/registry/";
const END: &[u8] = b"/registry0";
/// Keys that are read at once.
const PAGE: usize = 4000;
/// Events may be most of a store, and expire: one page of them is enough.
const EVENTS: (&[u8], &[u8]) = (b"/registry/core/events/", b"/registry/core/events0");

/// What the server can read.
#[derive(Debug)]
pub struct Survey<'s> {
    pub kinds: &'s Kinds,
    pub encryption: Option<&'s Encryption>,
    /// Whether objects that cannot be decrypted are a reason not to start.
    pub requires_keys: bool,
    /// The keys through which a stock cluster's store is seen.
    pub stock: Option<&'s Keys>,
}

impl Survey<'_> {
    /// Refuses a store with data that the server cannot read whole. Damaged objects are left to the caches, which name and skip them.
    pub async fn check(&self, store: &dyn Store) -> Result<()> {
        let (layout, mut findings) = (Layout::of(self.kinds), Findings::default());
        let mut from = Bytes::from_static(FIRST);
        loop {
            let range = KeyRange::Range(from, Bytes::from_static(END));
            let page = store.range(RangeRequest::new(range).with_limit(PAGE)).await?.kvs;
            for found in &page {
                let is_object = match self.stock {
                    Some(keys) => findings.decode(keys, found),
                    None => findings.place(&layout, found),
                };
                if is_object && self.requires_keys {
                    self.decrypt(found, &mut findings).await;
                }
            }
            from = match page.last().filter(|_| page.len() == PAGE) {
                Some(last) if last.key.starts_with(EVENTS.0) => Bytes::from_static(EVENTS.1),
                Some(last) => [&last.key, &[0][..]].concat().into(),
                None => return findings.refusal().map_or(Ok(()), |why| Err(Error::Unavailable(why))),
            };
        }
    }

    /// Tries a value, unless another one of its resource has shown that its key is there.
    async fn decrypt(&self, found: &KeyValue, findings: &mut Findings) {
        if self.encryption.is_none() && !found.value.starts_with(ENCRYPTED) {
            return;
        }
        let Some(class) = findings.unproven(found) else { return };
        let outcome = match self.encryption {
            Some(encryption) => encryption.try_key(found).await,
            None => Err("no encryption configuration was given".to_owned()),
        };
        findings.tried(class, found, outcome);
    }
}
