//! The leases of servers in the store, as stock servers have them.

use std::net::IpAddr;
use std::time::Duration;

use kube_api_schema::error::{Error, Result};
use kube_api_schema::object::text;
use kube_api_schema::pointer::Reach;
use kube_api_schema::protobuf;
use kube_store::{LeaseRequest, LeaseResponse, PutRequest, Store, StoreExt};
use serde_json::{Value, json};

use super::plan::Addresses;

/// Before the address of a server. Upstream's name for them is fixed, and no group of resources is called like that.
const PREFIX: &str = "/registry/masterleases/";
/// How long a server counts after it was last heard of.
const TTL: Duration = Duration::from_secs(15);

/// Renews the lease of a server, or begins one, and says who is there. As long as nobody touches the lease this writes nothing.
pub(super) async fn renew(store: &dyn Store, own: IpAddr, lease: &mut Option<i64>) -> Result<Addresses> {
    let kept = match *lease {
        Some(id) => store.lease(LeaseRequest::KeepAlive { id }).await.ok().map(|_| id),
        None => None,
    };
    let id = async { if let Some(id) = kept { Ok(id) } else { grant(store).await } };
    let list = async { store.list(PREFIX).await.map_err(Error::from) };
    let (id, found) = tokio::try_join!(id, list)?;
    *lease = Some(id);
    let (key, found) = (format!("{PREFIX}{own}"), found.kvs);
    let known = found.iter().find(|kv| kv.key == key.as_bytes());
    if known.is_none_or(|known| known.lease != id) {
        let before = known.and_then(|known| read(&known.value));
        let before = before.and_then(|known| known.at("/metadata/generation")?.as_i64());
        let value = written(own, before.unwrap_or_default() + 1);
        store.put_with(PutRequest::new(key, value).with_lease(id)).await?;
    }
    let mut all = addresses(found.iter().map(|kv| kv.value.as_ref()));
    all.insert(own.to_string());
    Ok(all)
}

/// Ends a lease, unless it has ended, and says who is left. What another process has written for the same address stays.
pub(super) async fn end(store: &dyn Store, lease: Option<i64>) -> Result<Addresses> {
    if let Some(id) = lease
        && let Err(error) = store.lease(LeaseRequest::Revoke { id }).await
    {
        tracing::debug!(%error, "failed to revoke this server's endpoint lease");
    }
    let left = store.list(PREFIX).await?.kvs;
    Ok(addresses(left.iter().map(|kv| kv.value.as_ref())))
}

async fn grant(store: &dyn Store) -> Result<i64> {
    match store.lease(LeaseRequest::Grant { ttl: TTL, id: 0 }).await? {
        LeaseResponse::Granted { id, .. } => Ok(id),
        _ => Err(Error::internal("the store's response does not match the requested operation")),
    }
}

fn addresses<'v>(values: impl Iterator<Item = &'v [u8]>) -> Addresses {
    let address = |value: &[u8]| Some(text(&read(value)?, "/subsets/0/addresses/0/ip").to_owned());
    values.filter_map(address).filter(|address| !address.is_empty()).collect()
}

/// A lease is an `Endpoints` object without a name.
fn written(own: IpAddr, generation: i64) -> Vec<u8> {
    let subsets = json!([{"addresses": [{"ip": own.to_string()}]}]);
    let object = json!({
        "kind": "Endpoints", "apiVersion": "v1", "metadata": {"generation": generation}, "subsets": subsets,
    });
    protobuf::encode(&object).unwrap_or_else(|| object.to_string().into_bytes())
}

/// Stock servers write protobuf, or JSON if they are told to.
fn read(value: &[u8]) -> Option<Value> {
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
    fn a_lease_has_the_bytes_of_a_stock_server() {
        // As kube-apiserver 1.35 writes it into etcd.
        let stock = "azhzAAoPCgJ2MRIJRW5kcG9pbnRzEiMKEAoAEgAaACIAKgAyADgBQgASDwoNCgkxOTIuMC4yLjEaABoAIgA=";
        assert_eq!(STANDARD.encode(written(OWN, 1)), stock);
        assert_eq!(addresses([written(OWN, 1).as_slice()].into_iter()).first().unwrap(), "192.0.2.1");
    }

    #[tokio::test(start_paused = true)]
    async fn a_lease_is_written_once_and_ends_with_its_server() {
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
        // Somebody has deleted it.
        store.delete(format!("{PREFIX}{OWN}")).await.unwrap();
        assert_eq!(renew(&store, OWN, &mut lease).await.unwrap(), both);
        assert_eq!(store.list(PREFIX).await.unwrap().count, 2);
        assert_eq!(end(&store, lease).await.unwrap().len(), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn a_server_that_is_gone_does_not_take_its_successor_with_it() {
        let store = MemoryStore::new();
        let (mut old, mut new) = (None, None);
        renew(&store, OWN, &mut old).await.unwrap();
        renew(&store, OWN, &mut new).await.unwrap();
        assert_eq!(end(&store, old).await.unwrap().len(), 1);
        assert_eq!(
            read(&store.get(format!("{PREFIX}{OWN}")).await.unwrap().unwrap().value).unwrap()["metadata"]["generation"],
            2
        );
        tokio::time::sleep(2 * TTL).await;
        assert_eq!(end(&store, new).await.unwrap().len(), 0);
    }
}
