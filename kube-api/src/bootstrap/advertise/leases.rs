//! API server master leases in the store, in the same format as upstream kube-apiserver's.

use std::net::IpAddr;
use std::time::Duration;

use kube_api_schema::error::{Error, Result};
use kube_api_schema::object::text;
use kube_api_schema::pointer::JsonLookupExt;
use kube_api_schema::protobuf;
use kube_store::{KeyValue, LeaseRequest, LeaseResponse, PutRequest, Store, StoreExt};
use serde_json::{Value, json};

use super::plan::ServerAddresses;

/// The key prefix before a server's address. The name is fixed upstream and collides with no API group.
const PREFIX: &str = "/registry/masterleases/";
/// The TTL of an API server's lease, which keeps it in the `kubernetes` Service's endpoints.
const TTL: Duration = Duration::from_secs(15);

/// Renews or acquires this server's lease, and returns the addresses of all live servers.
pub(super) async fn renew(
    store: &dyn Store,
    own_address: IpAddr,
    lease: &mut Option<i64>,
) -> Result<ServerAddresses> {
    let encode = |generation| encode_lease(own_address, generation);
    let listed = hold_key(store, PREFIX, &own_address.to_string(), lease, encode).await?;
    let mut all = addresses(listed.iter().map(|kv| kv.value.as_ref()));
    all.insert(own_address.to_string());
    Ok(all)
}

/// Keeps the key `name` under `prefix` attached to a live lease, and returns the keys that were found under `prefix`.
/// Writes nothing while the key is intact. `encode` builds the value from its generation.
pub(crate) async fn hold_key(
    store: &dyn Store,
    prefix: &'static str,
    name: &str,
    lease: &mut Option<i64>,
    encode: impl FnOnce(i64) -> Vec<u8>,
) -> Result<Vec<KeyValue>> {
    // A lease that cannot be renewed may have expired, so it is replaced with a new one.
    let renewed = match *lease {
        Some(id) if store.lease(LeaseRequest::KeepAlive { id }).await.is_ok() => Some(id),
        _ => None,
    };
    let id = async {
        match renewed {
            Some(id) => Ok(id),
            None => grant(store).await,
        }
    };
    let list = async { store.list(prefix).await.map_err(Error::from) };
    let (id, listed) = tokio::try_join!(id, list)?;
    *lease = Some(id);

    let key = format!("{prefix}{name}");
    let listed = listed.kvs;
    let existing = listed.iter().find(|kv| kv.key == key.as_bytes());
    if existing.is_none_or(|existing| existing.lease != id) {
        let previous = existing.and_then(|existing| lease_generation(&existing.value));
        let value = encode(previous.unwrap_or_default() + 1);
        store.put_with(PutRequest::new(key, value).with_lease(id)).await?;
    }
    Ok(listed)
}

fn lease_generation(value: &[u8]) -> Option<i64> {
    decode_lease(value)?.at("/metadata/generation")?.as_i64()
}

/// Revokes the lease, if any, and returns the addresses of the remaining servers. A key that another process
/// wrote for the same address is kept.
pub(super) async fn revoke(store: &dyn Store, lease: Option<i64>) -> Result<ServerAddresses> {
    if let Some(id) = lease
        && let Err(error) = store.lease(LeaseRequest::Revoke { id }).await
    {
        tracing::debug!(%error, "failed to revoke this server's endpoint lease");
    }
    let remaining = store.list(PREFIX).await?.kvs;
    Ok(addresses(remaining.iter().map(|kv| kv.value.as_ref())))
}

async fn grant(store: &dyn Store) -> Result<i64> {
    match store.lease(LeaseRequest::Grant { ttl: TTL, id: 0 }).await? {
        LeaseResponse::Granted { id, .. } => Ok(id),
        _ => Err(Error::internal("the store's response does not match the requested operation")),
    }
}

fn addresses<'v>(values: impl Iterator<Item = &'v [u8]>) -> ServerAddresses {
    values
        .filter_map(decode_lease)
        .map(|lease| text(&lease, "/subsets/0/addresses/0/ip").to_owned())
        .filter(|address| !address.is_empty())
        .collect()
}

/// Encodes a lease value, which is an `Endpoints` object without a name.
fn encode_lease(own_address: IpAddr, generation: i64) -> Vec<u8> {
    let object = json!({
        "kind": "Endpoints",
        "apiVersion": "v1",
        "metadata": {"generation": generation},
        "subsets": [{"addresses": [{"ip": own_address.to_string()}]}],
    });
    protobuf::encode(&object).unwrap_or_else(|| object.to_string().into_bytes())
}

/// Decodes a lease value. Upstream writes protobuf, or JSON if so configured.
pub(crate) fn decode_lease(value: &[u8]) -> Option<Value> {
    protobuf::decode(value).ok().or_else(|| serde_json::from_slice(value).ok())
}

#[cfg(test)]
mod tests {
    use base64::Engine;
    use base64::engine::general_purpose::STANDARD;
    use kube_store::MemoryStore;

    use super::*;

    const OWN: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(192, 0, 2, 1));

    #[test]
    fn master_lease_encoding_matches_upstream() {
        // The bytes that kube-apiserver 1.35 writes to etcd.
        let upstream_bytes =
            "azhzAAoPCgJ2MRIJRW5kcG9pbnRzEiMKEAoAEgAaACIAKgAyADgBQgASDwoNCgkxOTIuMC4yLjEaABoAIgA=";
        assert_eq!(STANDARD.encode(encode_lease(OWN, 1)), upstream_bytes);
        assert_eq!(addresses([encode_lease(OWN, 1).as_slice()].into_iter()).first().unwrap(), "192.0.2.1");
    }

    #[tokio::test(start_paused = true)]
    async fn master_lease_renews_without_writes_until_revoked() {
        let store = MemoryStore::new();
        let json = json!({"kind": "Endpoints", "apiVersion": "v1", "subsets": [{"addresses": [{"ip": "192.0.2.9"}]}]});
        store.put(format!("{PREFIX}192.0.2.9"), json.to_string()).await.unwrap();
        let mut lease = None;
        let both = renew(&store, OWN, &mut lease).await.unwrap();
        assert_eq!(both.iter().collect::<Vec<_>>(), ["192.0.2.1", "192.0.2.9"]);
        let revision = store.revision().await.unwrap();
        for _ in 0..5 {
            tokio::time::sleep(TTL / 2).await;
            assert_eq!(renew(&store, OWN, &mut lease).await.unwrap(), both);
        }
        assert_eq!(store.revision().await.unwrap(), revision);
        // Simulates an external deletion of the lease key.
        store.delete(format!("{PREFIX}{OWN}")).await.unwrap();
        assert_eq!(renew(&store, OWN, &mut lease).await.unwrap(), both);
        assert_eq!(store.list(PREFIX).await.unwrap().count, 2);
        assert_eq!(revoke(&store, lease).await.unwrap().len(), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn master_lease_revocation_keeps_new_server_with_same_address() {
        let store = MemoryStore::new();
        let mut old = None;
        let mut new = None;
        renew(&store, OWN, &mut old).await.unwrap();
        renew(&store, OWN, &mut new).await.unwrap();
        assert_eq!(revoke(&store, old).await.unwrap().len(), 1);
        assert_eq!(
            decode_lease(&store.get(format!("{PREFIX}{OWN}")).await.unwrap().unwrap().value).unwrap()["metadata"]
                ["generation"],
            2
        );
        tokio::time::sleep(2 * TTL).await;
        assert_eq!(revoke(&store, new).await.unwrap().len(), 0);
    }
}
