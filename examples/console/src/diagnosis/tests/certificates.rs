use super::*;

const TITLE: &str = r#"the certificate in TLS Secret "tls""#;

/// Returns a patch with a Secret, whose certificate is valid from 2025 until the start of `end_year`.
fn tls_secret(names: &[&str], end_year: i32, edit: impl Fn(&mut Value)) -> String {
    let mut secret = json!({"data": tls_data(names, end_year)});
    edit(&mut secret["data"]);
    format!("Secret/tls: {secret}")
}

fn check_tls(object: &Object, observed: &Observed) -> Finding {
    let Object::Ingress(ingress) = object else { panic!("not an Ingress: {object:?}") };
    tls::of_ingress(ingress, observed).remove(0)
}

#[test]
fn certificate_is_compared_with_host_and_time() {
    let wrong_host = format!("Error: {TITLE} is not valid for host");
    for (names, end_year, expected) in [
        (&["a.shop.example"][..], 2027, HOLDS),
        (&["other.example", "*.SHOP.example"], 2027, HOLDS),
        (&["other.example"], 2027, &format!(r#"{wrong_host} "a.shop.example": it is for other.example"#)),
        (&["*.example"], 2027, &wrong_host),
        (&[], 2027, &format!(r#"{wrong_host} "a.shop.example": it has no DNS name"#)),
        (&["a.shop.example"], 2026, &format!("Error: {TITLE} expired at 2026-01-01")),
    ] {
        let ingress = "Ingress/web: {spec: {tls: [{secretName: tls, hosts: [a.shop.example]}]}}";
        let finding = format!("{ingress}, {}", tls_secret(names, end_year, |_| {}));
        let entry = evaluate("Ingress/web", &finding, check_tls);
        assert_starts_with(&entry, if expected == HOLDS { "Ok" } else { expected }, &finding);
    }
}

#[test]
fn certificate_needs_its_key_and_one_encoding() {
    let names = ["*.shop.example"];
    let other_key = STANDARD.encode(KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).unwrap().serialize_pem());
    let wrong_key = tls_secret(&names, 2027, |data| data["tls.key"] = other_key.as_str().into());
    let encoded_twice =
        tls_secret(&names, 2027, |data| data["tls.crt"] = STANDARD.encode(text(&data["tls.crt"])).into());

    check("Ingress/web", &tls_secret(&names, 2027, |_| {}), HOLDS);
    check("Ingress/web", &wrong_key, "Error: the tls.key of");
    check("Ingress/web", &encoded_twice, "Error: the tls.crt of");
}

#[test]
fn certificate_and_key_may_have_a_byte_order_mark() {
    for key in ["tls.crt", "tls.key"] {
        let marked = tls_secret(&["*.shop.example"], 2027, |data| {
            let pem = STANDARD.decode(text(&data[key])).unwrap();
            data[key] = STANDARD.encode(["\u{feff}".as_bytes(), pem.as_slice()].concat()).into();
        });
        check("Ingress/web", &marked, HOLDS);
    }
}

#[test]
fn tls_hosts_are_compared_with_rules() {
    let ingress = "Ingress/web: {spec: {tls: [{secretName: tls, hosts: [shop.exmaple]}]}}";
    let patch = format!("{ingress}, {}", tls_secret(&["shop.exmaple"], 2027, |_| {}));
    check("Ingress/web", &patch, r#"Warning: host "*.shop.example" is not in spec.tls"#);
}

#[test]
fn gateway_certificate_is_compared_with_route_hosts() {
    let gateway =
        "Gateway/g: {spec: {listeners: [{protocol: HTTPS, tls: {certificateRefs: [{name: tls}]}}]}}";
    for (host, expected) in
        [("a.shop.example", HOLDS), ("shop.example", &format!("Error: {TITLE} is not valid"))]
    {
        let route = json!({"apiVersion": "gateway.networking.k8s.io/v1",
            "spec": {"parentRefs": [{"name": "g"}], "hostnames": [host]},
            "status": {"parents": [{"parentRef": {"name": "g"}}]}});
        check("HTTPRoute/r", &format!("HTTPRoute/r: {route}, {gateway}"), expected);
    }
}
