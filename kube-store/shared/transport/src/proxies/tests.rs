use super::*;

fn proxies(variables: &[(&str, &str)]) -> Proxies {
    Proxies::from_variables(|name| {
        variables.iter().find(|(key, _)| *key == name).map(|(_, value)| (*value).to_owned())
    })
}

#[test]
fn no_proxy_matching_follows_go() {
    for (no_proxy, host, port, is_direct) in [
        ("", "ghcr.io", 443, false),
        ("*", "ghcr.io", 443, true),
        ("example.com", "example.com", 443, true),
        ("example.com", "A.Example.com.", 443, true),
        ("example.com", "badexample.com", 443, false),
        (".example.com", "example.com", 443, false),
        ("*.example.com", "a.example.com", 443, true),
        (" a , Example.com:5000 ", "example.com", 5000, true),
        ("example.com:5000", "example.com", 443, false),
        ("198.51.100.0/24", "198.51.100.7", 443, true),
        ("198.51.100.0/24", "198.51.101.7", 443, false),
        ("198.51.100.7:80", "198.51.100.7", 443, false),
        ("100.7", "198.51.100.7", 443, false),
        ("2001:db8::/32", "[2001:db8::1]", 443, true),
        ("2001:db8::1", "[2001:db8::1]", 443, true),
        ("[2001:db8::1]:443", "2001:db8::1", 443, true),
        ("<local>,300.0.0.0/99,.,b", "b", 443, true),
    ] {
        let proxies = proxies(&[("https_proxy", "p:1"), ("no_proxy", no_proxy)]);
        assert_eq!(
            proxies.for_https(host, port).unwrap().is_none(),
            is_direct,
            "{host}:{port} in {no_proxy:?}"
        );
    }
}

#[test]
fn local_and_cluster_addresses_bypass_proxy() {
    let proxies = proxies(&[("HTTPS_PROXY", "p:1")]);
    assert!(proxies.for_https("198.51.100.7", 443).unwrap().is_some());
    proxies.clone().set_cluster_networks(["198.51.100.0/24".parse().unwrap()]);
    for host in ["localhost", "127.0.0.9", "[::1]", "a.b.svc", "a.b.svc.cluster.local.", "198.51.100.7"] {
        assert!(proxies.for_https(host, 443).unwrap().is_none(), "{host}");
    }
}

#[test]
fn proxy_variable_is_chosen_by_scheme_and_named_in_errors() {
    let proxies = proxies(&[
        ("HTTP_PROXY", "upper:1"),
        ("http_proxy", "lower:1"),
        ("HTTPS_PROXY", "ftp://me:secret@p"),
    ]);
    assert_eq!(proxies.for_http("a", 80).unwrap().unwrap().to_string(), "http://upper:1");
    let error = proxies.for_https("a", 443).unwrap_err().to_string();
    assert!(
        error.starts_with("HTTPS_PROXY: ") && error.contains("ftp") && !error.contains("secret"),
        "{error}"
    );
    assert!(proxies.for_https("localhost", 443).unwrap().is_none());
    assert!(Proxies::default().for_https("a", 443).unwrap().is_none());
}

#[test]
fn services_of_custom_cluster_domain_bypass_proxy() {
    let proxies =
        Proxies::from_variables(|name| (name == "HTTPS_PROXY").then(|| "http://proxy:1".to_owned()));
    proxies.set_cluster_domain("k8s.example");
    let is_proxied = |host| proxies.for_https(host, 443).unwrap().is_some();
    assert_eq!(["web.shop.svc.k8s.example", "www.k8s.example"].map(is_proxied), [false, true]);
}
