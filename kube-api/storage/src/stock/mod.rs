//! A stock cluster's store: upstream's keys and encodings, so that a kube-apiserver can run beside this server, or after it.
//!
//! The layers above see their own keys and JSON. Encryption lies between the two translations, since it seals protobuf under upstream's keys:
//!
//! | layer | translates |
//! |---|---|
//! | [`Values`] | JSON to protobuf, and the versions that upstream stores |
//! | `EncryptedStore` | as always, but authenticates upstream's key |
//! | [`Keys`] | `/registry/core/nodes/` to `/registry/minions/` |

mod crd;
mod keys;
mod ports;
#[cfg(test)]
mod tests;
mod translated;
mod values;

use bytes::Bytes;
use kube_api_schema::error::Result;
use kube_store::{Store, StoreExt};

pub use keys::Keys;
pub use ports::NodePorts;
pub use translated::Translation;
pub use values::Values;
pub(crate) use values::decode;

/// Upstream's default `--etcd-prefix`.
pub const PREFIX: &str = "/registry";

/// The value of one of this server's keys, also from a stock cluster's store, before a server runs. An encrypted one stays encrypted.
pub async fn peek(store: &dyn Store, key: String) -> Result<Option<Bytes>> {
    let Some(keys) = Keys::detect(store, PREFIX).await? else {
        return Ok(store.get(key).await?.map(|found| found.value));
    };
    Ok(store.get(keys.key(&key.into())).await?.map(|mut found| {
        keys.read(&mut found);
        Values::default().read(&mut found);
        found.value
    }))
}
