mod aliases;
mod restrictions;

use std::collections::BTreeMap;
use std::sync::Arc;

use http::{HeaderMap, Method};
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::api::networking::v1::Ingress;
use k8s_openapi::jiff::Timestamp;
use kube_ctrl_informer::Key;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::claim::SHARE_HOSTS_ANNOTATION;
use super::{HostOwners, ingress_claims};
use crate::annotations::reader::NGINX_PREFIX;
use crate::config::Config;
use crate::protocol::listener_key::{ListenerKey, SharedListenerPorts, SocketProtocol};
use crate::resources::gateway_api::{GatewayApiObject, HttpRouteSpec};
use crate::resources::ingress_class::served_ingresses;
use crate::resources::service::ServiceWithSlices;
use crate::routing::gateway::{
    GatewayDesiredState, GatewayReconcileInput, GatewayRoute, GatewayRoutingTables, RegexCache, Replicas,
    RequestAttributes, build_plan,
};
use crate::routing::route_match::{GatewayMatch, IngressMatch, RouteMatch};
use crate::routing::routes::Routes;
use crate::routing::secrets::CertificateCache;

fn from_json<T: DeserializeOwned>(value: &Value) -> Arc<T> {
    Arc::new(serde_json::from_value(value.clone()).unwrap())
}

fn object(kind: &str, namespace: &str, spec: Value) -> Value {
    json!({"kind": kind, "metadata": {"name": "web", "namespace": namespace}, "spec": spec})
}

/// Builds an Ingress for `host/path`, or for a host without paths, that uses the namespace's certificate.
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

/// Builds a Gateway that listens on ports 80 and 443, for any host.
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

fn with_invalid_allowlist(ingress: Value) -> Value {
    annotated(ingress, &format!("{NGINX_PREFIX}allowlist-source-range"), "none")
}

fn find_service(_: &str, _: &str) -> ServiceWithSlices {
    let service = json!({"spec": {"ports": [{"port": 80}]}});
    ServiceWithSlices { service: Some(from_json(&service)), slices: Vec::new() }
}

struct HostOwnershipFixture {
    tables: GatewayRoutingTables,
    routes: Routes,
    owners: Arc<HostOwners>,
    /// Maps each certificate's DER bytes to its namespace.
    certificates: BTreeMap<Vec<u8>, String>,
}

impl HostOwnershipFixture {
    /// Builds the routing state for `objects`, which are given oldest first.
    fn new<const N: usize>(mut objects: [Value; N]) -> Self {
        let mut secrets = BTreeMap::<String, Arc<Secret>>::new();
        let mut certificates = BTreeMap::new();
        for (second, object) in objects.iter_mut().enumerate() {
            object["metadata"]["creationTimestamp"] = format!("2026-01-01T00:00:0{second}Z").into();
            let namespace = object["metadata"]["namespace"].as_str().unwrap().to_owned();
            let generated = rcgen::generate_simple_self_signed([namespace.clone()]).unwrap();
            let [cert, key] = [generated.cert.pem(), generated.signing_key.serialize_pem()]
                .map(|pem| k8s_openapi::ByteString(pem.into()));
            secrets.insert(namespace.clone(), from_json(&json!({"data": {"tls.crt": cert, "tls.key": key}})));
            certificates.insert(generated.cert.der().to_vec(), namespace);
        }
        let secret = |key: &Key| secrets.get(&key.namespace).cloned();
        let ingresses = served_ingresses(
            &objects_of_kind::<Ingress>(&objects, "Ingress"),
            &[],
            &Config { classless: true, ..Config::default() },
        );
        let mut plan = plan_gateways(&objects, &secret);
        plan.claims.extend(ingresses.iter().flat_map(|ingress| ingress_claims(ingress)));
        plan.certificates.extend(CertificateCache::default().for_ingresses(&ingresses, &secret));
        let owners = Arc::new(HostOwners::new(plan.claims, plan.certificates).with_aliases(&ingresses));
        let routes = Routes::build(&ingresses, &find_service, &|_, _| None).0.with_owners(owners.clone());
        Self { tables: plan.tables, routes, owners, certificates }
    }

    /// Returns the Service that `host/path` is routed to on the shared port 80, with a `!` for each Ingress
    /// whose access rules apply.
    fn route(&self, address: &str) -> String {
        self.route_on(&ListenerKey { gateway: None, port: 80, protocol: SocketProtocol::Http }, address)
    }

    fn route_on(&self, listener_key: &ListenerKey, address: &str) -> String {
        let (host, path) = address.split_at(address.find('/').unwrap());
        let request = RequestAttributes {
            host,
            server_name: None,
            path,
            query: "",
            method: &Method::GET,
            headers: &HeaderMap::new(),
        };
        let description = match RouteMatch::find(&self.tables, &self.routes, listener_key, &request) {
            Some(RouteMatch::Gateway(GatewayMatch { rule, guards })) => {
                format!("{}{}", rule.backend().unwrap().name, "!".repeat(guards.len()))
            }
            Some(RouteMatch::Ingress(IngressMatch { target, guards, .. })) => {
                format!("{}{}", target.backend.name, "!".repeat(guards.len()))
            }
            Some(RouteMatch::Redirect(host)) => format!("redirect to {host}"),
            None => "404".to_owned(),
        };
        description.replace(":80", "")
    }

    fn certificate(&self, host: &str) -> &str {
        self.owners.certificate(host).map_or("default", |key| &self.certificates[key.cert[0].as_ref()])
    }

    /// Returns the objects that get a `HostConflict` Event, as `Kind namespace`.
    fn conflicted_objects(&self) -> Vec<String> {
        let conflicts = self.owners.conflicts().into_iter();
        let mut losers: Vec<_> = conflicts
            .map(|(about, _)| format!("{} {}", about.kind.unwrap(), about.namespace.unwrap()))
            .collect();
        losers.sort();
        losers.dedup();
        losers
    }
}

fn objects_of_kind<T: DeserializeOwned>(objects: &[Value], kind: &str) -> Vec<Arc<T>> {
    objects.iter().filter(|object| object["kind"] == kind).map(from_json).collect()
}

fn plan_gateways(objects: &[Value], secret: &dyn Fn(&Key) -> Option<Arc<Secret>>) -> GatewayDesiredState {
    build_plan(&GatewayReconcileInput {
        controller: "ours",
        addresses: &[],
        ports: SharedListenerPorts { http: Some(80), https: Some(443) },
        dedicated_addresses: true,
        dedicated_ports: 512,
        namespace_bytes: 1 << 20,
        replicas: Replicas { is_open: &|_| false, confirmed: &[].into(), peers: None },
        now: Timestamp::UNIX_EPOCH,
        classes: vec![from_json(&json!({"metadata": {"name": "ours"}, "spec": {"controllerName": "ours"}}))],
        gateways: objects_of_kind(objects, "Gateway"),
        routes: objects_of_kind::<GatewayApiObject<HttpRouteSpec>>(objects, "HTTPRoute")
            .iter()
            .map(|route| GatewayRoute::from(&**route))
            .collect(),
        grants: Vec::new(),
        tls_policies: Vec::new(),
        listener_sets: Vec::new(),
        ca_bundle: &|_| None,
        labels: &|_| BTreeMap::new(),
        find: &find_service,
        pattern: &|text| RegexCache::default().get(text),
        certificate: &|key| CertificateCache::default().get(key, secret(key).as_deref()),
    })
}

#[test]
fn wildcard_route_never_takes_over_ingress_hosts() {
    for hostnames in [&[][..], &["*.test"]] {
        let bank = ingress("bank", "bank.test/app");
        let team = [gateway("team"), route("team", hostnames)];
        let [gateway, route] = team.clone();
        for proxy in [
            HostOwnershipFixture::new([bank.clone(), gateway.clone(), route.clone()]),
            HostOwnershipFixture::new([gateway, route, bank]),
        ] {
            let answers =
                ["bank.test/app", "bank.test/other", "free.test/"].map(|address| proxy.route(address));
            assert_eq!(answers, ["bank/web", "404", "team/routed"]);
            assert_eq!(["bank.test", "free.test"].map(|host| proxy.certificate(host)), ["bank", "team"]);
            assert_eq!(proxy.conflicted_objects(), ["Gateway team", "HTTPRoute team"]);
            let own = ListenerKey {
                gateway: Some(Key::new("team", "web")),
                port: 80,
                protocol: SocketProtocol::Http,
            };
            assert_eq!(proxy.route_on(&own, "bank.test/app"), "team/routed");
        }
    }
}

#[test]
fn host_ownership_goes_to_oldest_ingress_or_gateway() {
    let host = &["a.test"][..];
    let bank = || ingress("bank", "a.test/");
    let ingress_loses = &["Ingress bank"][..];
    let route_loses = &["Gateway team", "HTTPRoute team"][..];
    for (proxy, winner, losers) in [
        (HostOwnershipFixture::new([bank(), gateway("team"), route("team", host)]), "bank/web", route_loses),
        (HostOwnershipFixture::new([gateway("team"), bank(), route("team", host)]), "bank/web", route_loses),
        (HostOwnershipFixture::new([route("team", host), bank(), gateway("team")]), "bank/web", route_loses),
        (
            HostOwnershipFixture::new([gateway("team"), route("team", host), bank()]),
            "team/routed",
            ingress_loses,
        ),
        (
            HostOwnershipFixture::new([ingress("team", "a.test/"), ingress("bank", "a.test/login")]),
            "team/web",
            ingress_loses,
        ),
        (
            HostOwnershipFixture::new([
                gateway("team"),
                gateway("bank"),
                route("bank", host),
                route("team", host),
            ]),
            "bank/routed",
            route_loses,
        ),
    ] {
        assert_eq!(proxy.route("a.test/login"), winner);
        assert_eq!(proxy.certificate("a.test"), &winner[..4]);
        assert_eq!(proxy.conflicted_objects(), losers);
    }
}

#[test]
fn older_default_backend_wins_over_newer_catch_all_route() {
    let proxy = HostOwnershipFixture::new([gateway("team"), default_backend("bank"), route("team", &[])]);
    assert_eq!((proxy.route("x.test/").as_str(), proxy.certificate("x.test")), ("bank/web", "default"));
    assert_eq!(proxy.conflicted_objects(), ["Gateway team", "HTTPRoute team"]);
}

#[test]
fn newer_ingress_gets_only_paths_unmatched_by_host_owner() {
    let proxy = HostOwnershipFixture::new([
        ingress("bank", "a.test/app"),
        with_invalid_allowlist(ingress("team", "a.test/")),
    ]);
    let answers = ["a.test/app", "a.test/app/../x", "a.test/other"].map(|address| proxy.route(address));
    assert_eq!(answers, ["bank/web", "bank/web", "team/web!"]);
}

#[test]
fn catch_all_ingress_skips_hosts_of_other_namespaces() {
    for catch_all in [default_backend("team"), ingress("team", "/"), ingress("team", "*.test/")] {
        let proxy = HostOwnershipFixture::new([
            catch_all,
            ingress("bank", "bank.test/app"),
            ingress("team", "team.test/app"),
        ]);
        let answers =
            ["bank.test/other", "team.test/other", "free.test/"].map(|address| proxy.route(address));
        assert_eq!(answers, ["404", "team/web", "team/web"]);
        assert_eq!(proxy.conflicted_objects(), ["Ingress team"]);
    }
}

#[test]
fn ingresses_without_host_are_merged_by_path() {
    let proxy = HostOwnershipFixture::new([ingress("bank", "/"), ingress("team", "/team")]);
    assert_eq!(["x.test/", "x.test/team"].map(|address| proxy.route(address)), ["bank/web", "team/web"]);
    assert!(proxy.conflicted_objects().is_empty());
}

#[test]
fn annotations_from_other_namespace_do_not_affect_host_owner() {
    let mut by_string = ingress("team", "a.test/log");
    by_string["spec"]["rules"][0]["http"]["paths"][0]["pathType"] = "ImplementationSpecific".into();
    for other in
        [ingress("team", "a.test"), ingress("team", "a.test/(.*)"), by_string, ingress("team", "*.test")]
    {
        for (name, value) in
            [("allowlist-source-range", "none"), ("force-ssl-redirect", "true"), ("canary", "true")]
        {
            let other = annotated(other.clone(), &format!("{NGINX_PREFIX}{name}"), value);
            let proxy = HostOwnershipFixture::new([ingress("bank", "a.test/"), other]);
            assert_eq!(proxy.route("a.test/login"), "bank/web");

            // A canary claims no host, so it conflicts with nothing.
            let conflicts: &[&str] = if name == "canary" { &[] } else { &["Ingress team"] };
            assert_eq!(proxy.conflicted_objects(), conflicts, "{name}");
        }
    }
}

#[test]
fn host_owner_ingress_without_paths_restricts_access_to_whole_host() {
    let proxy = HostOwnershipFixture::new([
        with_invalid_allowlist(ingress("bank", "a.test")),
        ingress("bank", "a.test/own"),
        ingress("team", "a.test/"),
    ]);
    assert_eq!(["a.test/own", "a.test/x"].map(|address| proxy.route(address)), ["bank/web!", "team/web!"]);
}

#[test]
fn host_certificate_comes_only_from_owner() {
    let mut plain = ingress("bank", "a.test/");
    plain["spec"]["tls"] = json!([]);
    let mut tls_only = ingress("team", "team.example/");
    tls_only["spec"]["tls"][0]["hosts"] = json!(["a.test"]);
    let lending = annotated(ingress("team", "*.test/"), SHARE_HOSTS_ANNOTATION, "*");
    for other in [tls_only, ingress("team", "*.test/"), lending, gateway("team")] {
        assert_eq!(HostOwnershipFixture::new([plain.clone(), other]).certificate("a.test"), "default");
    }
    let proxy = HostOwnershipFixture::new([ingress("team", "*.test/")]);
    assert_eq!(["a.test", "a.b.test"].map(|host| proxy.certificate(host)), ["team", "default"]);
}

#[test]
fn share_hosts_annotation_shares_paths_and_wildcard_certificate() {
    for (list, answer, certificate) in
        [("x, team", "team/web", "bank"), ("*", "team/web", "bank"), ("x", "bank/web", "default")]
    {
        let owner = |address| annotated(ingress("bank", address), SHARE_HOSTS_ANNOTATION, list);
        let proxy = HostOwnershipFixture::new([
            owner("a.test/"),
            annotated(ingress("team", "a.test/team"), SHARE_HOSTS_ANNOTATION, "*"),
        ]);
        assert_eq!(
            (proxy.route("a.test/team").as_str(), proxy.conflicted_objects().is_empty()),
            (answer, list != "x")
        );
        let mut plain = ingress("team", "a.test/");
        plain["spec"]["tls"] = json!([]);
        assert_eq!(HostOwnershipFixture::new([owner("*.test/"), plain]).certificate("a.test"), certificate);
    }
}

#[test]
fn access_rules_of_implementation_specific_path_match_string_prefix() {
    for (kind, expected) in [("ImplementationSpecific", "bank/web!"), ("Prefix", "bank/web")] {
        let mut admin = with_invalid_allowlist(ingress("bank", "a.test/admin"));
        admin["spec"]["rules"][0]["http"]["paths"][0]["pathType"] = kind.into();
        let proxy = HostOwnershipFixture::new([
            ingress("bank", "a.test/"),
            admin,
            ingress("bank", "a.test/admin-help"),
        ]);
        assert_eq!(
            ["a.test/admin.php", "a.test//admin.php"].map(|address| proxy.route(address)),
            [expected; 2]
        );
        let others =
            ["a.test/admin/x", "a.test/admin-help", "a.test/adm"].map(|address| proxy.route(address));
        assert_eq!(others, ["bank/web!", "bank/web", "bank/web"]);
    }
}

#[test]
fn app_root_stays_within_host_ownership() {
    let with_app_root = |ingress| annotated(ingress, &format!("{NGINX_PREFIX}app-root"), "/app");
    for address in ["a.test/app", "*.test/app", "/app"] {
        let fixture =
            HostOwnershipFixture::new([ingress("shop", "a.test/"), with_app_root(ingress("other", address))]);
        assert_eq!(fixture.route("a.test/"), "shop/web");
    }

    let owner = with_app_root(ingress("shop", "a.test/app"));
    let fixture = HostOwnershipFixture::new([owner, with_invalid_allowlist(ingress("other", "a.test/"))]);
    assert_eq!(fixture.route("a.test/"), "shop/web");
}
