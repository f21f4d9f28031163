use std::net::Ipv6Addr;
use std::time::Duration;

use super::rate::MAX_CLIENTS;
use super::*;
use crate::annotations::limits::parse_limits;
use crate::tests::annotated_ingress;

const CLIENT: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(192, 0, 2, 1));

fn limiter(annotations: &[(&str, &str)]) -> Arc<ClientLimiter> {
    cached_limiter(&mut ClientLimiterCache::default(), annotations).unwrap()
}

fn cached_limiter(
    cache: &mut ClientLimiterCache,
    annotations: &[(&str, &str)],
) -> Option<Arc<ClientLimiter>> {
    let ingress = annotated_ingress(annotations);
    parse_limits(&ingress, &mut Vec::new()).map(|limits| cache.get(&ingress, limits))
}

/// Returns how many of 100 simultaneous requests are admitted.
fn admitted(limiter: &Arc<ClientLimiter>, client: IpAddr, now: Instant) -> usize {
    Vec::from_iter((0..100).filter_map(|_| limiter.admit(client, now).ok())).len()
}

#[test]
fn limits_admit_a_burst_and_then_the_rate() {
    let start = Instant::now();
    let multiplier = ("limit-burst-multiplier", "1");
    // Each row has the requests admitted after 0 s, 0.5 s, 2.5 s and an hour.
    for (annotations, expected) in [
        (&[("limit-rps", "2")][..], [11, 1, 4, 11]),
        (&[("limit-rps", "3"), multiplier], [4, 1, 4, 4]),
        (&[("limit-rpm", "30"), multiplier], [31, 0, 1, 31]),
        (&[("limit-rps", "2"), ("limit-rpm", "4"), multiplier], [3, 1, 1, 3]),
        (&[("limit-connections", "7")], [7; 4]),
        (&[("limit-rps", "4294967295"), ("limit-burst-multiplier", "4294967295")], [100; 4]),
        (&[("limit-rps", "1"), ("limit-whitelist", "10.0.0.1, 192.0.2.0/24")], [100; 4]),
        (&[("limit-connections", "1"), ("limit-allowlist", "192.0.2.1")], [100; 4]),
        (&[("limit-connections", "1"), ("limit-allowlist", "192.0.2.2")], [1; 4]),
        (&[("limit-connections", "1"), ("limit-allowlist", "everybody")], [1; 4]),
    ] {
        let limiter = limiter(annotations);
        let times = [0, 500, 2500, 3_600_000].map(|millis| start + Duration::from_millis(millis));
        assert_eq!(times.map(|now| admitted(&limiter, CLIENT, now)), expected, "{annotations:?}");
        assert!(limiter.in_flight.lock().is_empty());
    }
}

#[test]
fn limits_count_each_address_on_its_own() {
    let limiter = limiter(&[("limit-rps", "1")]);
    let now = Instant::now();
    let clients = ["192.0.2.1", "::ffff:192.0.2.1", "192.0.2.2"];
    assert_eq!(clients.map(|client| admitted(&limiter, client.parse().unwrap(), now)), [6, 0, 6]);
}

#[test]
fn limits_forget_idle_clients_but_not_a_busy_one() {
    let limiter = limiter(&[("limit-rpm", "1")]);
    let now = Instant::now();
    admitted(&limiter, CLIENT, now);

    for number in 0..2 * MAX_CLIENTS {
        assert!(limiter.admit(Ipv6Addr::from(number as u128).into(), now).is_ok());
        assert!(number % 1000 != 0 || limiter.admit(CLIENT, now).is_err());
        assert!(limiter.rates.lock().len() <= MAX_CLIENTS);
    }
}

#[test]
fn limits_survive_a_rebuild_unless_they_change() {
    let mut cache = ClientLimiterCache::default();
    let now = Instant::now();
    let counts = ["1", "1", "2", "0", "many"].map(|rate| {
        let limiter = cached_limiter(&mut cache, &[("limit-rps", rate)]);
        cache.evict_unused();
        limiter.map(|limiter| admitted(&limiter, CLIENT, now))
    });

    assert_eq!(counts, [Some(6), Some(0), Some(11), None, None]);
    assert!(cache.0.is_empty());
}
