//! Asks the LAN whether addresses are in use.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;
use std::{fmt, io};

use tokio::time::sleep;

use super::frame::{self, ARP_ETHER_TYPE, CLAIM_ETHER_TYPE, IPV6_ETHER_TYPE, MAX_FRAME_LEN, MacAddress};
use super::link::PacketSocket;
use crate::netlink::ethernet_subnets;
use crate::{Error, Result};

/// The rounds together outlast two claims of a holder.
const ROUNDS: usize = 3;
const POLLS_PER_ROUND: usize = 20;
const POLL_INTERVAL: Duration = Duration::from_millis(20);
const MAX_FRAMES_PER_POLL: usize = 4096;

/// A host that answers for an address, and does not hold it as a virtual IP.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct ForeignHost {
    /// The address that it answers for.
    pub address: IpAddr,
    /// Its Ethernet address.
    pub mac: [u8; 6],
}

impl fmt::Display for ForeignHost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mac = self.mac.map(|byte| format!("{byte:02x}")).join(":");
        write!(f, "{} is in use by the host {mac}", self.address)
    }
}

/// Returns the hosts that answer ARP or NDP for any of `addresses`, other than the holders that [`run`](super::run)
/// elects. Takes about a second. An address outside the subnets of this machine's interfaces is not asked for.
///
/// # Errors
/// Fails without `CAP_NET_RAW`.
pub async fn probe(addresses: &BTreeSet<IpAddr>) -> Result<Vec<ForeignHost>> {
    let mut found = Answers::default();
    ask(addresses, &mut found).await.map_err(Error::io("probe the network"))?;
    Ok(found.foreign())
}

async fn ask(addresses: &BTreeSet<IpAddr>, found: &mut Answers) -> io::Result<()> {
    let links = ethernet_subnets()?;
    let mut questions = Vec::new();
    for address in addresses {
        if let Some(link) = links.iter().find(|link| link.network.contains(address)) {
            questions.push((link, *address));
        }
    }
    if questions.is_empty() {
        return Ok(());
    }

    let claims = PacketSocket::open(CLAIM_ETHER_TYPE)?;
    let types: BTreeSet<u16> =
        addresses.iter().map(|ip| if ip.is_ipv4() { ARP_ETHER_TYPE } else { IPV6_ETHER_TYPE }).collect();
    let answers = types.into_iter().map(PacketSocket::open).collect::<io::Result<Vec<_>>>()?;

    // The questions are spread over the round, so that the answers fit the sockets' buffers.
    let batches: Vec<_> = questions.chunks(questions.len().div_ceil(POLLS_PER_ROUND)).collect();
    for poll in 0..ROUNDS * POLLS_PER_ROUND {
        for (link, address) in batches.get(poll % POLLS_PER_ROUND).copied().unwrap_or_default() {
            claims.send(link, &frame::probe(link.mac, *address))?;
        }

        sleep(POLL_INTERVAL).await;
        for socket in &answers {
            found.read(socket, addresses);
        }
        found.read(&claims, addresses);
    }

    // Another interface of this machine on the same LAN answers for its addresses.
    found.answered.retain(|(_, mac)| links.iter().all(|link| link.mac != *mac));
    Ok(())
}

#[derive(Default)]
struct Answers {
    answered: BTreeSet<(IpAddr, MacAddress)>,
    claimed: BTreeSet<IpAddr>,
}

impl Answers {
    /// The bound on the answers, since a sender can invent Ethernet addresses.
    const MAX: usize = 4096;

    fn read(&mut self, socket: &PacketSocket, addresses: &BTreeSet<IpAddr>) {
        let mut buffer = [0; MAX_FRAME_LEN];
        for _ in 0..MAX_FRAMES_PER_POLL {
            let Some(frame) = socket.receive(&mut buffer) else { break };
            self.add(frame, addresses);
        }
    }

    fn add(&mut self, frame: &[u8], addresses: &BTreeSet<IpAddr>) {
        if let Some((_, claimed)) = frame::parse_claim(frame) {
            self.claimed.extend(claimed.filter(|ip| addresses.contains(ip)));
        } else if let Some((mac, ip)) = frame::parse_answer(frame)
            && addresses.contains(&ip)
            && self.answered.len() < Self::MAX
        {
            self.answered.insert((ip, mac));
        }
    }

    /// Skips every answer for a claimed address, since a holder with several interfaces on the LAN answers from each.
    /// The holder hears no claim of its own, so its probe finds a second host.
    fn foreign(&self) -> Vec<ForeignHost> {
        let unclaimed = self.answered.iter().filter(|(address, _)| !self.claimed.contains(address));
        unclaimed.map(|&(address, mac)| ForeignHost { address, mac }).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn probe_reports_answers_for_addresses_without_holder() {
        let [held, foreign, unasked] =
            ["2001:db8::1", "2001:db8::2", "2001:db8::3"].map(|ip| ip.parse().unwrap());
        let mut found = Answers::default();
        for frame in [
            frame::claim([2; 6], &[held]),
            frame::advertisement([2; 6], held),
            frame::advertisement([4; 6], foreign),
            frame::advertisement([6; 6], unasked),
        ] {
            found.add(&frame, &[held, foreign].into());
        }

        let found = Vec::from_iter(found.foreign().iter().map(ToString::to_string));
        assert_eq!(found, ["2001:db8::2 is in use by the host 04:04:04:04:04:04"]);
    }
}
