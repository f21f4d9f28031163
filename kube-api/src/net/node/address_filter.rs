//! Restricts the IP addresses that requests may be proxied to, to prevent SSRF.

use std::net::{IpAddr, Ipv4Addr};

use super::NodeConnector;
use crate::net::outbound::{LoopbackPolicy, check_address};

/// Whether an address can belong to a pod or node. Loopback and link-local addresses, such as cloud metadata
/// services, refer to the API server's own host, whatever a pod or node status claims.
pub(crate) fn is_allowed_proxy_target(address: IpAddr) -> bool {
    check_address(address, LoopbackPolicy::Deny).is_ok() && address.to_canonical() != Ipv4Addr::BROADCAST
}

/// Resolves a host and returns its first address, if all its addresses are allowed. The caller must dial
/// exactly this address, because a second lookup could resolve differently (DNS rebinding).
pub(crate) async fn resolve_proxy_target(
    connector: &dyn NodeConnector,
    host: &str,
) -> Result<IpAddr, ProxyTargetError> {
    let (first, _) = resolve_proxy_targets(connector, host).await?;
    Ok(first)
}

/// Like [`resolve_proxy_target`], and also returns all addresses of the host.
pub(crate) async fn resolve_proxy_targets(
    connector: &dyn NodeConnector,
    host: &str,
) -> Result<(IpAddr, Vec<IpAddr>), ProxyTargetError> {
    let addresses = match host.parse::<IpAddr>() {
        Ok(address) => vec![address],
        Err(_) => connector.resolve(host).await?,
    };

    let Some(&first) = addresses.first() else { return Err(ProxyTargetError::NoAddresses) };
    if !addresses.iter().copied().all(is_allowed_proxy_target) {
        return Err(ProxyTargetError::NotAllowed);
    }
    Ok((first, addresses))
}

/// The reason why requests cannot be proxied to a host.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ProxyTargetError {
    #[error(transparent)]
    Lookup(#[from] std::io::Error),
    #[error("no addresses for hostname")]
    NoAddresses,
    #[error("address not allowed")]
    NotAllowed,
}

#[cfg(test)]
mod tests {
    use async_trait::async_trait;

    use super::super::{Connection, Target};
    use super::*;

    /// A connector that resolves every name to fixed addresses and never connects.
    #[derive(Debug)]
    struct StaticResolver(Vec<IpAddr>);

    #[async_trait]
    impl NodeConnector for StaticResolver {
        async fn connect(&self, _: Target) -> std::io::Result<Box<dyn Connection>> {
            Err(std::io::Error::other("nothing is dialled"))
        }

        async fn resolve(&self, _: &str) -> std::io::Result<Vec<IpAddr>> {
            Ok(self.0.clone())
        }
    }

    #[tokio::test]
    async fn security_proxy_rejects_loopback_and_link_local_targets() {
        for (address, allowed) in [
            ("10.0.0.1", true),
            ("192.0.2.7", true),
            ("fd00::1", true),
            ("127.0.0.1", false),
            ("127.8.8.8", false),
            ("0.0.0.0", false),
            ("169.254.169.254", false),
            ("224.0.0.1", false),
            ("255.255.255.255", false),
            ("::1", false),
            ("::", false),
            ("fe80::1", false),
            ("fd00:ec2::254", false),
            ("ff02::1", false),
            ("::ffff:127.0.0.1", false),
            ("::ffff:169.254.169.254", false),
        ] {
            let parsed: IpAddr = address.parse().unwrap();
            assert_eq!(is_allowed_proxy_target(parsed), allowed, "{address}");
            let good: IpAddr = "10.0.0.9".parse().unwrap();
            let resolved = resolve_proxy_target(&StaticResolver(vec![good, parsed]), "node.example").await;
            assert_eq!(resolved.is_ok(), allowed, "one bad address among several: {address}");
            assert_eq!(
                resolve_proxy_target(&StaticResolver(Vec::new()), address).await.is_ok(),
                allowed,
                "{address}"
            );
        }
        assert!(resolve_proxy_target(&StaticResolver(Vec::new()), "node.example").await.is_err());
    }
}
