//! Tests which routes and default backends the restriction of a whole host covers.

use super::*;

fn with_snippet(namespace: &str, address: &str) -> Value {
    annotated(ingress(namespace, address), &format!("{NGINX_PREFIX}server-snippet"), "deny all;")
}

/// Builds a route of the Gateway in the namespace `infra`.
fn infra_route(namespace: &str, hostnames: &[&str]) -> Value {
    let mut route = route(namespace, hostnames);
    route["spec"]["parentRefs"][0]["namespace"] = "infra".into();
    route
}

#[test]
fn host_restriction_covers_routes_of_its_namespace_gateway_and_guests() {
    let sharing = |guest| annotated(with_snippet("bank", "a.test/office"), SHARE_HOSTS_ANNOTATION, guest);

    for (restricting, hostname, is_closed) in [
        (with_snippet("shop", "a.test/office"), "a.test", true),
        (with_snippet("infra", "a.test/office"), "a.test", true),
        (with_snippet("infra", "*.test/office"), "*.test", true),
        (sharing("shop"), "a.test", true),
        (sharing("infra"), "a.test", true),
        (sharing("team"), "a.test", false),
        (with_snippet("bank", "a.test/office"), "a.test", false),
        (with_snippet("shop", "b.test/office"), "a.test", false),
        (with_snippet("shop", "*.test/office"), "a.test", false),
    ] {
        let proxy = HostOwnershipFixture::new([
            restricting.clone(),
            gateway("infra"),
            infra_route("shop", &[hostname]),
        ]);

        let expected = if is_closed { "shop/routed!" } else { "shop/routed" };
        assert_eq!(proxy.route("a.test/app"), expected, "{restricting}");
        assert_eq!(!proxy.routes.closed_routes().is_empty(), is_closed, "{restricting}");
    }
}

#[test]
fn host_restriction_covers_a_wildcard_route_on_its_own_host_and_address() {
    let proxy = HostOwnershipFixture::new([
        with_snippet("shop", "a.test/office"),
        gateway("shop"),
        route("shop", &["*.test"]),
    ]);
    let dedicated =
        ListenerKey { gateway: Some(Key::new("shop", "web")), port: 80, protocol: SocketProtocol::Http };

    assert_eq!(proxy.route("a.test/app"), "shop/routed!");
    assert_eq!(proxy.route("b.test/app"), "shop/routed");
    assert_eq!(proxy.route_on(&dedicated, "a.test/app"), "shop/routed");
}

#[test]
fn host_restriction_of_a_guest_spares_the_route_of_the_owner() {
    let shared = annotated(gateway("shop"), SHARE_HOSTS_ANNOTATION, "*");
    let proxy = HostOwnershipFixture::new([
        shared,
        route("shop", &["a.test"]),
        with_snippet("team", "a.test/office"),
    ]);
    assert_eq!(proxy.route("a.test/app"), "shop/routed");
}

#[test]
fn host_restriction_keeps_a_default_backend_from_unknown_hosts() {
    let mut web = ingress("shop", "a.test/app");
    web["spec"]["defaultBackend"] = backend();

    for (namespace, expected) in [("shop", "404"), ("team", "shop/web")] {
        let proxy = HostOwnershipFixture::new([web.clone(), with_snippet(namespace, "a.test/office")]);
        assert_eq!(proxy.route("unknown.test/"), expected, "{namespace}");
    }
}

#[test]
fn host_has_tls_by_the_certificate_of_its_owners_gateway() {
    let mut plain = ingress("shop", "a.test/app");
    plain["spec"]["tls"].take();

    for (namespace, expected) in [("shop", true), ("team", false)] {
        let proxy = HostOwnershipFixture::new([plain.clone(), gateway(namespace)]);
        assert_eq!(proxy.routes.has_tls("a.test"), expected, "{namespace}");
    }
}
