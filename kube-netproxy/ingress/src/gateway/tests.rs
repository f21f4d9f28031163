mod listeners;

use std::cell::Cell;
use std::collections::BTreeMap;
use std::sync::Arc;

use http::{HeaderMap, Method};
use k8s_openapi::jiff::Timestamp;
use kube_ctrl_informer::Key;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::filter::{Origin, PathEdit, Redirect};
use super::{
    Asked, Door, GrpcRouteSpec, HttpRouteSpec, Object, Patterns, Plan, Ports, Route, Scene, definitions, plan,
};
use crate::Found;

const CONTROLLER: &str = "cluster.local/ingress";

fn read<T: DeserializeOwned>(value: &Value) -> T {
    serde_json::from_value(value.clone()).unwrap()
}

/// Every Service but `missing` is there, with port 80 and an endpoint.
fn find(namespace: &str, name: &str) -> Found {
    let service =
        json!({"metadata": {"name": name, "namespace": namespace}, "spec": {"ports": [{"port": 80}]}});
    let slice = json!({"metadata": {"name": name}, "addressType": "IPv4", "ports": [{"port": 8080}], "endpoints": [{"addresses": ["10.0.0.1"]}]});
    ((name != "missing").then(|| Arc::new(read(&service))), vec![Arc::new(read(&slice))])
}

/// Objects by their kind.
#[derive(Clone, Default)]
struct World(Vec<Value>);

impl World {
    fn new(objects: impl IntoIterator<Item = Value>) -> Self {
        let class = json!({"kind": "GatewayClass", "metadata": {"name": "ours"}, "spec": {"controllerName": CONTROLLER}});
        Self([class].into_iter().chain(objects).collect())
    }

    fn all<T: DeserializeOwned>(&self, kind: &str) -> Vec<Arc<T>> {
        self.0.iter().filter(|object| object["kind"] == kind).map(|object| Arc::new(read(object))).collect()
    }

    fn plan(&self) -> Plan {
        self.plan_with(false)
    }

    fn plan_with(&self, has_fronts: bool) -> Plan {
        let (http, grpc) =
            (self.all::<Object<HttpRouteSpec>>("HTTPRoute"), self.all::<Object<GrpcRouteSpec>>("GRPCRoute"));
        let http = http.iter().map(|route| Route::from(&**route));
        plan(&Scene {
            controller: CONTROLLER,
            addresses: &["192.0.2.1".parse().unwrap()],
            ports: Ports { http: Some(80), https: Some(443) },
            has_fronts,
            now: Timestamp::UNIX_EPOCH,
            classes: self.all("GatewayClass"),
            gateways: self.all("Gateway"),
            routes: http.chain(grpc.iter().map(|route| Route::from(&**route))).collect(),
            grants: self.all("ReferenceGrant"),
            labels: &|namespace| BTreeMap::from([("name".to_owned(), namespace.to_owned())]),
            find: &find,
            pattern: &|text| Patterns::default().get(text),
            certificate: &|_: &Key| None,
        })
    }

    /// The statuses that are written, into the objects.
    fn settle(&mut self) -> usize {
        let plan = self.plan();
        for write in &plan.statuses {
            let named = |object: &&mut Value| {
                object["kind"] == write.resource.kind.as_str()
                    && object["metadata"]["name"] == write.key.name.as_str()
            };
            self.0.iter_mut().find(named).unwrap()["status"] = write.status.clone();
        }
        plan.statuses.len()
    }

    /// What is said about an object: each condition with its status and reason.
    fn said(&self, name: &str, pointer: &str) -> Vec<String> {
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

fn plain(name: &str, hostname: Option<&str>) -> Value {
    json!({"name": name, "port": 80, "protocol": "HTTP", "hostname": hostname, "allowedRoutes": {"namespaces": {"from": "All"}}})
}

fn route(name: &str, hostnames: &[&str], rules: Value) -> Value {
    json!({"kind": "HTTPRoute", "metadata": {"name": name, "namespace": "shop"},
        "spec": {"parentRefs": [{"name": "g"}], "hostnames": hostnames, "rules": rules}})
}

fn to(service: &str) -> Value {
    json!([{"name": service, "port": 80}])
}

/// The Service that gets a request, written as `host/path?query header`.
fn ask(plan: &Plan, method: Method, request: &str) -> String {
    let (address, header) = request.split_once(' ').unwrap_or((request, ""));
    let (address, query) = address.split_once('?').unwrap_or((address, ""));
    let (host, path) = address.split_once('/').unwrap();
    let (mut headers, path) = (HeaderMap::new(), format!("/{path}"));
    if !header.is_empty() {
        headers.insert("x-test", header.parse().unwrap());
    }
    let asked = Asked { host, path: &path, query, method: &method, headers: &headers };
    let Some(rule) = plan.tables.find(&Door { gateway: None, port: 80, is_encrypted: false }, "shop", &asked)
    else {
        return "-".into();
    };
    let backend = rule.action.target().and_then(|target| target.backend.clone());
    backend.map_or("nowhere".into(), |backend| {
        backend.name.trim_start_matches("shop/").trim_end_matches(":80").to_owned()
    })
}

#[test]
fn the_most_special_rule_counts() {
    let matching = |wanted: Value, service: &str| json!({"matches": [wanted], "backendRefs": to(service)});
    let path = |kind: &str, path: &str| json!({"path": {"type": kind, "value": path}});
    let header = json!({"path": {"value": "/a"}, "headers": [{"name": "X-Test", "value": "1"}]});
    let query = json!({"path": {"value": "/a"}, "queryParams": [{"name": "q", "value": "a b"}]});
    let post = json!({"path": {"value": "/a"}, "method": "POST"});
    let rules = json!([
        {"backendRefs": to("all")}, matching(path("PathPrefix", "/a"), "a"), matching(path("PathPrefix", "/a/b/"), "ab"),
        matching(path("Exact", "/a"), "exact"), matching(header, "header"), matching(query, "query"), matching(post, "post")]);
    let special = json!([matching(path("PathPrefix", "/only"), "special")]);
    let world = World::new([
        gateway(json!([plain("l", None)])),
        route("r", &["*.test"], rules),
        route("s", &["x.test"], special),
    ]);
    let plan = world.plan();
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
        assert_eq!(ask(&plan, Method::GET, request), service, "{request}");
    }
    assert_eq!(ask(&plan, Method::POST, "x.test/a/c 1"), "post");
}

#[test]
fn expressions_match_whole_values_and_come_before_prefixes() {
    let like = |value: &str| json!({"type": "RegularExpression", "name": "X-Test", "value": value});
    let matching = |wanted: Value, service: &str| json!({"matches": [wanted], "backendRefs": to(service)});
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
    let plan = World::new([gateway(json!([plain("l", None)])), route("r", &[], rules)]).plan();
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
        assert_eq!(ask(&plan, Method::GET, request), service, "{request}");
    }
}

#[test]
fn listeners_keep_their_hosts_to_themselves() {
    let rules = |service: &str| json!([{"backendRefs": to(service)}]);
    let mut narrow = route("n", &[], rules("narrow"));
    narrow["spec"]["parentRefs"] = json!([{"name": "g", "sectionName": "narrow"}]);
    let mut wide = route("w", &[], rules("wide"));
    wide["spec"]["parentRefs"] = json!([{"name": "g", "sectionName": "wide"}]);
    let listeners = json!([
        plain("wide", Some("*.test")),
        plain("narrow", Some("a.test")),
        plain("quiet", Some("b.test"))
    ]);
    let plan = World::new([gateway(listeners), narrow, wide]).plan();
    let answers = ["a.test/", "b.test/", "c.test/", "c.d.test/", "c.example/"];
    assert_eq!(answers.map(|host| ask(&plan, Method::GET, host)), ["narrow", "-", "wide", "wide", "-"]);
}

#[test]
fn routes_are_told_why_they_do_not_attach() {
    let attach = |change: &dyn Fn(&mut Value), listener: Value| {
        let mut one = route("r", &["a.test"], json!([{"backendRefs": to("s")}]));
        change(&mut one);
        let mut world = World::new([gateway(json!([listener])), one]);
        world.settle();
        world.said("r", "/parents/0/conditions")
    };
    let unchanged = |_: &mut Value| {};
    let listener = plain("l", None);
    let fine = ["Accepted=True Accepted", "ResolvedRefs=True ResolvedRefs"];
    assert_eq!(attach(&unchanged, listener.clone()), fine);
    let reason = |change: &dyn Fn(&mut Value), listener: Value| attach(change, listener)[0].clone();
    let section = |one: &mut Value| one["spec"]["parentRefs"][0]["sectionName"] = json!("x");
    assert_eq!(reason(&section, listener.clone()), "Accepted=False NoMatchingParent");
    assert_eq!(reason(&unchanged, plain("l", Some("b.test"))), "Accepted=False NoMatchingListenerHostname");
    let elsewhere = |one: &mut Value| {
        one["metadata"]["namespace"] = json!("other");
        one["spec"]["parentRefs"][0]["namespace"] = json!("shop");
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
    let unsupported = |one: &mut Value| one["spec"]["rules"] = regex.clone();
    assert_eq!(reason(&unsupported, listener.clone()), "Accepted=False UnsupportedValue");
    let partly = |one: &mut Value| one["spec"]["rules"] = json!([regex[0], {"backendRefs": to("s")}]);
    assert_eq!(attach(&partly, listener)[2], "PartiallyInvalid=True UnsupportedValue");
}

#[test]
fn references_that_lead_nowhere_are_told_and_answered() {
    let grant = json!({"kind": "ReferenceGrant", "metadata": {"name": "x", "namespace": "other"}, "spec": {
        "from": [{"group": "gateway.networking.k8s.io", "kind": "HTTPRoute", "namespace": "shop"}],
        "to": [{"group": "", "kind": "Service", "name": "allowed"}]}});
    let refer = |reference: Value| {
        let one = route("r", &[], json!([{"backendRefs": [reference]}]));
        let mut world = World::new([gateway(json!([plain("l", None)])), grant.clone(), one]);
        world.settle();
        let reason = world.said("r", "/parents/0/conditions")[1].clone();
        (reason.rsplit_once(' ').unwrap().1.to_owned(), ask(&world.plan(), Method::GET, "a/"))
    };
    for (reference, reason, answer) in [
        (json!({"name": "s", "port": 80}), "ResolvedRefs", "s"),
        (json!({"name": "missing", "port": 80}), "BackendNotFound", "nowhere"),
        (json!({"name": "s", "kind": "Bucket"}), "InvalidKind", "nowhere"),
        (json!({"name": "s", "port": 80, "namespace": "other"}), "RefNotPermitted", "nowhere"),
        (json!({"name": "allowed", "port": 80, "namespace": "other"}), "ResolvedRefs", "other/allowed"),
    ] {
        assert_eq!(refer(reference.clone()), (reason.into(), answer.into()), "{reference}");
    }
}

#[test]
fn statuses_are_written_once_and_leave_those_of_others() {
    let mut one = route("r", &[], json!([{"backendRefs": to("s")}]));
    let theirs = json!({"parentRef": {"name": "h"}, "controllerName": "example.com/x", "conditions": []});
    one["status"] = json!({"parents": [theirs]});
    let listeners = json!([plain("l", None), {"name": "far", "port": 8080, "protocol": "HTTP"}, {"name": "t", "port": 90, "protocol": "TCP"},
        {"name": "s", "port": 443, "protocol": "HTTPS", "tls": {"certificateRefs": [{"name": "none"}]}}]);
    let mut world = World::new([gateway(listeners), one]);
    assert_eq!((world.settle(), world.settle()), (3, 0));
    assert_eq!(world.0[2]["status"]["parents"][0], theirs);
    assert_eq!(world.said("ours", "/conditions"), ["Accepted=True Accepted"]);
    assert_eq!(
        world.said("g", "/conditions"),
        ["Accepted=True ListenersNotValid", "Programmed=True Programmed"]
    );
    assert_eq!(world.said("g", "/listeners/1/conditions")[0], "Accepted=False PortUnavailable");
    assert_eq!(world.said("g", "/listeners/2/conditions")[0], "Accepted=False UnsupportedProtocol");
    assert_eq!(world.said("g", "/listeners/3/conditions")[2], "ResolvedRefs=False InvalidCertificateRef");
    let status = &world.0[1]["status"];
    assert_eq!(
        (&status["addresses"][0]["value"], &status["listeners"][0]["attachedRoutes"]),
        (&json!("192.0.2.1"), &json!(1))
    );
    assert_eq!(status["conditions"][0]["observedGeneration"], 3);
}

#[test]
fn grpc_methods_are_paths() {
    let matching =
        |method: Value, service: &str| json!({"matches": [{"method": method}], "backendRefs": to(service)});
    let rules = json!([
        matching(json!({"service": "a.B", "method": "Get"}), "both"),
        matching(json!({"service": "a.B"}), "service"),
        matching(json!({"method": "Get"}), "method"),
        matching(json!({"type": "RegularExpression", "service": "x[.].*", "method": "Li.+"}), "like")
    ]);
    let mut one = route("r", &[], rules);
    one["kind"] = json!("GRPCRoute");
    let plan = World::new([gateway(json!([plain("l", None)])), one]).plan();
    let answers = ["a/a.B/Get", "a/a.B/Put", "a/c.D/Get", "a/c.D/Put", "a/x.Y/Put", "a/x.Y/List"];
    let expected = ["both", "service", "method", "-", "-", "like"];
    assert_eq!(answers.map(|call| ask(&plan, Method::POST, call)), expected);
}

#[test]
fn weights_are_shares() {
    let refs = json!([{"name": "a", "port": 80, "weight": 9}, {"name": "b", "port": 80}, {"name": "c", "port": 80, "weight": 0}]);
    let plan =
        World::new([gateway(json!([plain("l", None)])), route("r", &[], json!([{"backendRefs": refs}]))])
            .plan();
    let (a, b) = (Cell::new(0), Cell::new(0));
    for _ in 0..1000 {
        let counter = if ask(&plan, Method::GET, "x/") == "a" { &a } else { &b };
        counter.set(counter.get() + 1);
    }
    assert!((890..=910).contains(&a.get()) && a.get() + b.get() == 1000, "{a:?} {b:?}");
}

/// The table in the API's documentation.
#[test]
fn prefixes_are_replaced_by_whole_elements() {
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
        assert_eq!(PathEdit::Prefix(other.into()).apply(path, prefix), expected, "{path} {prefix} {other}");
    }
}

#[test]
fn redirects_keep_what_they_do_not_change() {
    let origin = Origin { scheme: "http", host: "a.test", port: 8080 };
    for (redirect, location) in [
        (json!({"scheme": "https"}), "https://a.test/x/y?q=1"),
        (json!({"scheme": "https", "port": 8443}), "https://a.test:8443/x/y?q=1"),
        (json!({"hostname": "b.test"}), "http://b.test:8080/x/y?q=1"),
        (json!({"port": 80, "path": {"replaceFullPath": "/z"}}), "http://a.test/z?q=1"),
        (json!({"port": 80, "path": {"replacePrefixMatch": "/z"}}), "http://a.test/z/y?q=1"),
    ] {
        let made = Redirect::of(&read(&redirect)).unwrap();
        assert_eq!(made.location(origin, &"/x/y?q=1".parse().unwrap(), "/x"), location, "{redirect}");
    }
    assert!(Redirect::of(&read(&json!({"statusCode": 200}))).is_err());
}

#[test]
fn definitions_name_what_is_read() {
    let names: Vec<_> =
        definitions().iter().map(|one| one["metadata"]["name"].as_str().unwrap().to_owned()).collect();
    let plurals = ["gatewayclasses", "gateways", "httproutes", "grpcroutes", "referencegrants"];
    assert_eq!(names, plurals.map(|plural| format!("{plural}.gateway.networking.k8s.io")));
}

#[test]
fn what_cannot_be_checked_does_not_fall_through_to_a_wider_rule() {
    let is_closed = |world: &World, door: &Door, host: &str, path: &str| {
        let asked = Asked { host, path, query: "", method: &Method::GET, headers: &HeaderMap::new() };
        world.plan().tables.find(door, "shop", &asked).unwrap().action.target().is_none()
    };
    let (wide, admin) =
        (route("wide", &[], json!([{"backendRefs": to("web")}])), json!([{"path": {"value": "/admin"}}]));
    let filter =
        json!([{"type": "ExtensionRef", "extensionRef": {"group": "a.test", "kind": "Auth", "name": "a"}}]);
    let filtered = route("r", &[], json!([{"matches": admin, "filters": filter, "backendRefs": to("web")}]));
    let mut annotated = route("r", &[], json!([{"matches": admin, "backendRefs": to("web")}]));
    annotated["metadata"]["annotations"] = json!({"konghq.com/plugins": "key-auth"});
    let door = Door { gateway: None, port: 80, is_encrypted: false };
    for guarded in [filtered, annotated] {
        let mut world = World::new([gateway(json!([plain("l", None)])), wide.clone(), guarded]);
        let closed = ["/admin/x", "/x/../admin", "/x"].map(|path| is_closed(&world, &door, "a.test", path));
        assert_eq!(closed, [true, true, false]);
        world.settle();
        assert_eq!(world.said("r", "/parents/0/conditions")[0], "Accepted=False UnsupportedValue");
    }
    let mut mutual = gateway(json!([{"name": "l", "port": 443, "protocol": "HTTPS", "hostname": "a.test"}]));
    mutual["spec"]["tls"] = json!({"frontend": {"default": {"validation": {"caCertificateRefs": []}}}});
    let mut world = World::new([mutual, wide]);
    assert!(is_closed(&world, &Door { gateway: None, port: 443, is_encrypted: true }, "a.test", "/"));
    world.settle();
    assert_eq!(world.said("g", "/listeners/0/conditions")[0], "Accepted=False UnsupportedValue");
}
