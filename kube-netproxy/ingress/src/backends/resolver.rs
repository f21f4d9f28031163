//! Resolves the host names that tenants choose.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::time::Duration;

use kube_shared_transport::host_network;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::namespace_permits::{NamespacePermits, run_with_permit};

/// The most lookups of one namespace at a time. Each blocks a thread for as long as a nameserver hangs.
const MAX_LOOKUPS: usize = 4;
/// How long a result is reused, so that those few lookups do not limit the rate of requests.
const RESULT_LIFETIME: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(crate) struct HostResolver {
    permits: NamespacePermits<MAX_LOOKUPS>,
    recent: Mutex<HashMap<(String, u16), RecentLookup>>,
}

#[derive(Debug)]
struct RecentLookup {
    addresses: Vec<SocketAddr>,
    expires: Instant,
}

impl HostResolver {
    /// Resolves a host with the node's resolver, on behalf of `namespace`.
    pub(crate) async fn lookup(&self, namespace: &str, host: &str, port: u16) -> Option<Vec<SocketAddr>> {
        let name = host.to_owned();
        let lookup = async move {
            match host_network::lookup(&name, port).await {
                Ok(addresses) => Some(addresses),
                Err(error) => {
                    tracing::debug!(host = name, %error, "failed to resolve a host name");
                    None
                }
            }
        };
        self.lookup_with(namespace, (host.to_owned(), port), lookup).await
    }

    async fn lookup_with(
        &self,
        namespace: &str,
        target: (String, u16),
        lookup: impl Future<Output = Option<Vec<SocketAddr>>> + Send + 'static,
    ) -> Option<Vec<SocketAddr>> {
        if let Some(addresses) = self.cached(&target) {
            return Some(addresses);
        }
        let permit = self.permits.semaphore(namespace).acquire_owned().await.ok()?;
        // Another request may have resolved the host while this one waited.
        if let Some(addresses) = self.cached(&target) {
            return Some(addresses);
        }

        let addresses = run_with_permit(permit, lookup).await??;
        let now = Instant::now();
        let mut recent = self.recent.lock();
        recent.retain(|_, lookup| now < lookup.expires);
        recent.insert(target, RecentLookup { addresses: addresses.clone(), expires: now + RESULT_LIFETIME });
        Some(addresses)
    }

    fn cached(&self, target: &(String, u16)) -> Option<Vec<SocketAddr>> {
        let recent = self.recent.lock();
        let lookup = recent.get(target).filter(|lookup| Instant::now() < lookup.expires)?;
        Some(lookup.addresses.clone())
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use tokio::time::timeout;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn hanging_lookups_block_only_their_own_namespace() {
        let resolver = HostResolver::default();
        let limit = Duration::from_secs(5);
        for _ in 0..MAX_LOOKUPS {
            assert!(
                timeout(limit, resolver.lookup_with("a", ("hangs".into(), 80), pending())).await.is_err()
            );
        }

        let found = Some(vec![SocketAddr::from(([192, 0, 2, 1], 80))]);
        let lookup = async |namespace| {
            timeout(limit, resolver.lookup_with(namespace, ("works".into(), 80), ready(found.clone())))
                .await
                .ok()
        };
        assert_eq!(lookup("a").await, None);
        assert_eq!(lookup("b").await, Some(found.clone()));
        assert_eq!(lookup("a").await, Some(found.clone()));

        tokio::time::advance(RESULT_LIFETIME).await;
        assert_eq!(lookup("a").await, None);
    }
}
