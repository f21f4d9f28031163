//! Small answers through the proxy of Ingresses, and through nginx with the same rule, in a network namespace of its own. What counts is
//! the processor time of each: the clients and the servers behind need as much for one as for the other.

mod nginx;
mod ours;
mod relay;
mod traffic;

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use super::Figure;
use super::netproxy::place::Place;
use crate::Failure;
use ours::{Ours, Threads};
use traffic::ask;

/// Requests of one round.
const REQUESTS: usize = 20_000;
/// Times that each is asked, in turn; the median counts. One round before warms up.
const ROUNDS: usize = 9;
/// The address of everything: endpoints may not be on the loopback range.
const ADDRESS: [u8; 4] = [192, 0, 2, 7];

/// A proxy between clients and servers.
trait Proxy {
    /// Where clients ask.
    fn address(&self) -> SocketAddr;
    /// The processor time that it took so far.
    fn used(&self) -> Result<Duration, Failure>;
}

/// Requests for each second of processor time: on one thread, on threads that share no work, on others, and of a bare relay.
///
/// # Errors
/// If this process may not make network namespaces, or an answer is wrong.
pub(crate) async fn run(peer_bin: Option<&Path>) -> Result<Vec<Figure>, Failure> {
    if !rustix::process::geteuid().is_root() {
        return Err("network namespaces need root".into());
    }
    let place = Place::new()?;
    place.sh(&format!("ip address add {}/32 dev lo", std::net::Ipv4Addr::from(ADDRESS)))?;
    let server = place.run(traffic::serve)??;
    let client = ours::cluster(server).await?;
    let single = Ours::start(&place, client.clone(), Threads::One).await?;
    let relay = relay::Relay::start(&place, server).await?;
    let ours = Ours::start(&place, client.clone(), Threads::Own).await?;
    let shared = Ours::start(&place, client, Threads::Shared).await?;
    let nginx = match peer_bin {
        Some(dir) => Some(nginx::Nginx::start(&place, &dir.join("nginx"), server).await?),
        None => None,
    };
    let mut proxies: Vec<(&dyn Proxy, Vec<f64>)> =
        [&single as &dyn Proxy, &ours, &shared, &relay].map(|proxy| (proxy, Vec::new())).into();
    proxies.extend(nginx.as_ref().map(|nginx| (nginx as &dyn Proxy, Vec::new())));
    for round in 0..=ROUNDS {
        for (proxy, found) in &mut proxies {
            found.extend(Some(measure(&place, *proxy)?).filter(|_| round > 0));
        }
    }
    let mut medians = proxies.into_iter().map(|(_, found)| super::netproxy::median(found));
    let names = ["on-one-thread-", "", "on-shared-threads-", "bare-relay-"]
        .map(|how| format!("ingress/{how}requests-per-core"));
    let figures: Vec<_> =
        names.into_iter().zip(&mut medians).map(|(name, ours)| Figure::new(name, ours)).collect();
    let peer = medians.next();
    Ok(figures
        .into_iter()
        .map(|figure| peer.iter().fold(figure, |figure, peer| figure.beside(*peer)))
        .collect())
}

fn measure(place: &Place, proxy: &dyn Proxy) -> Result<f64, Failure> {
    let (address, before) = (proxy.address(), proxy.used()?);
    place.run(move || ask(address, REQUESTS))??;
    Ok(REQUESTS as f64 / proxy.used()?.saturating_sub(before).as_secs_f64())
}

/// The processor time of a thread, named by its folder below `/proc`.
pub(crate) fn processor_time(thread: &str) -> Result<Duration, Failure> {
    let path = format!("/proc/{thread}/schedstat");
    let text = std::fs::read_to_string(&path).map_err(|error| format!("{path}: {error}"))?;
    Ok(Duration::from_nanos(text.split_whitespace().next().unwrap_or_default().parse()?))
}

/// That of all threads of this process whose names begin so.
fn time_of_threads(name: &str) -> Result<Duration, Failure> {
    let mut sum = Duration::ZERO;
    for thread in std::fs::read_dir("/proc/self/task")? {
        let thread = format!("self/task/{}", thread?.file_name().display());
        // One of the clients' may just have ended.
        if std::fs::read_to_string(format!("/proc/{thread}/comm")).is_ok_and(|its| its.starts_with(name)) {
            sum += processor_time(&thread)?;
        }
    }
    Ok(sum)
}
