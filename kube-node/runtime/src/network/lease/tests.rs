use super::*;

#[test]
fn pod_ips_are_allocated_sequentially_until_exhausted() {
    let dir = tempfile::tempdir().unwrap();
    let range: IpNet = "10.1.0.0/29".parse().unwrap();
    let mut leases = IpAllocator::open(dir.path()).unwrap();
    let taken: Vec<_> =
        (2..7).map(|n| leases.allocate(range, &n.to_string(), &[]).unwrap().address.to_string()).collect();
    assert_eq!(taken, ["10.1.0.2", "10.1.0.3", "10.1.0.4", "10.1.0.5", "10.1.0.6"]);
    assert!(leases.allocate(range, "more", &[]).is_err());
    leases.release("3").unwrap();
    assert_eq!(leases.allocate(range, "more", &[]).unwrap().address.to_string(), "10.1.0.3");
}

#[test]
fn ip_allocation_is_idempotent_across_restart() {
    let dir = tempfile::tempdir().unwrap();
    let range: IpNet = "10.1.0.0/24".parse().unwrap();
    let first = IpAllocator::open(dir.path()).unwrap().allocate(range, "a", &[]).unwrap();
    let mut again = IpAllocator::open(dir.path()).unwrap();
    assert_eq!(again.allocate(range, "a", &[]).unwrap(), first);
    assert_ne!(again.allocate(range, "b", &[]).unwrap(), first);
}

#[test]
fn sandbox_gets_one_ip_per_family() {
    let dir = tempfile::tempdir().unwrap();
    let mut leases = IpAllocator::open(dir.path()).unwrap();
    for range in ["fd00:1::/64", "10.1.0.0/24", "fd00:2::/64"] {
        leases.allocate(range.parse().unwrap(), "a", &[]).unwrap();
    }
    let mut again = IpAllocator::open(dir.path()).unwrap();
    let own: Vec<_> =
        again.addresses_of("a").iter().map(|own| format!("{} via {}", own.address, own.gateway)).collect();
    assert_eq!(own, ["10.1.0.2 via 10.1.0.1", "fd00:1::2 via fd00:1::1"]);
    again.release("a").unwrap();
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
}

#[test]
fn released_ip_is_not_reused_immediately() {
    let dir = tempfile::tempdir().unwrap();
    let range: IpNet = "10.1.0.0/24".parse().unwrap();
    let mut leases = IpAllocator::open(dir.path()).unwrap();
    leases.allocate(range, "a", &[]).unwrap();
    leases.release("a").unwrap();
    assert_eq!(leases.allocate(range, "b", &[]).unwrap().address.to_string(), "10.1.0.3");
}

#[test]
fn corrupt_ip_lease_is_moved_aside_and_freed() {
    let dir = tempfile::tempdir().unwrap();
    let range: IpNet = "10.1.0.0/24".parse().unwrap();
    fs::write(dir.path().join("10.1.0.2"), "{").unwrap();
    fs::create_dir(dir.path().join("10.1.0.3")).unwrap();
    let mut leases = IpAllocator::open(dir.path()).unwrap();
    assert_eq!(leases.iter().count(), 0);
    assert_eq!(fs::read_to_string(dir.path().join("10.1.0.2.damaged")).unwrap(), "{");
    assert_eq!(leases.allocate(range, "a", &[]).unwrap().address.to_string(), "10.1.0.2");
    assert!(leases.allocate(range, "b", &[]).is_err(), "a folder is in the way");
    assert_eq!(leases.allocate(range, "b", &[]).unwrap().address.to_string(), "10.1.0.4");
}

#[test]
fn leftover_lease_file_does_not_block_allocation() {
    let dir = tempfile::tempdir().unwrap();
    let mut leases = IpAllocator::open(dir.path()).unwrap();
    fs::write(dir.path().join("10.1.0.2"), "").unwrap();
    assert!(leases.allocate("10.1.0.0/30".parse().unwrap(), "a", &[]).is_ok());
}

#[test]
fn legacy_ip_lease_format_is_read() {
    let dir = tempfile::tempdir().unwrap();
    // A lease file in the first release's format.
    let text = r#"{"sandbox":"ab12","ports":[{"protocol":"Tcp","container_port":80,"host_port":8080,"host_ip":null}],"gateway":"10.1.0.1"}"#;
    fs::write(dir.path().join("10.1.0.7"), text).unwrap();
    let leases = IpAllocator::open(dir.path()).unwrap();
    assert_eq!(
        leases.addresses_of("ab12"),
        [LeasedAddress { address: [10, 1, 0, 7].into(), gateway: [10, 1, 0, 1].into() }]
    );
    assert_eq!(leases.iter().next().unwrap().1.ports[0].host_port, 8080);
    assert_eq!(fs::read_to_string(dir.path().join("10.1.0.7")).unwrap(), text);
}
