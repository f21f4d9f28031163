mod backend_tls;
mod cors;
mod listeners;
mod size;
mod streams;

use std::cell::Cell;
use std::collections::BTreeMap;
use std::sync::Arc;

use http::{HeaderMap, Method};
use k8s_openapi::ByteString;
use k8s_openapi::jiff::Timestamp;
use kube_ctrl_informer::Key;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::filter::{PathRewrite, RedirectFilter, RequestOrigin};
use super::{
    GatewayDesiredState, GatewayReconcileInput, GatewayRoute, RegexCache, Replicas, RequestAttributes,
    RouteSpec, build_plan,
};
use crate::backends::validation::CaBundle;
use crate::protocol::listener_key::{ListenerKey, SharedListenerPorts, SocketProtocol};
use crate::resources::gateway_api::{
    GatewayApiObject, GrpcRouteSpec, HttpRouteSpec, TcpRouteSpec, TlsRouteSpec, UdpRouteSpec,
};
use crate::resources::service::ServiceWithSlices;
use crate::routing::secrets::{CertificateCache, ParsedSecret};

const CONTROLLER: &str = "cluster.local/ingress";

fn from_json<T: DeserializeOwned>(value: &Value) -> T {
    serde_json::from_value(value.clone()).unwrap()
}

/// Returns a certificate and its key, in PEM.
fn self_signed() -> (String, String) {
    let generated = rcgen::generate_simple_self_signed(["a.test".to_owned()]).unwrap();
    (generated.cert.pem(), generated.signing_key.serialize_pem())
}

/// A lookup with the Secrets `valid`, and `emptied`, whose previous version was valid.
fn find_secret(key: &Key) -> ParsedSecret {
    let mut cache = CertificateCache::default();
    let mut update = |version: &str, (cert, private_key): (String, String)| {
        let data = json!({"tls.crt": ByteString(cert.into()), "tls.key": ByteString(private_key.into())});
        cache.get(key, Some(&from_json(&json!({"metadata": {"resourceVersion": version}, "data": data}))))
    };

    match key.name.as_str() {
        "valid" => update("1", self_signed()),
        "emptied" => {
            update("1", self_signed());
            update("2", Default::default())
        }
        _ => cache.get(key, None),
    }
}

/// A Service lookup in which every Service except `missing` exists, with TCP port 80, UDP port 53 and one endpoint.
fn find_service(namespace: &str, name: &str) -> ServiceWithSlices {
    let ports =
        |http: u16| json!([{"name": "http", "port": http}, {"name": "dns", "port": 53, "protocol": "UDP"}]);
    let mut service =
        json!({"metadata": {"name": name, "namespace": namespace}, "spec": {"ports": ports(80)}});
    if name == "protected" {
        service["metadata"]["annotations"] = json!({"konghq.com/plugins": "key-auth"});
    }
    // The Service `loop` has the same endpoint as those of the Gateways.
    let ip = if name == "loop" || name.starts_with("gateway-") { "192.0.2.1" } else { "10.0.0.1" };
    let slice = json!({"metadata": {"name": name}, "addressType": "IPv4", "ports": ports(8080), "endpoints": [{"addresses": [ip]}]});
    ServiceWithSlices {
        service: (name != "missing").then(|| Arc::new(from_json(&service))),
        slices: vec![Arc::new(from_json(&slice))],
    }
}

/// The Gateway API objects of a test, as JSON.
#[derive(Clone, Default)]
struct GatewayFixture(Vec<Value>);

impl GatewayFixture {
    fn new(objects: impl IntoIterator<Item = Value>) -> Self {
        let class = json!({"kind": "GatewayClass", "metadata": {"name": "ours"}, "spec": {"controllerName": CONTROLLER}});
        Self([class].into_iter().chain(objects).collect())
    }

    fn all<T: DeserializeOwned>(&self, kind: &str) -> Vec<Arc<T>> {
        self.0
            .iter()
            .filter(|object| object["kind"] == kind)
            .map(|object| Arc::new(from_json(object)))
            .collect()
    }

    fn routes<S: RouteSpec>(&self) -> Vec<GatewayRoute> {
        self.all::<GatewayApiObject<S>>(S::KIND).iter().map(|route| GatewayRoute::from(&**route)).collect()
    }

    fn plan(&self) -> GatewayDesiredState {
        self.plan_with(false)
    }

    fn plan_with(&self, dedicated_addresses: bool) -> GatewayDesiredState {
        let routes = [
            self.routes::<HttpRouteSpec>(),
            self.routes::<GrpcRouteSpec>(),
            self.routes::<TlsRouteSpec>(),
            self.routes::<TcpRouteSpec>(),
            self.routes::<UdpRouteSpec>(),
        ];
        let has_certificate = |key: &Key| key.name == "valid";
        build_plan(&GatewayReconcileInput {
            controller: CONTROLLER,
            addresses: &["192.0.2.1".parse().unwrap()],
            ports: SharedListenerPorts { http: Some(80), https: Some(443) },
            dedicated_addresses,
            dedicated_ports: 512,
            namespace_bytes: 1 << 20,
            replicas: Replicas { is_open: &|_| false, confirmed: &[].into(), peers: None },
            now: Timestamp::UNIX_EPOCH,
            classes: self.all("GatewayClass"),
            gateways: self.all("Gateway"),
            routes: routes.concat(),
            tls_policies: self.all("BackendTLSPolicy"),
            listener_sets: self.all("ListenerSet"),
            grants: self.all("ReferenceGrant"),
            labels: &|namespace| BTreeMap::from([("name".to_owned(), namespace.to_owned())]),
            find: &find_service,
            pattern: &|text| RegexCache::default().get(text),
            certificate: &find_secret,
            ca_bundle: &|key| {
                has_certificate(key).then(self_signed).and_then(|(cert, _)| CaBundle::parse(cert.as_bytes()))
            },
        })
    }

    /// Applies the planned status updates to the objects, and returns how many there were.
    fn apply_statuses(&mut self) -> usize {
        self.apply_plan(&self.plan())
    }

    fn apply_plan(&mut self, plan: &GatewayDesiredState) -> usize {
        for write in &plan.statuses {
            let named = |object: &&mut Value| {
                object["kind"] == write.resource.kind.as_str()
                    && object["metadata"]["name"] == write.key.name.as_str()
            };
            self.0.iter_mut().find(named).unwrap()["status"] = write.status.clone();
        }
        plan.statuses.len()
    }

    /// Returns an object's conditions at the JSON `pointer`, each as `Type=Status Reason`.
    fn conditions(&self, name: &str, pointer: &str) -> Vec<String> {
        let object = self.0.iter().find(|object| object["metadata"]["name"] == name).unwrap();
        let conditions = object["status"].pointer(pointer).and_then(Value::as_array).unwrap();
        let text = |condition: &Value, field: &str| condition[field].as_str().unwrap().to_owned();
        let word = |c: &Value| format!("{}={} {}", text(c, "type"), text(c, "status"), text(c, "reason"));
        conditions.iter().map(word).collect()
    }
}

fn gateway(listeners: Value) -> Value {
    json!({"kind": "Gateway", "metadata": {"name": "g", "namespace": "shop", "generation": 3},
        "spec": {"gatewayClassName": "ours", "listeners": listeners}})
}

fn http_listener(name: &str, hostname: Option<&str>) -> Value {
    json!({"name": name, "port": 80, "protocol": "HTTP", "hostname": hostname, "allowedRoutes": {"namespaces": {"from": "All"}}})
}

fn route(name: &str, hostnames: &[&str], rules: Value) -> Value {
    json!({"kind": "HTTPRoute", "metadata": {"name": name, "namespace": "shop"},
        "spec": {"parentRefs": [{"name": "g"}], "hostnames": hostnames, "rules": rules}})
}

fn backend_refs(service: &str) -> Value {
    json!([{"name": service, "port": 80}])
}

/// Returns the Service that a request is routed to. The request is written as `host/path?query header`.
fn routed_service(plan: &GatewayDesiredState, method: Method, request: &str) -> String {
    let (address, header) = request.split_once(' ').unwrap_or((request, ""));
    let (address, query) = address.split_once('?').unwrap_or((address, ""));
    let (host, path) = address.split_once('/').unwrap();
    let mut headers = HeaderMap::new();
    let path = format!("/{path}");
    if !header.is_empty() {
        headers.insert("x-test", header.parse().unwrap());
    }
    let attributes =
        RequestAttributes { host, server_name: None, path: &path, query, method: &method, headers: &headers };
    let Some(rule) = plan.tables.find(
        &ListenerKey { gateway: None, port: 80, protocol: SocketProtocol::Http },
        "shop",
        &attributes,
    ) else {
        return "-".into();
    };
    let backend = rule.action.pick_backend().and_then(|target| target.backend.clone());
    backend.map_or("nowhere".into(), |backend| {
        backend.name.trim_start_matches("shop/").trim_end_matches(":80").to_owned()
    })
}

#[test]
fn http_route_most_specific_match_wins() {
    let matching = |rule_match: Value, service: &str| json!({"matches": [rule_match], "backendRefs": backend_refs(service)});
    let path = |kind: &str, path: &str| json!({"path": {"type": kind, "value": path}});
    let header = json!({"path": {"value": "/a"}, "headers": [{"name": "X-Test", "value": "1"}]});
    let query = json!({"path": {"value": "/a"}, "queryParams": [{"name": "q", "value": "a b"}]});
    let post = json!({"path": {"value": "/a"}, "method": "POST"});
    let rules = json!([
        {"backendRefs": backend_refs("all")}, matching(path("PathPrefix", "/a"), "a"), matching(path("PathPrefix", "/a/b/"), "ab"),
        matching(path("Exact", "/a"), "exact"), matching(header, "header"), matching(query, "query"), matching(post, "post")]);
    let special = json!([matching(path("PathPrefix", "/only"), "special")]);
    let fixture = GatewayFixture::new([
        gateway(json!([http_listener("l", None)])),
        route("r", &["*.test"], rules),
        route("s", &["x.test"], special),
    ]);
    let plan = fixture.plan();
    for (request, service) in [
        ("x.test/only", "special"),
        ("x.test/other", "all"),
        ("x.y.test/only", "all"),
        ("test/", "-"),
        ("x.test/a", "exact"),
        ("x.test/a/", "a"),
        ("x.test/ab", "all"),
        ("x.test/a/b", "ab"),
        ("x.test/a/c 1", "header"),
        ("x.test/a/c?x&q=a%20b", "query"),
        ("x.test/a/c?q=a+b 1", "header"),
    ] {
        assert_eq!(routed_service(&plan, Method::GET, request), service, "{request}");
    }
    assert_eq!(routed_service(&plan, Method::POST, "x.test/a/c 1"), "post");
}

#[test]
fn http_route_regex_matches_whole_value_and_precedes_prefix() {
    let like = |value: &str| json!({"type": "RegularExpression", "name": "X-Test", "value": value});
    let matching = |rule_match: Value, service: &str| json!({"matches": [rule_match], "backendRefs": backend_refs(service)});
    let rules = json!([
        matching(json!({"path": {"type": "PathPrefix", "value": "/items/7/parts"}}), "prefix"),
        matching(json!({"path": like("/items/[0-9]+(/.*)?")}), "path"),
        matching(json!({"path": {"type": "Exact", "value": "/items/8"}}), "exact"),
        matching(json!({"headers": [like("v[23]")]}), "header"),
        matching(
            json!({"queryParams": [{"type": "RegularExpression", "name": "q", "value": "a+"}]}),
            "query"
        )
    ]);
    let plan =
        GatewayFixture::new([gateway(json!([http_listener("l", None)])), route("r", &[], rules)]).plan();
    for (request, service) in [
        ("x/items/7", "path"),
        ("x/items/7/parts", "path"),
        ("x/items/8", "exact"),
        ("x/my/items/7", "-"),
        ("x/ v2", "header"),
        ("x/ v23", "-"),
        ("x/?q=aaa", "query"),
        ("x/?q=ab", "-"),
    ] {
        assert_eq!(routed_service(&plan, Method::GET, request), service, "{request}");
    }
}

#[test]
fn listener_hostnames_isolate_routes() {
    let rules = |service: &str| json!([{"backendRefs": backend_refs(service)}]);
    let mut narrow = route("n", &[], rules("narrow"));
    narrow["spec"]["parentRefs"] = json!([{"name": "g", "sectionName": "narrow"}]);
    let mut wide = route("w", &[], rules("wide"));
    wide["spec"]["parentRefs"] = json!([{"name": "g", "sectionName": "wide"}]);
    let listeners = json!([
        http_listener("wide", Some("*.test")),
        http_listener("narrow", Some("a.test")),
        http_listener("quiet", Some("b.test"))
    ]);
    let plan = GatewayFixture::new([gateway(listeners), narrow, wide]).plan();
    let answers = ["a.test/", "b.test/", "c.test/", "c.d.test/", "c.example/"];
    assert_eq!(
        answers.map(|host| routed_service(&plan, Method::GET, host)),
        ["narrow", "-", "wide", "wide", "-"]
    );
}

#[test]
fn route_status_reports_why_attachment_fails() {
    let attach = |change: &dyn Fn(&mut Value), listener: Value| {
        let mut object = route("r", &["a.test"], json!([{"backendRefs": backend_refs("s")}]));
        change(&mut object);
        let mut fixture = GatewayFixture::new([gateway(json!([listener])), object]);
        fixture.apply_statuses();
        fixture.conditions("r", "/parents/0/conditions")
    };
    let unchanged = |_: &mut Value| {};
    let listener = http_listener("l", None);
    let fine = ["Accepted=True Accepted", "ResolvedRefs=True ResolvedRefs"];
    assert_eq!(attach(&unchanged, listener.clone()), fine);
    let reason = |change: &dyn Fn(&mut Value), listener: Value| attach(change, listener)[0].clone();
    let section = |object: &mut Value| object["spec"]["parentRefs"][0]["sectionName"] = json!("x");
    assert_eq!(reason(&section, listener.clone()), "Accepted=False NoMatchingParent");
    assert_eq!(
        reason(&unchanged, http_listener("l", Some("b.test"))),
        "Accepted=False NoMatchingListenerHostname"
    );
    let elsewhere = |object: &mut Value| {
        object["metadata"]["namespace"] = json!("other");
        object["spec"]["parentRefs"][0]["namespace"] = json!("shop");
    };
    assert_eq!(reason(&elsewhere, listener.clone()), "Accepted=True Accepted");
    let mut own = listener.clone();
    own["allowedRoutes"] = json!({});
    assert_eq!(reason(&elsewhere, own), "Accepted=False NotAllowedByListeners");
    let mut selected = listener.clone();
    selected["allowedRoutes"] =
        json!({"namespaces": {"from": "Selector", "selector": {"matchLabels": {"name": "other"}}}});
    assert_eq!(reason(&elsewhere, selected.clone()), "Accepted=True Accepted");
    assert_eq!(reason(&unchanged, selected), "Accepted=False NotAllowedByListeners");
    let regex = json!([{"matches": [{"path": {"type": "RegularExpression", "value": "("}}]}]);
    let unsupported = |object: &mut Value| object["spec"]["rules"] = regex.clone();
    assert_eq!(reason(&unsupported, listener.clone()), "Accepted=False UnsupportedValue");
    let partly =
        |object: &mut Value| object["spec"]["rules"] = json!([regex[0], {"backendRefs": backend_refs("s")}]);
    assert_eq!(attach(&partly, listener)[2], "PartiallyInvalid=True UnsupportedValue");
}

#[test]
fn unresolved_backend_ref_sets_condition_and_fails_requests() {
    let grant = json!({"kind": "ReferenceGrant", "metadata": {"name": "x", "namespace": "other"}, "spec": {
        "from": [{"group": "gateway.networking.k8s.io", "kind": "HTTPRoute", "namespace": "shop"}],
        "to": [{"group": "", "kind": "Service", "name": "allowed"}]}});
    let refer = |reference: Value| {
        let object = route("r", &[], json!([{"backendRefs": [reference]}]));
        let mut fixture =
            GatewayFixture::new([gateway(json!([http_listener("l", None)])), grant.clone(), object]);
        fixture.apply_statuses();
        let reason = fixture.conditions("r", "/parents/0/conditions")[1].clone();
        (reason.rsplit_once(' ').unwrap().1.to_owned(), routed_service(&fixture.plan(), Method::GET, "a/"))
    };
    for (reference, reason, answer) in [
        (json!({"name": "s", "port": 80}), "ResolvedRefs", "s"),
        (json!({"name": "missing", "port": 80}), "BackendNotFound", "nowhere"),
        (json!({"name": "protected", "port": 80}), "UnsupportedAnnotation", "nowhere"),
        (json!({"name": "s", "kind": "Bucket"}), "InvalidKind", "nowhere"),
        (json!({"name": "s", "port": 80, "namespace": "other"}), "RefNotPermitted", "nowhere"),
        (json!({"name": "allowed", "port": 80, "namespace": "other"}), "ResolvedRefs", "other/allowed"),
    ] {
        assert_eq!(refer(reference.clone()), (reason.into(), answer.into()), "{reference}");
    }
}

#[test]
fn gateway_status_is_idempotent_and_keeps_other_controllers_entries() {
    let mut object = route("r", &[], json!([{"backendRefs": backend_refs("s")}]));
    let theirs = json!({"parentRef": {"name": "h"}, "controllerName": "example.com/x", "conditions": []});
    object["status"] = json!({"parents": [theirs]});
    let listeners = json!([http_listener("l", None), {"name": "far", "port": 8080, "protocol": "HTTP"}, {"name": "t", "port": 90, "protocol": "SCTP"},
        {"name": "s", "port": 443, "protocol": "HTTPS", "tls": {"certificateRefs": [{"name": "none"}]}}]);
    let mut fixture = GatewayFixture::new([gateway(listeners), object]);
    assert_eq!((fixture.apply_statuses(), fixture.apply_statuses()), (3, 0));
    assert_eq!(fixture.0[2]["status"]["parents"][0], theirs);
    assert_eq!(fixture.conditions("ours", "/conditions"), ["Accepted=True Accepted"]);
    assert_eq!(
        fixture.conditions("g", "/conditions"),
        ["Accepted=True ListenersNotValid", "Programmed=True Programmed"]
    );
    assert_eq!(fixture.conditions("g", "/listeners/1/conditions")[0], "Accepted=False PortUnavailable");
    assert_eq!(fixture.conditions("g", "/listeners/2/conditions")[0], "Accepted=False UnsupportedProtocol");
    assert_eq!(
        fixture.conditions("g", "/listeners/3/conditions")[2],
        "ResolvedRefs=False InvalidCertificateRef"
    );
    let status = &fixture.0[1]["status"];
    assert_eq!(
        (&status["addresses"][0]["value"], &status["listeners"][0]["attachedRoutes"]),
        (&json!("192.0.2.1"), &json!(1))
    );
    assert_eq!(status["conditions"][0]["observedGeneration"], 3);
}

#[test]
fn grpc_route_method_matches_map_to_paths() {
    let matching = |method: Value, service: &str| json!({"matches": [{"method": method}], "backendRefs": backend_refs(service)});
    let rules = json!([
        matching(json!({"service": "a.B", "method": "Get"}), "both"),
        matching(json!({"service": "a.B"}), "service"),
        matching(json!({"method": "Get"}), "method"),
        matching(json!({"type": "RegularExpression", "service": "x[.].*", "method": "Li.+"}), "like")
    ]);
    let mut object = route("r", &[], rules);
    object["kind"] = json!("GRPCRoute");
    let plan = GatewayFixture::new([gateway(json!([http_listener("l", None)])), object]).plan();
    let answers = ["a/a.B/Get", "a/a.B/Put", "a/c.D/Get", "a/c.D/Put", "a/x.Y/Put", "a/x.Y/List"];
    let expected = ["both", "service", "method", "-", "-", "like"];
    assert_eq!(answers.map(|call| routed_service(&plan, Method::POST, call)), expected);
}

#[test]
fn backend_weights_split_traffic_proportionally() {
    let refs = json!([{"name": "a", "port": 80, "weight": 9}, {"name": "b", "port": 80}, {"name": "c", "port": 80, "weight": 0}]);
    let plan = GatewayFixture::new([
        gateway(json!([http_listener("l", None)])),
        route("r", &[], json!([{"backendRefs": refs}])),
    ])
    .plan();
    let a = Cell::new(0);
    let b = Cell::new(0);
    for _ in 0..1000 {
        let counter = if routed_service(&plan, Method::GET, "x/") == "a" { &a } else { &b };
        counter.set(counter.get() + 1);
    }
    assert!((890..=910).contains(&a.get()) && a.get() + b.get() == 1000, "{a:?} {b:?}");
}

/// Checks the `ReplacePrefixMatch` examples from the Gateway API documentation.
#[test]
fn replace_prefix_match_rewrites_whole_segments() {
    for (path, prefix, other, expected) in [
        ("/foo/bar", "/foo", "/xyz", "/xyz/bar"),
        ("/foo/bar", "/foo", "/xyz/", "/xyz/bar"),
        ("/foo/bar", "/foo/", "/xyz", "/xyz/bar"),
        ("/foo/bar", "/foo/", "/xyz/", "/xyz/bar"),
        ("/foo", "/foo", "/xyz", "/xyz"),
        ("/foo/", "/foo", "/xyz", "/xyz/"),
        ("/foo/bar", "/foo", "", "/bar"),
        ("/foo/", "/foo", "", "/"),
        ("/foo", "/foo", "", "/"),
        ("/foo/", "/foo", "/", "/"),
        ("/foo", "/foo", "/", "/"),
    ] {
        assert_eq!(
            PathRewrite::Prefix(other.into()).apply(path, prefix),
            expected,
            "{path} {prefix} {other}"
        );
    }
}

#[test]
fn redirect_filter_preserves_unspecified_url_parts() {
    let origin = RequestOrigin { scheme: "http", host: "a.test", port: 8080 };
    for (redirect, location) in [
        (json!({"scheme": "https"}), "https://a.test/x/y?q=1"),
        (json!({"scheme": "https", "port": 8443}), "https://a.test:8443/x/y?q=1"),
        (json!({"hostname": "b.test"}), "http://b.test:8080/x/y?q=1"),
        (json!({"port": 80, "path": {"replaceFullPath": "/z"}}), "http://a.test/z?q=1"),
        (json!({"port": 80, "path": {"replacePrefixMatch": "/z"}}), "http://a.test/z/y?q=1"),
    ] {
        let filter = RedirectFilter::from_spec(&from_json(&redirect)).unwrap();
        assert_eq!(filter.location(origin, &"/x/y?q=1".parse().unwrap(), "/x"), location, "{redirect}");
    }
    assert!(RedirectFilter::from_spec(&from_json(&json!({"statusCode": 200}))).is_err());
}

#[test]
fn unsupported_access_control_fails_closed_without_fallthrough() {
    let is_closed = |fixture: &GatewayFixture, listener_key: &ListenerKey, host: &str, path: &str| {
        let attributes = RequestAttributes {
            host,
            server_name: None,
            path,
            query: "",
            method: &Method::GET,
            headers: &HeaderMap::new(),
        };
        fixture.plan().tables.find(listener_key, "shop", &attributes).unwrap().action.pick_backend().is_none()
    };
    let wide = route("wide", &[], json!([{"backendRefs": backend_refs("web")}]));
    let admin = json!([{"path": {"value": "/admin"}}]);
    let filter =
        json!([{"type": "ExtensionRef", "extensionRef": {"group": "a.test", "kind": "Auth", "name": "a"}}]);
    let filtered =
        route("r", &[], json!([{"matches": admin, "filters": filter, "backendRefs": backend_refs("web")}]));
    let mut annotated = route("r", &[], json!([{"matches": admin, "backendRefs": backend_refs("web")}]));
    annotated["metadata"]["annotations"] = json!({"konghq.com/plugins": "key-auth"});
    let listener_key = ListenerKey { gateway: None, port: 80, protocol: SocketProtocol::Http };
    for guarded in [filtered, annotated] {
        let mut fixture =
            GatewayFixture::new([gateway(json!([http_listener("l", None)])), wide.clone(), guarded]);
        let closed =
            ["/admin/x", "/x/../admin", "/x"].map(|path| is_closed(&fixture, &listener_key, "a.test", path));
        assert_eq!(closed, [true, true, false]);
        fixture.apply_statuses();
        assert_eq!(fixture.conditions("r", "/parents/0/conditions")[0], "Accepted=False UnsupportedValue");
    }
    let mut mutual = gateway(json!([{"name": "l", "port": 443, "protocol": "HTTPS", "hostname": "a.test"}]));
    mutual["spec"]["tls"] = json!({"frontend": {"default": {"validation": {"caCertificateRefs": []}}}});
    let mut fixture = GatewayFixture::new([mutual, wide]);
    assert!(is_closed(
        &fixture,
        &ListenerKey { gateway: None, port: 443, protocol: SocketProtocol::Tls },
        "a.test",
        "/"
    ));
    fixture.apply_statuses();
    assert_eq!(fixture.conditions("g", "/listeners/0/conditions")[0], "Accepted=False UnsupportedValue");
}
