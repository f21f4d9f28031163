//! Runs the elections for virtual IPs, and sends the resulting claims (the holder's heartbeat frames) and ARP
//! or NDP advertisements.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::election::ElectionState;
use super::frame::{self, MAX_ADDRESSES_PER_CLAIM, MAX_FRAME_LEN, MacAddress};
use super::link::VirtualIpSockets;
use crate::netlink::{EthernetSubnet, ethernet_subnets};
use crate::{Error, Result};

/// The interval for processing the virtual IP claim frames that other machines have sent.
const POLL_INTERVAL: Duration = Duration::from_millis(125);
/// The interval between this machine's broadcasts that claim its virtual IPs.
const CLAIM_INTERVAL: Duration = Duration::from_millis(500);
/// The interval at which the interfaces are listed. It is long because a node has one interface per pod.
const LINK_REFRESH_INTERVAL: Duration = Duration::from_secs(5);
/// The maximum number of Ethernet frames read per tick, so that a flood cannot keep this machine from
/// broadcasting its virtual IP claims.
const MAX_FRAMES_PER_TICK: usize = 4096;

/// Takes part in the election for each address in `offered`, and releases the held addresses on `shutdown`.
///
/// Publishes in `settled` the offered addresses whose first election is over: some machine has claimed them, or this
/// one is not on their subnet and takes no part.
///
/// # Errors
/// Fails if the sockets cannot be opened. Later failures are logged and retried.
pub async fn run(
    offered: watch::Receiver<BTreeSet<IpAddr>>,
    settled: watch::Sender<BTreeSet<IpAddr>>,
    shutdown: CancellationToken,
) -> Result<()> {
    let sockets = VirtualIpSockets::open().map_err(Error::io("open a packet socket"))?;
    let mut announcer = VirtualIpAnnouncer { sockets, addresses: BTreeMap::new(), settled: BTreeSet::new() };
    let mut interfaces = Vec::new();
    let mut links_refreshed = None::<Instant>;
    let mut claimed = Instant::now();
    let mut last_error = None;

    while shutdown.run_until_cancelled(sleep(POLL_INTERVAL)).await.is_some() {
        if links_refreshed.is_none_or(|at| at.elapsed() >= LINK_REFRESH_INTERVAL) {
            // If the list fails, the last one is better than giving up all addresses.
            match ethernet_subnets() {
                Ok(listed) => interfaces = listed,
                Err(error) => {
                    tracing::debug!(%error, "failed to list the interfaces, keeping the previous list")
                }
            }
            links_refreshed = Some(Instant::now());
        }
        announcer.offer(&offered.borrow(), &interfaces);

        // A new holder claims its address at once, before another machine's timeout passes.
        let has_won = announcer.elect(Instant::now());
        if has_won || claimed.elapsed() >= CLAIM_INTERVAL {
            claimed = Instant::now();
            // A lasting failure is logged only once. `io::Error` cannot be compared, so its text is.
            let failure = announcer.claim(claimed).err().map(|error| error.to_string());
            if let Some(error) = &failure
                && failure != last_error
            {
                tracing::warn!(error, "failed to announce a virtual IP, retrying");
            }
            last_error = failure;
        }

        if *settled.borrow() != announcer.settled {
            settled.send_replace(announcer.settled.clone());
        }
    }

    // Offering nothing releases the held addresses.
    announcer.offer(&BTreeSet::new(), &interfaces);
    Ok(())
}

struct VirtualIpAnnouncer {
    sockets: VirtualIpSockets,
    addresses: BTreeMap<IpAddr, Election>,
    /// The offered addresses whose first election is over.
    settled: BTreeSet<IpAddr>,
}

/// This machine's part in the election for one virtual IP.
struct Election {
    /// The interface whose subnet contains the address.
    link: EthernetSubnet,
    state: ElectionState,
}

impl VirtualIpAnnouncer {
    /// Joins the elections for the virtual IPs in `offered`, which this machine can serve, and leaves all
    /// other elections.
    fn offer(&mut self, offered: &BTreeSet<IpAddr>, links: &[EthernetSubnet]) {
        let mut before = std::mem::take(&mut self.addresses);
        self.settled.retain(|address| offered.contains(address));
        for address in offered {
            let Some(link) = links.iter().find(|link| link.network.contains(address)) else {
                self.settled.insert(*address);
                continue;
            };
            let state = match before.remove(address) {
                Some(election) => election.state,
                None => ElectionState::Standby(Instant::now()),
            };
            self.addresses.insert(*address, Election { link: *link, state });
        }

        // The remaining addresses are not offered anymore, or their subnet is gone.
        for (address, Election { link, state }) in before {
            if state.is_holding() {
                release(&self.sockets, &link, address);
            }
        }
    }

    /// Processes other machines' virtual IP claims and the takeover timeouts. Returns whether this machine
    /// has acquired a virtual IP.
    fn elect(&mut self, now: Instant) -> bool {
        let mut buffer = [0; MAX_FRAME_LEN];
        for _ in 0..MAX_FRAMES_PER_TICK {
            let Some(frame) = self.sockets.packets.receive(&mut buffer) else { break };
            let Some((other, claimed)) = frame::parse_claim(frame) else { continue };
            for address in claimed {
                self.on_claim(other, address, now);
            }
        }

        let mut has_won = false;
        for (address, Election { link, state }) in &mut self.addresses {
            let was_holding = state.is_holding();
            *state = state.on_tick(link.mac, *address, now);
            if !was_holding && state.is_holding() {
                tracing::info!(%address, "acquired virtual IP");
                has_won = true;
            }
        }
        has_won
    }

    fn on_claim(&mut self, other: MacAddress, address: IpAddr, now: Instant) {
        let Some(Election { link, state }) = self.addresses.get_mut(&address) else { return };
        if link.mac == other {
            return;
        }

        self.settled.insert(address);
        let was_holding = state.is_holding();
        *state = state.on_claim(link.mac, other, address, now);
        if was_holding && !state.is_holding() {
            // Send one last claim before yielding the virtual IP: the winner may not have noticed the
            // conflict, and must advertise the address again. Like any frame, it may be lost.
            let _ = self.sockets.packets.send(link, &frame::claim(link.mac, &[address]));
            release(&self.sockets, link, address);
        }
    }

    /// Renews the lifetime of the virtual IPs that this machine holds, and broadcasts claims for them. A
    /// failure for one address does not affect the others.
    fn claim(&mut self, now: Instant) -> io::Result<()> {
        let mut result = Ok(());
        let mut by_link = BTreeMap::<MacAddress, (&EthernetSubnet, Vec<IpAddr>)>::new();
        for (address, Election { link, state }) in &self.addresses {
            if !state.is_holding() {
                continue;
            }
            if let Err(error) = self.sockets.add(link, *address) {
                result = Err(error);
                continue;
            }

            self.settled.insert(*address);
            let (_, claimed) = by_link.entry(link.mac).or_insert((link, Vec::new()));
            claimed.push(*address);
            if state.should_advertise(now) {
                result =
                    result.and(self.sockets.packets.send(link, &frame::advertisement(link.mac, *address)));
            }
        }

        for (link, addresses) in by_link.values() {
            for chunk in addresses.chunks(MAX_ADDRESSES_PER_CLAIM) {
                result = result.and(self.sockets.packets.send(link, &frame::claim(link.mac, chunk)));
            }
        }
        result
    }
}

/// Removes a virtual IP from its interface. If that fails, the address expires with its lifetime.
fn release(sockets: &VirtualIpSockets, link: &EthernetSubnet, address: IpAddr) {
    let error = sockets.remove(link, address).err().map(tracing::field::display);
    tracing::info!(%address, error, "released virtual IP");
}
