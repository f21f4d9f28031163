use super::*;

fn with_alias(ingress: Value, aliases: &str) -> Value {
    annotated(ingress, &format!("{NGINX_PREFIX}server-alias"), aliases)
}

fn with_www_redirect(ingress: Value) -> Value {
    annotated(ingress, &format!("{NGINX_PREFIX}from-to-www-redirect"), "true")
}

fn with_tls_hosts(mut ingress: Value, hosts: &[&str]) -> Value {
    ingress["spec"]["tls"][0]["hosts"] = json!(hosts);
    ingress
}

#[test]
fn alias_has_the_rules_and_checks_of_its_whole_host() {
    let fixture = HostOwnershipFixture::new([
        ingress("other", "/"),
        with_alias(ingress("shop", "a.test/"), "B.test, *.c.test ~^d"),
        with_invalid_allowlist(ingress("shop", "a.test/admin")),
        with_alias(ingress("bank", "*.bank.test/"), "e.test"),
    ]);
    for (address, expected) in [
        ("b.test/", "shop/web"),
        ("b.test/admin", "shop/web!"),
        ("x.y.c.test//admin", "shop/web!"),
        ("c.test/", "other/web"),
        ("d.test/", "other/web"),
        ("e.test/", "bank/web"),
    ] {
        assert_eq!(fixture.route(address), expected, "{address}");
    }
    assert_eq!(fixture.routes.find("b.test:80", "/").unwrap().name, "shop/web:80");
    assert!(fixture.owners.conflicts().iter().any(|(_, problem)| problem.message.contains("ignored ~^d")));
}

#[test]
fn alias_never_takes_a_named_host() {
    let mut listener = gateway("bank");
    listener["spec"]["listeners"][0]["hostname"] = "www.a.test".into();
    let rivals = [
        (ingress("bank", "www.a.test/only"), "404"),
        (ingress("shop", "www.a.test/only"), "404"),
        (ingress("bank", "*.a.test/"), "bank/web"),
        (with_tls_hosts(ingress("bank", "z.test/"), &["www.a.test"]), "404"),
        (listener, "404"),
    ];

    for (rival, expected) in rivals {
        let main = ingress("shop", "a.test/");
        for aliased in [with_alias(main.clone(), "www.a.test"), with_www_redirect(main.clone())] {
            let fixture = HostOwnershipFixture::new([aliased, rival.clone()]);
            assert_eq!(fixture.route("www.a.test/"), expected, "{rival}");
            assert!(fixture.conflicted_objects().contains(&"Ingress shop".to_owned()));
        }
        let wildcard = HostOwnershipFixture::new([with_alias(main, "*.test"), rival.clone()]);
        assert_eq!([wildcard.route("www.a.test/"), wildcard.route("b.test/")], [expected, "shop/web"]);
    }
}

#[test]
fn alias_belongs_to_the_oldest_ingress_that_owns_its_host() {
    let fixture = HostOwnershipFixture::new([
        with_alias(ingress("shop", "a.test/"), "b.test"),
        with_alias(ingress("bank", "bank.test/"), "b.test"),
        with_alias(ingress("guest", "a.test/guest"), "guest.test"),
    ]);
    assert_eq!([fixture.route("b.test/"), fixture.route("guest.test/")], ["shop/web", "404"]);
    assert_eq!(fixture.conflicted_objects(), ["Ingress bank", "Ingress guest"]);
}

#[test]
fn alias_does_not_publish_gateway_routes() {
    let aliased = with_alias(ingress("shop", "a.test/app"), "b.test");
    let fixture = HostOwnershipFixture::new([aliased, gateway("shop"), route("shop", &["a.test"])]);
    let routed = ["a.test/", "b.test/", "b.test/app"].map(|address| fixture.route(address));
    assert_eq!(routed, ["shop/routed", "404", "shop/web"]);
}

#[test]
fn alias_gets_only_a_certificate_of_its_namespace() {
    // The fixture's certificates are valid for the name of their namespace.
    let aliased = with_alias(ingress("shop", "a.test/"), "shop, b.test, c.test");
    let fixture = HostOwnershipFixture::new([
        with_tls_hosts(ingress("bank", "bank.test/"), &["*.test"]),
        with_tls_hosts(aliased, &["a.test", "b.test"]),
    ]);
    assert_eq!(
        ["shop", "b.test", "c.test"].map(|host| fixture.certificate(host)),
        ["shop", "shop", "default"]
    );
    assert_eq!([fixture.route("b.test/"), fixture.route("c.test/")], ["shop/web"; 2]);
}

#[test]
fn www_redirect_adds_or_removes_the_prefix() {
    let fixture = HostOwnershipFixture::new(
        ["a.test/", "www.b.test/", "*.c.test/"].map(|address| with_www_redirect(ingress("shop", address))),
    );
    let routed =
        ["www.a.test/x", "b.test/", "a.test/", "www.x.c.test/"].map(|address| fixture.route(address));
    assert_eq!(routed, ["redirect to a.test", "redirect to www.b.test", "shop/web", "404"]);
}

#[test]
fn canary_has_no_host_alias_or_certificate() {
    let canary =
        |namespace| annotated(ingress(namespace, "a.test/"), &format!("{NGINX_PREFIX}canary"), "true");
    let mut main = ingress("shop", "a.test/");
    main["spec"]["tls"] = json!([]);
    let fixture = HostOwnershipFixture::new([canary("bank"), with_alias(canary("shop"), "b.test"), main]);

    assert_eq!([fixture.route("a.test/"), fixture.route("b.test/")], ["shop/web", "404"]);
    assert_eq!(fixture.certificate("a.test"), "default");
    assert!(fixture.conflicted_objects().is_empty());
}
