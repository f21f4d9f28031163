//! Access to the metadata records of any store. A store without [`Metadata`] reads as empty and rejects
//! writes.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::{InvalidRequest, Metadata, Result, Store};

pub(super) async fn read(store: &dyn Store) -> Result<BTreeMap<Bytes, Bytes>> {
    match store.metadata() {
        Some(metadata) => metadata.records().await,
        None => Ok(BTreeMap::new()),
    }
}

pub(super) fn version(store: &dyn Store) -> u64 {
    store.metadata().map_or(0, Metadata::records_version)
}

pub(super) fn writable(store: &dyn Store) -> Result<&dyn Metadata> {
    Ok(store.metadata().ok_or(InvalidRequest::Unsupported("metadata records"))?)
}
