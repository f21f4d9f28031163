use std::collections::BTreeMap;
use std::sync::Arc;

use http::{HeaderMap, Method};
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::api::networking::v1::Ingress;
use k8s_openapi::jiff::Timestamp;
use kube_ctrl_informer::Key;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::claim::SHARE_WITH;
use super::{Owners, ingress_claims};
use crate::access::NGINX;
use crate::forward::Taker;
use crate::gateway::{Asked, Door, HttpRouteSpec, Object, Patterns, Plan, Ports, Route, Scene, Tables, plan};
use crate::routes::served;
use crate::secrets::Read;
use crate::{Config, Found, Routes};

fn read<T: DeserializeOwned>(value: &Value) -> Arc<T> {
    Arc::new(serde_json::from_value(value.clone()).unwrap())
}

fn object(kind: &str, namespace: &str, spec: Value) -> Value {
    json!({"kind": kind, "metadata": {"name": "web", "namespace": namespace}, "spec": spec})
}

/// An Ingress for `host/path`, or for the host alone, with the namespace's certificate.
fn ingress(namespace: &str, address: &str) -> Value {
    let (host, path) = address.split_at(address.find('/').unwrap_or(address.len()));
    let paths = json!([{"path": path, "pathType": "Prefix", "backend": backend()}]);
    let rule = json!({"host": host, "http": (!path.is_empty()).then(|| json!({"paths": paths}))});
    object("Ingress", namespace, json!({"rules": [rule], "tls": [{"secretName": "cert"}]}))
}

fn backend() -> Value {
    json!({"service": {"name": "web", "port": {"number": 80}}})
}

fn default_backend(namespace: &str) -> Value {
    object("Ingress", namespace, json!({"defaultBackend": backend()}))
}

/// A Gateway on both shared ports, for any host.
fn gateway(namespace: &str) -> Value {
    let listeners = json!([{"name": "http", "port": 80, "protocol": "HTTP", "allowedRoutes": {"namespaces": {"from": "All"}}},
        {"name": "https", "port": 443, "protocol": "HTTPS", "tls": {"certificateRefs": [{"name": "cert"}]}}]);
    object("Gateway", namespace, json!({"gatewayClassName": "ours", "listeners": listeners}))
}

fn route(namespace: &str, hostnames: &[&str]) -> Value {
    let rules = json!([{"backendRefs": [{"name": "routed", "port": 80}]}]);
    object(
        "HTTPRoute",
        namespace,
        json!({"parentRefs": [{"name": "web"}], "hostnames": hostnames, "rules": rules}),
    )
}

fn annotated(mut object: Value, key: &str, value: &str) -> Value {
    object["metadata"]["annotations"][key] = value.into();
    object
}

fn closed(ingress: Value) -> Value {
    annotated(ingress, &format!("{NGINX}allowlist-source-range"), "none")
}

fn find(_: &str, _: &str) -> Found {
    (Some(read(&json!({"spec": {"ports": [{"port": 80}]}}))), Vec::new())
}

struct Proxy {
    tables: Tables,
    routes: Routes,
    owners: Arc<Owners>,
    /// The namespace of each certificate.
    certificates: BTreeMap<Vec<u8>, String>,
}

impl Proxy {
    /// Serves objects that were created in this order.
    fn new<const N: usize>(mut objects: [Value; N]) -> Self {
        let (mut secrets, mut certificates) = (BTreeMap::<String, Arc<Secret>>::new(), BTreeMap::new());
        for (second, object) in objects.iter_mut().enumerate() {
            object["metadata"]["creationTimestamp"] = format!("2026-01-01T00:00:0{second}Z").into();
            let namespace = object["metadata"]["namespace"].as_str().unwrap().to_owned();
            let made = rcgen::generate_simple_self_signed([namespace.clone()]).unwrap();
            let [cert, key] = [made.cert.pem(), made.signing_key.serialize_pem()]
                .map(|pem| k8s_openapi::ByteString(pem.into()));
            secrets.insert(namespace.clone(), read(&json!({"data": {"tls.crt": cert, "tls.key": key}})));
            certificates.insert(made.cert.der().to_vec(), namespace);
        }
        let secret = |key: &Key| secrets.get(&key.namespace).cloned();
        let ingresses = served(
            &all::<Ingress>(&objects, "Ingress"),
            &[],
            &Config { classless: true, ..Config::default() },
        );
        let mut plan = gateways(&objects, &secret);
        plan.claims.extend(ingresses.iter().flat_map(|ingress| ingress_claims(ingress)));
        plan.certificates.extend(Read::default().hosts(&ingresses, &secret));
        let owners = Arc::new(Owners::new(plan.claims, plan.certificates));
        let routes = Routes::build(&ingresses, &find, &|_, _| None).0.owned_by(owners.clone());
        Self { tables: plan.tables, routes, owners, certificates }
    }

    /// The Service that gets `host/path` on the shared port 80, and a `!` for each guard on the way.
    fn ask(&self, address: &str) -> String {
        self.ask_at(&Door { gateway: None, port: 80, is_encrypted: false }, address)
    }

    fn ask_at(&self, door: &Door, address: &str) -> String {
        let (host, path) = address.split_at(address.find('/').unwrap());
        let asked = Asked { host, path, query: "", method: &Method::GET, headers: &HeaderMap::new() };
        let shown = match Taker::find(&self.tables, &self.routes, door, &asked) {
            Some(Taker::Gateway(rule)) => rule.backend().unwrap().name.clone(),
            Some(Taker::Ingress(target, guards)) => {
                format!("{}{}", target.backend.name, "!".repeat(guards.len()))
            }
            None => "404".to_owned(),
        };
        shown.replace(":80", "")
    }

    fn certificate(&self, host: &str) -> &str {
        self.owners.certificate(host).map_or("default", |key| &self.certificates[key.cert[0].as_ref()])
    }

    /// The objects that get an event, as `Kind namespace`.
    fn losers(&self) -> Vec<String> {
        let conflicts = self.owners.conflicts().into_iter();
        let mut losers: Vec<_> = conflicts
            .map(|(about, _)| format!("{} {}", about.kind.unwrap(), about.namespace.unwrap()))
            .collect();
        losers.sort();
        losers.dedup();
        losers
    }
}

fn all<T: DeserializeOwned>(objects: &[Value], kind: &str) -> Vec<Arc<T>> {
    objects.iter().filter(|object| object["kind"] == kind).map(read).collect()
}

fn gateways(objects: &[Value], secret: &dyn Fn(&Key) -> Option<Arc<Secret>>) -> Plan {
    plan(&Scene {
        controller: "ours",
        addresses: &[],
        ports: Ports { http: Some(80), https: Some(443) },
        has_fronts: true,
        now: Timestamp::UNIX_EPOCH,
        classes: vec![read(&json!({"metadata": {"name": "ours"}, "spec": {"controllerName": "ours"}}))],
        gateways: all(objects, "Gateway"),
        routes: all::<Object<HttpRouteSpec>>(objects, "HTTPRoute")
            .iter()
            .map(|route| Route::from(&**route))
            .collect(),
        grants: Vec::new(),
        labels: &|_| BTreeMap::new(),
        find: &find,
        pattern: &|text| Patterns::default().get(text),
        certificate: &|key| Read::default().one(key, &*secret(key)?),
    })
}

#[test]
fn route_without_exact_host_leaves_ingress_hosts_alone_whatever_its_age() {
    for hostnames in [&[][..], &["*.test"]] {
        let (bank, team) = (ingress("bank", "bank.test/app"), [gateway("team"), route("team", hostnames)]);
        let [gateway, route] = team.clone();
        for proxy in
            [Proxy::new([bank.clone(), gateway.clone(), route.clone()]), Proxy::new([gateway, route, bank])]
        {
            let answers =
                ["bank.test/app", "bank.test/other", "free.test/"].map(|address| proxy.ask(address));
            assert_eq!(answers, ["bank/web", "404", "team/routed"]);
            assert_eq!(["bank.test", "free.test"].map(|host| proxy.certificate(host)), ["bank", "team"]);
            assert_eq!(proxy.losers(), ["Gateway team", "HTTPRoute team"]);
            let own = Door { gateway: Some(Key::new("team", "web")), port: 80, is_encrypted: false };
            assert_eq!(proxy.ask_at(&own, "bank.test/app"), "team/routed");
        }
    }
}

#[test]
fn older_object_keeps_its_host_across_ingresses_and_gateways() {
    let (host, bank) = (&["a.test"][..], || ingress("bank", "a.test/"));
    let (ingress_loses, route_loses) = (&["Ingress bank"][..], &["Gateway team", "HTTPRoute team"][..]);
    for (proxy, winner, losers) in [
        (Proxy::new([bank(), gateway("team"), route("team", host)]), "bank/web", route_loses),
        (Proxy::new([gateway("team"), bank(), route("team", host)]), "bank/web", route_loses),
        (Proxy::new([route("team", host), bank(), gateway("team")]), "bank/web", route_loses),
        (Proxy::new([gateway("team"), route("team", host), bank()]), "team/routed", ingress_loses),
        (
            Proxy::new([ingress("team", "a.test/"), ingress("bank", "a.test/login")]),
            "team/web",
            ingress_loses,
        ),
        (
            Proxy::new([gateway("team"), gateway("bank"), route("bank", host), route("team", host)]),
            "bank/routed",
            route_loses,
        ),
    ] {
        assert_eq!(proxy.ask("a.test/login"), winner);
        assert_eq!(proxy.certificate("a.test"), &winner[..4]);
        assert_eq!(proxy.losers(), losers);
    }
}

#[test]
fn older_default_backend_keeps_unnamed_hosts_from_a_new_route() {
    let proxy = Proxy::new([gateway("team"), default_backend("bank"), route("team", &[])]);
    assert_eq!((proxy.ask("x.test/").as_str(), proxy.certificate("x.test")), ("bank/web", "default"));
    assert_eq!(proxy.losers(), ["Gateway team", "HTTPRoute team"]);
}

#[test]
fn newer_ingress_gets_only_paths_that_the_owner_does_not_match() {
    let proxy = Proxy::new([ingress("bank", "a.test/app"), closed(ingress("team", "a.test/"))]);
    let answers = ["a.test/app", "a.test/app/../x", "a.test/other"].map(|address| proxy.ask(address));
    assert_eq!(answers, ["bank/web", "bank/web", "team/web!"]);
}

#[test]
fn catch_all_ingresses_apply_only_to_hosts_of_their_namespace() {
    for catch_all in [default_backend("team"), ingress("team", "/"), ingress("team", "*.test/")] {
        let proxy =
            Proxy::new([catch_all, ingress("bank", "bank.test/app"), ingress("team", "team.test/app")]);
        let answers = ["bank.test/other", "team.test/other", "free.test/"].map(|address| proxy.ask(address));
        assert_eq!(answers, ["404", "team/web", "team/web"]);
        assert_eq!(proxy.losers(), ["Ingress team"]);
    }
}

#[test]
fn ingresses_without_a_host_are_merged_by_path() {
    let proxy = Proxy::new([ingress("bank", "/"), ingress("team", "/team")]);
    assert_eq!(["x.test/", "x.test/team"].map(|address| proxy.ask(address)), ["bank/web", "team/web"]);
    assert!(proxy.losers().is_empty());
}

#[test]
fn annotations_of_a_newer_namespace_do_not_reach_the_owner() {
    let mut by_string = ingress("team", "a.test/log");
    by_string["spec"]["rules"][0]["http"]["paths"][0]["pathType"] = "ImplementationSpecific".into();
    for other in
        [ingress("team", "a.test"), ingress("team", "a.test/(.*)"), by_string, ingress("team", "*.test")]
    {
        for (name, value) in
            [("allowlist-source-range", "none"), ("force-ssl-redirect", "true"), ("canary", "true")]
        {
            let other = annotated(other.clone(), &format!("{NGINX}{name}"), value);
            let proxy = Proxy::new([ingress("bank", "a.test/"), other]);
            assert_eq!(
                (proxy.ask("a.test/login").as_str(), proxy.losers()),
                ("bank/web", vec!["Ingress team".into()])
            );
        }
    }
}

#[test]
fn owner_without_paths_guards_its_whole_host() {
    let proxy = Proxy::new([
        closed(ingress("bank", "a.test")),
        ingress("bank", "a.test/own"),
        ingress("team", "a.test/"),
    ]);
    assert_eq!(["a.test/own", "a.test/x"].map(|address| proxy.ask(address)), ["bank/web!", "team/web!"]);
}

#[test]
fn certificates_come_only_from_the_owner() {
    let mut plain = ingress("bank", "a.test/");
    plain["spec"]["tls"] = json!([]);
    let mut tls_only = ingress("team", "team.example/");
    tls_only["spec"]["tls"][0]["hosts"] = json!(["a.test"]);
    let lending = annotated(ingress("team", "*.test/"), SHARE_WITH, "*");
    for other in [tls_only, ingress("team", "*.test/"), lending, gateway("team")] {
        assert_eq!(Proxy::new([plain.clone(), other]).certificate("a.test"), "default");
    }
    let proxy = Proxy::new([ingress("team", "*.test/")]);
    assert_eq!(["a.test", "a.b.test"].map(|host| proxy.certificate(host)), ["team", "default"]);
}

#[test]
fn owner_can_share_its_hosts_and_its_wildcard_certificate() {
    for (list, answer, certificate) in
        [("x, team", "team/web", "bank"), ("*", "team/web", "bank"), ("x", "bank/web", "default")]
    {
        let owner = |address| annotated(ingress("bank", address), SHARE_WITH, list);
        let proxy =
            Proxy::new([owner("a.test/"), annotated(ingress("team", "a.test/team"), SHARE_WITH, "*")]);
        assert_eq!((proxy.ask("a.test/team").as_str(), proxy.losers().is_empty()), (answer, list != "x"));
        let mut plain = ingress("team", "a.test/");
        plain["spec"]["tls"] = json!([]);
        assert_eq!(Proxy::new([owner("*.test/"), plain]).certificate("a.test"), certificate);
    }
}

#[test]
fn guard_of_implementation_specific_path_covers_longer_names() {
    for (kind, expected) in [("ImplementationSpecific", "bank/web!"), ("Prefix", "bank/web")] {
        let mut admin = closed(ingress("bank", "a.test/admin"));
        admin["spec"]["rules"][0]["http"]["paths"][0]["pathType"] = kind.into();
        let proxy = Proxy::new([ingress("bank", "a.test/"), admin, ingress("bank", "a.test/admin-help")]);
        assert_eq!(
            ["a.test/admin.php", "a.test//admin.php"].map(|address| proxy.ask(address)),
            [expected; 2]
        );
        let others = ["a.test/admin/x", "a.test/admin-help", "a.test/adm"].map(|address| proxy.ask(address));
        assert_eq!(others, ["bank/web!", "bank/web", "bank/web"]);
    }
}
