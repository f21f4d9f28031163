use super::*;

#[test]
fn service_trace_names_first_broken_link() {
    let port =
        |fields: &str| format!("Service/web: {{spec: {{ports: [{{name: web, port: 80, {fields}}}]}}}}");
    let undeclared =
        format!("{}, Pod/web: {{spec: {{containers: [{{name: app}}]}}}}", port("targetPort: 81"));
    let scaled_down = "Pod/web: null, Deployment/web: {spec: {replicas: 0}, status: null}";
    let no_pod = r#"selector app=web of Service "web" matches no pod"#;
    for (patch, expected) in [
        ("", HOLDS),
        (
            "Service/web: {spec: {selector: {app: webb}}}",
            r#"Error: selector app=webb of Service "web" matches no pod; the closest is "web", with app=web"#,
        ),
        (
            "Service/web: {spec: {selector: {tier: a}}}",
            r#"Error: selector app=web,tier=a of Service "web" matches no pod; the closest is "web", with no label tier"#,
        ),
        (scaled_down, &format!(r#"{UNVERIFIED} {no_pod}, and for Deployment "web", it is scaled to zero"#)),
        ("Pod/web: null, Deployment/web: {status: null}", &format!("Error: {no_pod}")),
        (
            &port("targetPort: htp"),
            r#"Error: target port "htp"/TCP names no port of pod "web", which declares 8080/TCP (http)"#,
        ),
        (&port("targetPort: http, protocol: UDP"), r#"Error: target port "http"/UDP names no port"#),
        (&port("targetPort: 80"), "Warning: target port 80/TCP is probably wrong"),
        (&port("targetPort: 8080"), HOLDS),
        (&undeclared, "Info: no link is known to be broken, but it is not verified"),
        (&with_status(&crashed("exitCode: 1")), r#"Error: 0 of 1 pod ready, because container "app" failed"#),
        ("EndpointSlice/web-1: null", r#"Error: Service "web" has no ready endpoint"#),
        ("Service/web: {spec: {selector: null}}", "Info: no link is known to be broken, but the endpoints"),
        (
            "Service/web: {spec: {selector: null}}, EndpointSlice/web-1: {ports: [{name: x}]}",
            r#"Error: Service "web" has no selector"#,
        ),
        ("Service/web: {spec: {type: LoadBalancer}}", "Warning: the load balancer has no address"),
        (
            "Service/web: {spec: {externalName: a.example}}",
            "Info: no link is known to be broken, but it is a DNS alias",
        ),
        ("forbidden: [Pod, EndpointSlice]", "Info: no link is known to be broken, but pods cannot be read"),
    ] {
        check("Service/web", patch, expected);
    }
}

#[test]
fn service_trace_evaluates_network_policies() {
    let allow = |rule: &str| {
        policy(&format!(
            "podSelector: {{matchLabels: {{app: web}}}}, policyTypes: [Ingress], ingress: [{rule}]"
        ))
    };
    let from_client = allow("{from: [{podSelector: {matchLabels: {app: client}}}], ports: [{port: http}]}");
    let no_egress = policy("podSelector: {matchLabels: {app: client}}, policyTypes: [Egress]");
    let closed = r#"Error: NetworkPolicy shop/p allows no client to reach port 8080/TCP of pod "web""#;
    for (patch, from, expected) in [
        (&allow(""), "", closed),
        (&allow("{ports: [{port: 80}]}"), "", closed),
        (&allow("{ports: [{port: 8000, endPort: 9000}]}"), "", HOLDS),
        (
            &from_client,
            "",
            "Info: no link is known to be broken, but NetworkPolicy shop/p allows only some clients",
        ),
        (&from_client, "client", HOLDS),
        (&from_client, "198.51.100.1", "Error: no ingress rule of NetworkPolicy shop/p allows 198.51.100.1"),
        (&from_client, "gone", "Warning: client pod shop/gone does not exist"),
        (&no_egress, "shop/client", "Error: no egress rule of NetworkPolicy shop/p"),
        (&format!("{}, forbidden: [Namespace]", allow("")), "client", "Warning: no ingress rule"),
    ] {
        check_trace(
            "Service/web",
            patch,
            &TraceOptions { from: from.into(), ..TraceOptions::default() },
            expected,
        );
    }
}

#[test]
fn ingress_trace_names_first_broken_link() {
    let backend = |port: &str| {
        format!("Ingress/web: {{spec: {{defaultBackend: {{service: {{name: web, port: {{{port}}}}}}}}}}}")
    };
    let closed = policy("podSelector: {}, policyTypes: [Ingress]");
    let on_same_node =
        format!("{closed}, Ingress/web: {{status: {{loadBalancer: {{ingress: [{{ip: 192.0.2.1}}]}}}}}}");
    let from_all_namespaces = policy("podSelector: {}, ingress: [{from: [{namespaceSelector: {}}]}]");
    let denied = "events: [[Ingress/web, DeniedByNetworkPolicy, earlier]]";
    for (patch, expected) in [
        ("", HOLDS),
        (
            "Ingress/web: {spec: {ingressClassName: nginx}, status: null}",
            r#"Error: IngressClass "nginx" does not exist (the cluster has: main)"#,
        ),
        ("Ingress/web: {spec: {ingressClassName: null}, status: null}", "Error: the Ingress has no class"),
        ("Ingress/web: {status: null}", "Warning: no ingress controller has published"),
        (
            "events: [[Ingress/web, HostConflict, taken]]",
            "Warning: the ingress controller has reported a problem: taken",
        ),
        ("events: [[Ingress/web, ServiceNotFound, earlier]]", HOLDS),
        ("events: [[Ingress/web, IgnoredAnnotation, a]]", "Info"),
        ("Secret/tls: {type: Opaque}", r#"Warning: TLS Secret "tls" is not of type"#),
        ("Secret/tls: null", r#"Error: TLS Secret "tls" does not exist"#),
        ("Secret/tls: {data: {tls.key: ''}}", r#"Error: TLS Secret "tls" has no tls.key"#),
        ("Secret/tls: null, forbidden: [Secret]", "Info: no link is known to be broken"),
        ("Service/web: null", r#"Error: Service "web" does not exist"#),
        (&backend("number: 8080"), r#"Error: Service "web" has no port 8080, only [80]"#),
        (&backend("name: web"), HOLDS),
        ("Service/web: {spec: {selector: {app: x}}}", "Error: selector app=x"),
        ("Pod/web: null, Deployment/web: {spec: {replicas: 0}, status: null}", "Error: selector app=web"),
        (&closed, "Error: NetworkPolicy shop/p allows no client"),
        (&on_same_node, HOLDS),
        (
            &format!("{on_same_node}, {denied}"),
            "Error: NetworkPolicy shop/p does not admit the ingress proxy to port 8080/TCP",
        ),
        (&format!("{from_all_namespaces}, {denied}"), HOLDS),
    ] {
        check("Ingress/web", patch, expected);
    }
}

#[test]
fn ingress_trace_matches_url_against_rules() {
    for (url, expected) in [
        ("https://a.shop.example/api/cart?x", HOLDS),
        ("a.shop.example/api", HOLDS),
        ("a.shop.example/apis", "Error: no rule matches"),
        ("a.b.shop.example/api", "Error: no rule matches"),
        ("a b", r#"Warning: "a b" is not a URL"#),
    ] {
        check_trace(
            "Ingress/web",
            "",
            &TraceOptions { url: url.into(), ..TraceOptions::default() },
            expected,
        );
    }
}

#[test]
fn gateway_route_trace_checks_parents_and_backends() {
    for (accepted, port, others, expected) in [
        ("True", 80, "Gateway/g: {}", HOLDS),
        ("True", 80, "", r#"Error: Gateway "g" does not exist"#),
        (
            "False",
            80,
            "Gateway/g: {}",
            r#"Error: Gateway "g" does not serve the route: NotAllowedByListeners"#,
        ),
        ("True", 81, "Gateway/g: {}", r#"Error: Service "web" has no port 81"#),
    ] {
        let conditions = json!([{"type": "Accepted", "status": accepted, "reason": "NotAllowedByListeners"}]);
        let route = json!({"apiVersion": "gateway.networking.k8s.io/v1",
            "spec": {"parentRefs": [{"name": "g"}], "rules": [{"backendRefs": [{"name": "web", "port": port}]}]},
            "status": {"parents": [{"parentRef": {"name": "g", "namespace": "other"}},
                {"parentRef": {"name": "g"}, "conditions": conditions}]}});
        check("HTTPRoute/r", &format!("HTTPRoute/r: {route}, {others}"), expected);
    }
}

#[test]
fn gateway_route_needs_current_parent_and_service_backends() {
    for (parents, generation, expected) in [
        (json!([]), 1, "Error: the route has no parent"),
        (json!([{"name": "g"}]), 1, "Info: no link is known to be broken, but a backend"),
        (json!([{"name": "g"}]), 2, "Warning: the controller of Gateway"),
    ] {
        let conditions = json!([{"type": "Accepted", "status": "True", "observedGeneration": 1}]);
        let route = json!({"apiVersion": "gateway.networking.k8s.io/v1", "metadata": {"generation": generation},
            "spec": {"parentRefs": parents, "rules": [{"backendRefs": [{"kind": "Bucket", "name": "b"}]}]},
            "status": {"parents": [{"parentRef": {"name": "g"}, "conditions": conditions}]}});
        check("HTTPRoute/r", &format!("HTTPRoute/r: {route}, Gateway/g: {{}}"), expected);
    }
}

#[test]
fn url_applies_to_ingresses_that_match_best() {
    let all = [("root", "a", "/"), ("api", "a", "/api"), ("other", "b", "/")].map(|(name, host, path)| {
        let ingress = json!({"metadata": {"name": name},
            "spec": {"rules": [{"host": host, "http": {"paths": [{"path": path}]}}]}});
        object::decode_typed::<k8s_openapi::api::networking::v1::Ingress>(&ingress).unwrap()
    });
    for (url, expected) in [("a/x", "root"), ("a/api", "api"), ("c/", "root api other")] {
        let names =
            Vec::from_iter(ingress_rule::best_matches(&all.each_ref(), url).into_iter().map(|it| it.name));
        assert_eq!(names.join(" "), expected);
    }
}

#[test]
fn service_ports_are_compared_with_pods() {
    let http = "{name: web, port: 80, targetPort: 8080}";
    for (spec, expected) in [
        (format!("ports: [{http}, {{name: https, port: 443, targetPort: 8080}}]"), "HTTPS is sent to"),
        (format!("ports: [{http}, {{name: metrics, port: 9090}}]"), "target port 9090/TCP may be wrong"),
        ("clusterIP: None".into(), "a headless Service does not map port 80 to 8080"),
        (
            "type: NodePort, externalTrafficPolicy: Local".into(),
            r#"externalTrafficPolicy is Local, so node "n2""#,
        ),
    ] {
        let others =
            "Node/n2: {}, EndpointSlice/web-1: {ports: [{name: web}, {name: https}, {name: metrics}]}";
        let patch = format!("Service/web: {{spec: {{{spec}}}}}, {others}");
        check("Service/web", &patch, &format!("{UNVERIFIED} {expected}"));
    }
    check("Service/web", "Service/web: {spec: {externalName: 192.0.2.7}}", "Warning: externalName");
}
