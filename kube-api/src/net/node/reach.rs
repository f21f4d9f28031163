//! Which addresses requests are passed on to.

use std::net::{IpAddr, Ipv4Addr};

use super::NodeConnector;

/// Whether an address is of somebody in the cluster. Loopback and link-local addresses (the metadata services of clouds have such) are
/// this machine's, whatever a pod or node says that its address is.
pub(crate) fn is_reachable(address: IpAddr) -> bool {
    match address.to_canonical() {
        IpAddr::V4(v4) => {
            let is_own = v4.is_loopback() || v4.is_link_local() || v4.is_unspecified();
            !is_own && !v4.is_multicast() && v4 != Ipv4Addr::BROADCAST
        }
        IpAddr::V6(v6) => {
            !v6.is_loopback() && !v6.is_unspecified() && !v6.is_multicast() && !v6.is_unicast_link_local()
        }
    }
}

/// An address of a host, if all of them are such. What is connected to is this very address: asked again, the name might lead elsewhere.
pub(crate) async fn reachable(connector: &dyn NodeConnector, host: &str) -> Result<IpAddr, String> {
    let addresses = match host.parse::<IpAddr>() {
        Ok(address) => vec![address],
        Err(_) => connector.resolve(host).await.map_err(|error| error.to_string())?,
    };
    let first = *addresses.first().ok_or("no addresses for hostname")?;
    if addresses.into_iter().all(is_reachable) { Ok(first) } else { Err("address not allowed".to_owned()) }
}

#[cfg(test)]
mod tests {
    use async_trait::async_trait;

    use super::super::{Connection, NodeAddress};
    use super::*;

    /// Resolves every name to these; it connects to nothing.
    #[derive(Debug)]
    struct Names(Vec<IpAddr>);

    #[async_trait]
    impl NodeConnector for Names {
        async fn connect(&self, _: &NodeAddress) -> std::io::Result<Box<dyn Connection>> {
            Err(std::io::Error::other("nothing is dialled"))
        }

        async fn resolve(&self, _: &str) -> std::io::Result<Vec<IpAddr>> {
            Ok(self.0.clone())
        }
    }

    #[tokio::test]
    async fn security_37_no_name_and_no_address_leads_back_here() {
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
            ("ff02::1", false),
            ("::ffff:127.0.0.1", false),
            ("::ffff:169.254.169.254", false),
        ] {
            let parsed: IpAddr = address.parse().unwrap();
            assert_eq!(is_reachable(parsed), allowed, "{address}");
            let good: IpAddr = "10.0.0.9".parse().unwrap();
            let named = reachable(&Names(vec![good, parsed]), "node.example").await;
            assert_eq!(named.is_ok(), allowed, "one bad address among several: {address}");
            assert_eq!(reachable(&Names(Vec::new()), address).await.is_ok(), allowed, "{address}");
        }
        assert!(reachable(&Names(Vec::new()), "node.example").await.is_err());
    }
}
