//! Runs the elections, and puts their results on the wire.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::election::State;
use super::frame::{self, Mac, PER_CLAIM};
use super::link::{Link, Sockets, links};
use crate::{Error, Result};

/// Between two looks at the claims that have arrived.
const TICK: Duration = Duration::from_millis(125);
/// Between two claims of this machine.
const CLAIM: Duration = Duration::from_millis(500);
/// Between two looks at the interfaces, of which a node has one for each pod.
const SURVEY: Duration = Duration::from_secs(5);
/// Frames that are read in one tick, so that a flood does not keep this machine from claiming.
const MOST: usize = 4096;

/// Takes part in the election for each address in `offered`, and gives up what it holds at `shutdown`.
///
/// # Errors
/// If the sockets cannot be opened. Later failures are logged and retried.
pub async fn run(offered: watch::Receiver<BTreeSet<IpAddr>>, shutdown: CancellationToken) -> Result<()> {
    let sockets = Sockets::open().map_err(Error::io("open a packet socket"))?;
    let mut announcer = Announcer { sockets, addresses: BTreeMap::new() };
    let (mut known, mut surveyed, mut claimed) = (Vec::new(), None::<Instant>, Instant::now());
    let mut trouble = None;
    while shutdown.run_until_cancelled(sleep(TICK)).await.is_some() {
        if surveyed.is_none_or(|at| at.elapsed() >= SURVEY) {
            (known, surveyed) = (links().unwrap_or(known), Some(Instant::now()));
        }
        announcer.offer(&offered.borrow(), &known);
        if announcer.elect(Instant::now()) || claimed.elapsed() >= CLAIM {
            claimed = Instant::now();
            let failed = announcer.claim(claimed).err().map(|error| error.to_string());
            if let Some(error) = failed.as_ref().filter(|_| failed != trouble) {
                tracing::warn!(error, "failed to announce a virtual IP");
            }
            trouble = failed;
        }
    }
    announcer.offer(&BTreeSet::new(), &known);
    Ok(())
}

struct Announcer {
    sockets: Sockets,
    addresses: BTreeMap<IpAddr, (Link, State)>,
}

impl Announcer {
    /// Enters the elections for these addresses, and leaves all others.
    fn offer(&mut self, offered: &BTreeSet<IpAddr>, links: &[Link]) {
        let mut before = std::mem::take(&mut self.addresses);
        for address in offered {
            let Some(link) = links.iter().find(|link| link.network.contains(address)) else { continue };
            let state = before.remove(address).map_or(State::Standby(Instant::now()), |(_, state)| state);
            self.addresses.insert(*address, (*link, state));
        }
        for (address, (link, _)) in before.into_iter().filter(|(_, (_, state))| state.holds()) {
            release(&self.sockets, &link, address);
        }
    }

    /// Takes in the claims of others and the time; whether this machine has won an address.
    fn elect(&mut self, now: Instant) -> bool {
        let mut buffer = [0; 1514];
        for _ in 0..MOST {
            let Some(frame) = self.sockets.receive(&mut buffer) else { break };
            if let Some((other, claimed)) = frame::read_claim(frame) {
                claimed.for_each(|address| self.hear(other, address, now));
            }
        }
        let mut has_won = false;
        for (address, (link, state)) in &mut self.addresses {
            if !std::mem::replace(state, state.at(link.mac, *address, now)).holds() && state.holds() {
                tracing::info!(%address, "acquired virtual IP");
                has_won = true;
            }
        }
        has_won
    }

    fn hear(&mut self, other: Mac, address: IpAddr, now: Instant) {
        let Some((link, state)) = self.addresses.get_mut(&address).filter(|(link, _)| link.mac != other)
        else {
            return;
        };
        if std::mem::replace(state, state.heard(link.mac, other, address, now)).holds() && !state.holds() {
            // The winner may not know of the contest, and has to tell the neighbors.
            let _ = self.sockets.send(link, &frame::claim(link.mac, &[address]));
            release(&self.sockets, link, address);
        }
    }

    /// Renews and claims what is held. One address that fails does not cost the others theirs.
    fn claim(&self, now: Instant) -> io::Result<()> {
        let (mut result, mut by_link) = (Ok(()), BTreeMap::<Mac, (&Link, Vec<IpAddr>)>::new());
        for (address, (link, state)) in self.addresses.iter().filter(|(_, (_, state))| state.holds()) {
            if let Err(error) = self.sockets.add(link, *address) {
                result = Err(error);
                continue;
            }
            by_link.entry(link.mac).or_insert((link, Vec::new())).1.push(*address);
            if state.advertises(now) {
                result = result.and(self.sockets.send(link, &frame::advertisement(link.mac, *address)));
            }
        }
        for (link, addresses) in by_link.values() {
            for some in addresses.chunks(PER_CLAIM) {
                result = result.and(self.sockets.send(link, &frame::claim(link.mac, some)));
            }
        }
        result
    }
}

/// If that fails, the address expires.
fn release(sockets: &Sockets, link: &Link, address: IpAddr) {
    let error = sockets.remove(link, address).err().map(tracing::field::display);
    tracing::info!(%address, error, "released virtual IP");
}
