//! Tests of TLSRoutes, TCPRoutes, UDPRoutes and BackendTLSPolicies, with real clients and servers.

use kube_shared_transport::Verifier;
use rustls::ServerConfig;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio::net::UdpSocket;
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;

use super::*;
use crate::addresses::store_applied;
use crate::gateways::object;

const DEADLINE: Duration = Duration::from_secs(30);

/// A Gateway with one listener on port 1, and a route from it to `backend`.
struct StreamFixture {
    listener: Value,
    route_kind: &'static str,
    backend: SocketAddr,
    /// Secrets, ConfigMaps and policies.
    others: Vec<Value>,
    config: Config,
}

impl StreamFixture {
    fn new(protocol: &str, route_kind: &'static str, backend: SocketAddr) -> Self {
        let listener = json!({"name": "l", "port": 1, "protocol": protocol});
        Self { listener, route_kind, backend, others: Vec::new(), config: Config::default() }
    }

    /// Starts the proxy and returns the listener's socket.
    async fn start(self) -> SocketAddr {
        let protocol = if self.route_kind == "UDPRoute" { "UDP" } else { "TCP" };
        let slice = json!({"metadata": {"name": "s", "namespace": "shop", "labels": {"kubernetes.io/service-name": "s"}}, "addressType": "IPv4",
            "ports": [{"port": self.backend.port(), "protocol": protocol}], "endpoints": [{"addresses": [self.backend.ip()]}]});
        let mut objects = self.others;
        objects.push(object(
            self.route_kind,
            "r",
            json!({"parentRefs": [{"name": "g"}], "rules": [{"backendRefs": [{"name": "s", "port": 1}]}]}),
        ));
        let all =
            |kind: &str| objects.iter().filter(|object| object["kind"] == kind).cloned().collect::<Vec<_>>();
        let cluster = FakeApiServer::new([
            (
                "/gatewayclasses",
                vec![object("GatewayClass", "ours", json!({"controllerName": self.config.controller}))],
            ),
            (
                "/gateways",
                vec![object(
                    "Gateway",
                    "g",
                    json!({"gatewayClassName": "ours", "listeners": [self.listener]}),
                )],
            ),
            (
                "/services",
                vec![object("Service", "s", json!({"ports": [{"port": 1, "protocol": protocol}]}))],
            ),
            ("/endpointslices", vec![slice]),
            ("/tlsroutes", all("TLSRoute")),
            ("/tcproutes", all("TCPRoute")),
            ("/udproutes", all("UDPRoute")),
            ("/backendtlspolicies", all("BackendTLSPolicy")),
            ("/secrets", all("Secret")),
            ("/configmaps", all("ConfigMap")),
        ]);
        let config = Config { gateways: true, gateway_endpoint: Some([127, 0, 0, 1].into()), ..self.config };
        tokio::spawn(IngressProxy::new(cluster.client(), config).unwrap().run(
            None,
            None,
            CancellationToken::new(),
        ));
        store_applied(&cluster, "Service", "g", "192.0.2.5").await;
        let slice = store_applied(&cluster, "EndpointSlice", "g", "192.0.2.5").await;
        format!("127.0.0.1:{}", slice["ports"][0]["port"]).parse().unwrap()
    }
}

/// Starts a server for `backend.test` that greets each client over TLS. Also returns its certificate.
async fn start_tls_backend() -> (SocketAddr, rcgen::Certificate) {
    let CertifiedKey { cert, signing_key } =
        generate_simple_self_signed(["backend.test".to_owned()]).unwrap();
    let key = PrivateKeyDer::try_from(signing_key.serialize_der()).unwrap();
    let builder = ServerConfig::builder_with_provider(Arc::new(kube_shared_transport::crypto_provider()));
    let builder = builder.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
    let acceptor =
        TlsAcceptor::from(Arc::new(builder.with_single_cert(vec![cert.der().clone()], key).unwrap()));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            if let Ok(mut stream) = acceptor.accept(stream).await {
                stream.write_all(b"hello").await.unwrap();
                stream.shutdown().await.unwrap();
            }
        }
    });
    (address, cert)
}

async fn read_over_tls(
    socket: SocketAddr,
    name: &'static str,
    trusted: CertificateDer<'static>,
) -> Option<String> {
    let config = Verifier::new([trusted]).client_config().unwrap().with_no_client_auth();
    let stream = TcpStream::connect(socket).await.unwrap();
    let mut stream =
        TlsConnector::from(Arc::new(config)).connect(name.try_into().unwrap(), stream).await.ok()?;
    let mut text = String::new();
    timeout(DEADLINE, stream.read_to_string(&mut text)).await.unwrap().ok()?;
    Some(text)
}

#[tokio::test]
async fn tls_route_passes_handshake_through_to_backend() {
    let (backend, cert) = start_tls_backend().await;
    let mut fixture = StreamFixture::new("TLS", "TLSRoute", backend);
    fixture.listener["tls"] = json!({"mode": "Passthrough"});
    assert_eq!(
        read_over_tls(fixture.start().await, "backend.test", cert.der().clone()).await.unwrap(),
        "hello"
    );
}

#[tokio::test]
async fn terminated_tls_route_verifies_backend_by_policy() {
    let (backend, cert) = start_tls_backend().await;
    for (hostname, expected) in [("backend.test", Some("hello")), ("other.test", None)] {
        let (mut secret, trusted) = tls_secret("cert", "a.test", 1);
        let mut config_map = object("ConfigMap", "ca", Value::Null);
        secret["kind"] = json!("Secret");
        config_map["data"] = json!({"ca.crt": cert.pem()});
        let policy = json!({"targetRefs": [{"group": "", "kind": "Service", "name": "s"}],
            "validation": {"hostname": hostname, "caCertificateRefs": [{"group": "", "kind": "ConfigMap", "name": "ca"}]}});
        let mut fixture = StreamFixture::new("TLS", "TLSRoute", backend);
        fixture.listener["tls"] = json!({"certificateRefs": [{"name": "cert"}]});
        fixture.others = vec![secret, config_map, object("BackendTLSPolicy", "p", policy)];
        assert_eq!(read_over_tls(fixture.start().await, "a.test", trusted.into()).await.as_deref(), expected);
    }
}

#[tokio::test]
async fn tcp_route_lets_server_speak_first_and_refuses_beyond_limit() {
    let backend = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut fixture = StreamFixture::new("TCP", "TCPRoute", backend.local_addr().unwrap());
    fixture.config.connections = 4;
    fixture.config.trusted_proxies = vec!["127.0.0.0/8".parse().unwrap()];
    let socket = fixture.start().await;
    let exchange = async {
        let mut client = TcpStream::connect(socket).await.unwrap();
        let (mut server, _) = backend.accept().await.unwrap();
        server.write_u8(1).await.unwrap();
        assert_eq!(client.read_u8().await.unwrap(), 1);
        assert!(TcpStream::connect(socket).await.unwrap().read_u8().await.is_err());
        client.write_u8(2).await.unwrap();
        assert_eq!(server.read_u8().await.unwrap(), 2);
    };
    timeout(DEADLINE, exchange).await.unwrap();
}

#[tokio::test]
async fn udp_route_keeps_flows_and_serves_new_clients_at_limit() {
    let backend = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let mut fixture = StreamFixture::new("UDP", "UDPRoute", backend.local_addr().unwrap());
    fixture.config.connections = 16;
    let socket = fixture.start().await;
    let exchange = async |client: &UdpSocket| {
        let mut buffer = [0; 8];
        client.send_to(b"ping", socket).await.unwrap();
        let (_, flow) = backend.recv_from(&mut buffer).await.unwrap();
        backend.send_to(b"pong", flow).await.unwrap();
        assert_eq!(client.recv_from(&mut buffer).await.unwrap(), (4, socket));
        flow
    };
    let clients = async {
        for _ in 0..5 {
            let client = UdpSocket::bind("127.0.0.1:0").await.unwrap();
            assert_eq!(exchange(&client).await, exchange(&client).await);
        }
    };
    timeout(DEADLINE, clients).await.unwrap();
}

#[tokio::test]
async fn idle_udp_flow_is_replaced() {
    let backend = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let mut fixture = StreamFixture::new("UDP", "UDPRoute", backend.local_addr().unwrap());
    fixture.config.udp_idle_timeout = Duration::from_millis(10);
    let socket = fixture.start().await;
    let client = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let flow_after_pause = async || {
        tokio::time::sleep(Duration::from_millis(50)).await;
        client.send_to(b"ping", socket).await.unwrap();
        backend.recv_from(&mut [0; 8]).await.unwrap().1
    };
    let replaced = async {
        let first = flow_after_pause().await;
        while flow_after_pause().await == first {}
    };
    timeout(DEADLINE, replaced).await.expect("a flow from another port");
}
