//! Resolves the host names that tenants choose.

use std::collections::HashMap;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use kube_shared_transport::host_network;
use parking_lot::Mutex;
use tokio::sync::AcquireError;
use tokio::task::JoinError;
use tokio::time::Instant;

use super::namespace_permits::{NamespacePermits, run_with_permit};

/// The most lookups of one namespace at a time. Each blocks a thread for as long as a nameserver hangs.
const MAX_LOOKUPS: usize = 4;
/// How long a result is reused, so that those few lookups do not limit the rate of requests.
const RESULT_LIFETIME: Duration = Duration::from_secs(1);

/// The reason why a host name could not be resolved.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LookupError {
    /// The node's resolver has failed, or does not know the name.
    #[error(transparent)]
    Resolver(#[from] io::Error),
    /// The lookup has panicked, as it does when no thread can start.
    #[error(transparent)]
    Task(#[from] JoinError),
    /// The namespace's semaphore is closed.
    #[error(transparent)]
    Permit(#[from] AcquireError),
}

/// Resolves host names, with a limit on the concurrent lookups of each namespace.
#[derive(Debug, Default)]
pub(crate) struct HostResolver {
    permits: NamespacePermits<MAX_LOOKUPS>,
    recent: Mutex<HashMap<LookupTarget, RecentLookup>>,
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct LookupTarget {
    host: String,
    port: u16,
}

#[derive(Debug)]
struct RecentLookup {
    addresses: Vec<SocketAddr>,
    expires: Instant,
}

impl HostResolver {
    /// Resolves a host with the node's resolver, on behalf of `namespace`.
    pub(crate) async fn lookup(
        &self,
        namespace: &str,
        host: &str,
        port: u16,
    ) -> Result<Vec<SocketAddr>, LookupError> {
        let name = host.to_owned();
        let lookup = async move { host_network::lookup(&name, port).await };
        self.lookup_with(namespace, LookupTarget { host: host.to_owned(), port }, lookup).await
    }

    async fn lookup_with(
        &self,
        namespace: &str,
        target: LookupTarget,
        lookup: impl Future<Output = io::Result<Vec<SocketAddr>>> + Send + 'static,
    ) -> Result<Vec<SocketAddr>, LookupError> {
        if let Some(addresses) = self.cached(&target) {
            return Ok(addresses);
        }
        let permit = self.permits.semaphore(namespace).acquire_owned().await?;
        // Another request may have resolved the host while this one waited.
        if let Some(addresses) = self.cached(&target) {
            return Ok(addresses);
        }

        let addresses = run_with_permit(permit, lookup).await??;
        let now = Instant::now();
        let mut recent = self.recent.lock();
        recent.retain(|_, lookup| now < lookup.expires);
        recent.insert(target, RecentLookup { addresses: addresses.clone(), expires: now + RESULT_LIFETIME });
        Ok(addresses)
    }

    fn cached(&self, target: &LookupTarget) -> Option<Vec<SocketAddr>> {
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

    fn target(host: &str) -> LookupTarget {
        LookupTarget { host: host.to_owned(), port: 80 }
    }

    #[tokio::test(start_paused = true)]
    async fn hanging_lookups_block_only_their_own_namespace() {
        let resolver = HostResolver::default();
        let limit = Duration::from_secs(5);
        for _ in 0..MAX_LOOKUPS {
            assert!(timeout(limit, resolver.lookup_with("a", target("hangs"), pending())).await.is_err());
        }

        let found = vec![SocketAddr::from(([192, 0, 2, 1], 80))];
        let lookup = async |namespace| {
            let resolving = resolver.lookup_with(namespace, target("works"), ready(Ok(found.clone())));
            timeout(limit, resolving).await.ok().map(Result::unwrap)
        };
        assert_eq!(lookup("a").await, None);
        assert_eq!(lookup("b").await, Some(found.clone()));
        assert_eq!(lookup("a").await, Some(found.clone()));

        tokio::time::advance(RESULT_LIFETIME).await;
        assert_eq!(lookup("a").await, None);
    }
}
