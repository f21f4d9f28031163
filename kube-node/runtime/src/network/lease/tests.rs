use super::*;

#[test]
fn addresses_are_used_up_one_by_one_and_never_twice() {
    let folder = tempfile::tempdir().unwrap();
    let range: IpNet = "10.1.0.0/29".parse().unwrap();
    let mut leases = Leases::open(folder.path()).unwrap();
    let taken: Vec<_> =
        (2..7).map(|n| leases.take(range, &n.to_string(), &[]).unwrap().address.to_string()).collect();
    assert_eq!(taken, ["10.1.0.2", "10.1.0.3", "10.1.0.4", "10.1.0.5", "10.1.0.6"]);
    assert!(leases.take(range, "more", &[]).is_err());
    leases.release("3").unwrap();
    assert_eq!(leases.take(range, "more", &[]).unwrap().address.to_string(), "10.1.0.3");
}

#[test]
fn a_second_take_is_the_first_ones_address_also_after_a_restart() {
    let folder = tempfile::tempdir().unwrap();
    let range: IpNet = "10.1.0.0/24".parse().unwrap();
    let first = Leases::open(folder.path()).unwrap().take(range, "a", &[]).unwrap();
    let mut again = Leases::open(folder.path()).unwrap();
    assert_eq!(again.take(range, "a", &[]).unwrap(), first);
    assert_ne!(again.take(range, "b", &[]).unwrap(), first);
}

#[test]
fn a_sandbox_has_one_address_of_each_family() {
    let folder = tempfile::tempdir().unwrap();
    let mut leases = Leases::open(folder.path()).unwrap();
    for range in ["fd00:1::/64", "10.1.0.0/24", "fd00:2::/64"] {
        leases.take(range.parse().unwrap(), "a", &[]).unwrap();
    }
    let mut again = Leases::open(folder.path()).unwrap();
    let own: Vec<_> =
        again.of("a").iter().map(|own| format!("{} via {}", own.address, own.gateway)).collect();
    assert_eq!(own, ["10.1.0.2 via 10.1.0.1", "fd00:1::2 via fd00:1::1"]);
    again.release("a").unwrap();
    assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 0);
}

#[test]
fn a_released_address_rests_before_it_is_used_again() {
    let folder = tempfile::tempdir().unwrap();
    let range: IpNet = "10.1.0.0/24".parse().unwrap();
    let mut leases = Leases::open(folder.path()).unwrap();
    leases.take(range, "a", &[]).unwrap();
    leases.release("a").unwrap();
    assert_eq!(leases.take(range, "b", &[]).unwrap().address.to_string(), "10.1.0.3");
}

#[test]
fn a_damaged_lease_is_put_aside_and_its_address_free() {
    let folder = tempfile::tempdir().unwrap();
    let range: IpNet = "10.1.0.0/24".parse().unwrap();
    fs::write(folder.path().join("10.1.0.2"), "{").unwrap();
    fs::create_dir(folder.path().join("10.1.0.3")).unwrap();
    let mut leases = Leases::open(folder.path()).unwrap();
    assert_eq!(leases.iter().count(), 0);
    assert_eq!(fs::read_to_string(folder.path().join("10.1.0.2.damaged")).unwrap(), "{");
    assert_eq!(leases.take(range, "a", &[]).unwrap().address.to_string(), "10.1.0.2");
    assert!(leases.take(range, "b", &[]).is_err(), "a folder is in the way");
    assert_eq!(leases.take(range, "b", &[]).unwrap().address.to_string(), "10.1.0.4");
}

#[test]
fn what_is_left_of_a_lease_that_was_never_taken_stops_nobody() {
    let folder = tempfile::tempdir().unwrap();
    let mut leases = Leases::open(folder.path()).unwrap();
    fs::write(folder.path().join("10.1.0.2"), "").unwrap();
    assert!(leases.take("10.1.0.0/30".parse().unwrap(), "a", &[]).is_ok());
}

#[test]
fn the_first_versions_leases_are_read() {
    let folder = tempfile::tempdir().unwrap();
    // As the first version wrote them.
    let text = r#"{"sandbox":"ab12","ports":[{"protocol":"Tcp","container_port":80,"host_port":8080,"host_ip":null}],"gateway":"10.1.0.1"}"#;
    fs::write(folder.path().join("10.1.0.7"), text).unwrap();
    let leases = Leases::open(folder.path()).unwrap();
    assert_eq!(leases.of("ab12"), [Leased { address: [10, 1, 0, 7].into(), gateway: [10, 1, 0, 1].into() }]);
    assert_eq!(leases.iter().next().unwrap().1.ports[0].host_port, 8080);
    assert_eq!(fs::read_to_string(folder.path().join("10.1.0.7")).unwrap(), text);
}
