use super::*;

const REFUSED: &str = "'dial tcp 10.0.0.1:8080: connect: connection refused'";
const TARGET: &str = r#"port 8080/TCP of pod "web""#;

#[track_caller]
fn check_probe(target: &str, patch: &str, expected: &str) {
    check_trace(target, patch, &TraceOptions { probe: true, ..TraceOptions::default() }, expected);
}

fn server(fields: &str) -> String {
    let ports = "ports: [{name: http, containerPort: 8080}, {containerPort: 9090}]";
    format!("Pod/web: {{spec: {{containers: [{{name: app, {ports}, {fields}}}]}}}}")
}

#[test]
fn service_is_unverified_without_readiness_probe_on_its_port() {
    for (handler, expected) in [
        ("tcpSocket: {port: 8080}", HOLDS),
        ("exec: {}", UNVERIFIED),
        ("httpGet: {port: 9090}", UNVERIFIED),
        ("httpGet: {port: 8080, host: localhost}", UNVERIFIED),
    ] {
        check("Service/web", &server(&format!("readinessProbe: {{{handler}}}")), expected);
    }
}

#[test]
fn probe_reads_errors_of_stock_and_own_api_server() {
    let failed = format!("Warning: {TARGET} cannot be probed");
    let refuses = format!("Error: {TARGET} refuses connections");
    for (answer, expected) in [
        ("404", HOLDS),
        ("401", UNVERIFIED),
        ("403", UNVERIFIED),
        ("503", "Warning: GET /"),
        (REFUSED, &refuses),
        ("Connection refused (os error 111)", &refuses),
        ("EOF", HOLDS),
        ("operation was canceled", HOLDS),
        ("'dial tcp 10.0.0.1:8080: operation was canceled'", &failed),
        ("invalid HTTP version parsed", HOLDS),
        ("'dial tcp 10.0.0.1:8080: i/o timeout'", &format!("Warning: {TARGET} did not answer")),
        ("'dial unix /run/tunnel: connect: connection refused'", &failed),
        ("No agent available", &failed),
    ] {
        check_probe("Service/web", &format!("ports: {{HTTP 8080: {answer}}}"), expected);
    }
}

#[test]
fn probe_tells_loopback_from_another_port() {
    for (fields, other, cause) in [
        ("args: ['--listen=127.0.0.1:8080']", "200", "only on loopback (127.0.0.1:8080)"),
        ("", "200", "on port 9090"),
        ("", REFUSED, "only on loopback, on another port"),
    ] {
        let patch = format!("{}, ports: {{HTTP 8080: {REFUSED}, HTTP 9090: {other}}}", server(fields));
        let expected = format!("Error: {TARGET} refuses connections, because its program listens {cause}");
        check_probe("Service/web", &patch, &expected);
    }
}

#[test]
fn probe_finds_wrong_backend_protocol() {
    for (protocol, ports, expected) in [
        ("HTTPS", "HTTPS 8080: EOF, HTTP 8080: 200", "Error: HTTPS is sent to"),
        ("HTTP", "HTTPS 8080: 200, HTTP 8080: 400", "Error: HTTP is sent to"),
        ("HTTP", "HTTPS 8080: EOF, HTTP 8080: 400", UNVERIFIED),
        ("HTTPS", "HTTPS 8080: 200", HOLDS),
        ("GRPC", "HTTP 8080: EOF", HOLDS),
    ] {
        let ingress =
            json!({"metadata": {"annotations": {"nginx.ingress.kubernetes.io/backend-protocol": protocol}}});
        check_probe("Ingress/web", &format!("Ingress/web: {ingress}, ports: {{{ports}}}"), expected);
    }
}

#[test]
fn selector_that_takes_foreign_pod_is_named() {
    let foreign = r#"Warning: selector app=web also takes pod "other""#;
    let ports = json!([{"name": "http", "containerPort": 8080}]);
    for (container, expected) in [
        (json!({"image": "web"}), foreign),
        (json!({"image": "admin", "ports": ports}), &format!("{UNVERIFIED} selector app=web also takes")),
        (json!({"image": "web:2", "ports": ports, "readinessProbe": {"tcpSocket": {"port": 8080}}}), HOLDS),
    ] {
        let pod = json!({"metadata": {"labels": {"app": "web"}}, "spec": {"containers": [container]},
            "status": {"conditions": [{"type": "Ready", "status": "True"}]}});
        check("Service/web", &format!("Pod/other: {pod}"), expected);
    }
}

#[test]
fn egress_policy_that_blocks_dns_is_named() {
    let blocks = "Warning: NetworkPolicy shop/p blocks the DNS queries";
    let options = TraceOptions { from: "client".into(), ..TraceOptions::default() };
    for (rule, expected) in [
        ("", blocks),
        ("{ports: [{port: 53, protocol: TCP}]}", blocks),
        ("{ports: [{port: 53, protocol: UDP}]}", HOLDS),
        ("{to: [{namespaceSelector: {}, podSelector: {matchLabels: {k8s-app: kube-dns}}}]}", HOLDS),
        ("{to: [{namespaceSelector: {matchLabels: {role: system}}}]}", UNVERIFIED),
    ] {
        let spec = format!(
            "podSelector: {{}}, policyTypes: [Egress], egress: [{{to: [{{podSelector: {{}}}}]}}, {rule}]"
        );
        check_trace("Service/web", &policy(&spec), &options, expected);
    }
}

#[test]
fn ingress_shadowed_by_older_one_is_named() {
    for (name, path, address, url, expected) in [
        ("a", "/api/", "192.0.2.9", "", "Warning: the rule for *.shop.example/api is shadowed"),
        ("z", "/api", "192.0.2.9", "", HOLDS),
        ("a", "/api", "192.0.2.8", "", HOLDS),
        ("a", "/api/v2", "192.0.2.9", "", HOLDS),
        ("z", "/api/v2", "192.0.2.9", "a.shop.example/api/v2/x", "Warning: this URL goes to Ingress shop/z"),
    ] {
        let other = json!({"spec": {"rules": [{"host": "*.shop.example", "http": {"paths": [{"path": path}]}}]},
            "status": {"loadBalancer": {"ingress": [{"ip": address}]}}});
        let options = TraceOptions { url: url.into(), ..TraceOptions::default() };
        check_trace("Ingress/web", &format!("Ingress/{name}: {other}"), &options, expected);
    }
}

#[test]
fn ingress_pattern_that_is_matched_literally_is_named() {
    for (path_type, use_regex, expected) in [
        ("Prefix", "false", r#"Warning: path "/api/.*" is matched literally"#),
        ("Prefix", "true", HOLDS),
        ("ImplementationSpecific", "false", HOLDS),
    ] {
        let backend = json!({"service": {"name": "web", "port": {"number": 80}}});
        let path = json!({"path": "/api/.*", "pathType": path_type, "backend": backend});
        let ingress = json!({"metadata": {"annotations": {"nginx.ingress.kubernetes.io/use-regex": use_regex}},
            "spec": {"rules": [{"http": {"paths": [path]}}]}});
        check("Ingress/web", &format!("Ingress/web: {ingress}"), expected);
    }
}

#[test]
fn probe_does_not_accuse_silent_or_protected_port() {
    check_probe("Service/web", &format!("{}, ports: {{HTTP 8080: timeout}}", server("")), UNVERIFIED);

    let undeclared = "Service/web: {spec: {ports: [{name: web, port: 81}]}}";
    check_probe("Service/web", &format!("{undeclared}, ports: {{HTTP 81: 401}}"), UNVERIFIED);
}

#[test]
fn service_without_ports_is_unverified() {
    check_probe("Service/web", "Service/web: {spec: {ports: null}}", &format!("{UNVERIFIED} without a port"));
}

#[test]
fn service_without_ports_does_not_target_an_unnamed_container_port() {
    let pod = "Pod/web: {spec: {containers: [{name: app, image: web, ports: [{containerPort: 8080}]}]}}";
    let patch = format!("Service/web: {{spec: {{ports: null}}}}, {pod}");
    check_probe("Service/web", &patch, &format!("{UNVERIFIED} without a port"));
}

#[test]
fn shared_sidecar_does_not_hide_foreign_pod() {
    for ports in [json!([{"containerPort": 8080}]), json!([])] {
        let pod = |image: &str| {
            json!({"metadata": {"labels": {"app": "web"}}, "status": {"conditions": [{"type": "Ready", "status": "True"}]},
                "spec": {"containers": [{"image": "proxy"}, {"image": image, "ports": ports}]}})
        };
        let service = "Service/web: {spec: {ports: [{name: web, port: 8080}]}}";
        let patch = format!("{service}, Pod/web: {}, Pod/other: {}", pod("web"), pod("admin"));
        check(
            "Service/web",
            &patch,
            &format!(r#"{UNVERIFIED} selector app=web also takes pod "other", which runs"#),
        );
    }
}

#[test]
fn truncated_list_and_spent_budget_are_noted() {
    let omissions = |object: &Object, observed: &Observed| {
        diagnose(object, observed);
        observed.omissions().concat()
    };
    check("Ingress/web", "truncated: Ingress", &format!("{UNVERIFIED} there are too many Ingresses"));
    assert_eq!(evaluate("Ingress/web", "", omissions), "");
    assert!(evaluate("Ingress/web", "truncated: Pod", omissions).contains("related pods"));

    let unanswered = Observed::at(k8s_openapi::jiff::Timestamp::UNIX_EPOCH);
    let service = Object::decode(&json!({"kind": "Service"})).unwrap();
    assert!(omissions(&service, &unanswered).contains("request limit"));
}
