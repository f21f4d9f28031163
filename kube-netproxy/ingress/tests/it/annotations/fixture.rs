//! A proxy for several Ingresses, each with a Service of its own name.

use super::*;
use crate::gateways::object;

pub(super) struct IngressesFixture {
    pub(super) cluster: FakeApiServer,
    pub(super) http: SocketAddr,
    pub(super) https: SocketAddr,
    _shutdown: DropGuard,
}

/// Builds an Ingress that routes `a.test` and `path` to the Service `name`.
pub(super) fn ingress(name: &str, path: &str, annotations: &[(&str, &str)]) -> Value {
    let backend = json!({"service": {"name": name, "port": {"number": 80}}});
    let paths = json!([{"path": path, "pathType": "Prefix", "backend": backend}]);
    let mut ingress = json!({"metadata": metadata(name), "spec": {"rules": [{"host": "a.test", "http": {"paths": paths}}]}});
    for (key, value) in annotations {
        ingress["metadata"]["annotations"][format!("nginx.ingress.kubernetes.io/{key}")] = json!(value);
    }
    ingress
}

/// Asserts that a response contains all of `parts`.
#[track_caller]
pub(super) fn assert_contains(response: &str, parts: &[&str]) {
    assert!(parts.iter().all(|part| response.contains(part)), "{parts:?} in {response}");
}

impl IngressesFixture {
    /// Starts a proxy that believes the `X-Forwarded-For` of its clients.
    pub(super) async fn start(ingresses: &[(Value, SocketAddr)]) -> Self {
        Self::start_with_secrets(ingresses, Vec::new()).await
    }

    /// Starts a proxy that also watches Secrets, each by its name.
    pub(super) async fn start_with_secrets(ingresses: &[(Value, SocketAddr)], secrets: Vec<Value>) -> Self {
        Self::start_with_routes(ingresses, secrets, Vec::new()).await
    }

    /// Also serves HTTPRoutes of the Gateway `g`, whose HTTPS listener needs the Secret `cert`.
    pub(super) async fn start_with_routes(
        ingresses: &[(Value, SocketAddr)],
        secrets: Vec<Value>,
        routes: Vec<Value>,
    ) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let http = listener.local_addr().unwrap();
        let tls_listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let https = tls_listener.local_addr().unwrap();

        let gateways = !routes.is_empty();
        let class = object("GatewayClass", "ours", json!({"controllerName": Config::default().controller}));
        let listeners = json!([{"name": "http", "port": http.port(), "protocol": "HTTP"},
            {"name": "https", "port": https.port(), "protocol": "HTTPS", "tls": {"certificateRefs": [{"name": "cert"}]}}]);
        let gateway = object("Gateway", "g", json!({"gatewayClassName": "ours", "listeners": listeners}));

        let name = |ingress: &Value| ingress["metadata"]["name"].as_str().unwrap().to_owned();
        let services = ingresses
            .iter()
            .map(|(it, _)| json!({"metadata": metadata(&name(it)), "spec": {"ports": [{"port": 80}]}}));
        let cluster = FakeApiServer::new([
            ("/ingresses", ingresses.iter().map(|(ingress, _)| ingress.clone()).collect()),
            ("/services", services.collect()),
            ("/endpointslices", ingresses.iter().map(|(it, endpoint)| slice(&name(it), *endpoint)).collect()),
            ("/secrets", secrets),
            ("/gatewayclasses", vec![class]),
            ("/gateways", vec![gateway]),
            ("/httproutes", routes),
        ]);

        let trusted_proxies = vec!["127.0.0.1/32".parse().unwrap()];
        let config = Config {
            classless: true,
            gateways,
            trusted_proxies,
            secrets_by_name: true,
            fallback: Some(default_certificate()),
            ..Config::default()
        };
        let proxy = IngressProxy::new(cluster.client(), config).unwrap();
        let mut ready = proxy.ready();
        let shutdown = CancellationToken::new();

        tokio::spawn(proxy.run(Some(listener), Some(tls_listener), shutdown.clone()));
        endpoints::with_timeout(ready.wait_for(|ready| *ready)).await.unwrap();
        Self { cluster, http, https, _shutdown: shutdown.drop_guard() }
    }

    pub(super) async fn exchange(&self, request: &str) -> String {
        endpoints::with_timeout(exchange(self.http, request)).await
    }

    /// Repeats a request until its response contains `part`.
    pub(super) async fn wait_for(&self, request: &str, part: &str) {
        let repeat = async {
            while !exchange(self.http, request).await.contains(part) {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        endpoints::with_timeout(repeat).await;
    }
}

fn default_certificate() -> kube_netproxy_ingress::Identity {
    let CertifiedKey { cert, signing_key } = generate_simple_self_signed(["proxy".to_owned()]).unwrap();
    kube_netproxy_ingress::Identity { cert_pem: cert.pem(), key_pem: signing_key.serialize_pem() }
}

pub(super) fn metadata(name: &str) -> Value {
    json!({"name": name, "namespace": "shop", "uid": name, "resourceVersion": "1"})
}

fn slice(service: &str, endpoint: SocketAddr) -> Value {
    let mut metadata = metadata(service);
    metadata["labels"] = json!({"kubernetes.io/service-name": service});
    json!({"metadata": metadata, "addressType": "IPv4", "ports": [{"port": endpoint.port()}], "endpoints": [{"addresses": [endpoint.ip()]}]})
}
