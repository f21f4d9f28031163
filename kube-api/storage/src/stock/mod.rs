//! Compatibility with an upstream cluster's store. Uses upstream's keys and encodings, so that a
//! kube-apiserver can run alongside this server or take over from it.
//!
//! Higher layers see only this server's storage keys and JSON. Encryption sits between value translation and
//! key translation, because it must encrypt protobuf and authenticate upstream's keys:
//!
//! | layer | translates |
//! |---|---|
//! | [`UpstreamValueTranslation`] | JSON to protobuf, and objects to upstream's storage versions |
//! | `EncryptedStore` | encrypts values, with upstream's etcd key as authenticated data |
//! | [`UpstreamKeyTranslation`] | `/registry/core/nodes/` to `/registry/minions/` |

mod crd;
mod keys;
mod node_ports;
#[cfg(test)]
mod tests;
mod translated;
mod values;

use bytes::Bytes;
use kube_api_http::BuildError;
use kube_api_schema::Level;
use kube_store::{Store, StoreExt};

pub use keys::UpstreamKeyTranslation;
pub use node_ports::NodePortBitmap;
pub use translated::StoreTranslation;
pub use values::UpstreamValueTranslation;
pub(crate) use values::{DecodeError, decode};

/// Upstream's default `--etcd-prefix`.
pub const PREFIX: &str = "/registry";

/// Reads one of this server's keys before the server starts, translating it if the store holds an upstream
/// cluster. Encrypted values are not decrypted.
pub async fn peek(store: &dyn Store, key: String) -> Result<Option<Bytes>, BuildError> {
    let Some(keys) = UpstreamKeyTranslation::detect(store, PREFIX).await? else {
        return Ok(store.get(key).await?.map(|found| found.value));
    };

    let Some(mut found) = store.get(keys.key(&key.into())).await? else { return Ok(None) };
    keys.read(&mut found);
    UpstreamValueTranslation::new(Level::V1_35).read(&mut found);
    Ok(Some(found.value))
}
