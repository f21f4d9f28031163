use tokio::net::TcpListener;

use super::*;

/// Tunnels to `registry.test:443` through a mock proxy that follows `script` (expected request, response),
/// and returns the data read from the tunnel.
async fn tunnel(url: &str, script: &'static [(&[u8], &[u8])]) -> io::Result<String> {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let proxy = Proxy::parse(&format!("{url}{}", listener.local_addr().unwrap())).unwrap();
    let serve = async {
        let (mut stream, _) = listener.accept().await.unwrap();
        for (expected, response) in script {
            let mut request = vec![0; expected.len()];
            stream.read_exact(&mut request).await.unwrap();
            assert_eq!(request.escape_ascii().to_string(), expected.escape_ascii().to_string());
            stream.write_all(response).await.unwrap();
        }
    };
    let mut text = String::new();
    tokio::join!(proxy.tunnel("registry.test", 443), serve).0?.read_to_string(&mut text).await?;
    Ok(text)
}

#[tokio::test]
async fn http_proxy_tunnels_with_connect() {
    const ANONYMOUS: &[u8] = b"CONNECT registry.test:443 HTTP/1.1\r\nHost: registry.test:443\r\n\r\n";
    const AUTHENTICATED: &[u8] =
        b"CONNECT registry.test:443 HTTP/1.1\r\nHost: registry.test:443\r\nProxy-Authorization: Basic bWU6YUBi\r\n\r\n";
    assert_eq!(tunnel("", &[(ANONYMOUS, b"HTTP/1.0 200 Fine\r\nA: b\r\n\r\nhello")]).await.unwrap(), "hello");
    let refused = tunnel("http://me:a%40b@", &[(AUTHENTICATED, b"HTTP/1.1 407 No\r\n\r\n")])
        .await
        .unwrap_err()
        .to_string();
    assert!(refused.starts_with("proxyconnect http://127.0.0.1:"), "{refused}");
    assert!(refused.ends_with("CONNECT registry.test:443: 407 Proxy Authentication Required"), "{refused}");
    assert!(tunnel("", &[(ANONYMOUS, b"SSH-2.0- 200\n\n")]).await.is_err());
}

#[tokio::test]
async fn socks5_proxy_receives_credentials_and_host_name() {
    const SCRIPT: &[(&[u8], &[u8])] = &[
        (b"\x05\x02\x00\x02", b"\x05\x02"),
        (b"\x01\x02me\x02pw", b"\x01\x00"),
        (b"\x05\x01\x00\x03\x0dregistry.test\x01\xbb", b"\x05\x00\x00\x01\0\0\0\0\0\0hello"),
    ];
    assert_eq!(tunnel("socks5h://me:pw@", SCRIPT).await.unwrap(), "hello");
    assert!(tunnel("socks5://", &[(b"\x05\x01\x00", b"\x05\xff")]).await.is_err());
}

#[tokio::test]
async fn socks5_refusal_names_the_target_and_the_cause() {
    const SCRIPT: &[(&[u8], &[u8])] = &[
        (b"\x05\x01\x00", b"\x05\x00"),
        (b"\x05\x01\x00\x03\x0dregistry.test\x01\xbb", b"\x05\x04\x00\x01\0\0\0\0\0\0"),
    ];
    let error = tunnel("socks5://", SCRIPT).await.unwrap_err().to_string();
    assert!(error.ends_with("SOCKS5 request for registry.test:443: Host unreachable"), "{error}");
}

#[test]
fn proxy_url_parsing_applies_defaults_and_rejects_invalid() {
    for (url, expected) in [
        ("proxy", Some("http://proxy:80")),
        (" HTTPS://me:p@ss@proxy/ ", Some("https://proxy:443")),
        ("socks5://[::1]", Some("socks5://[::1]:1080")),
        ("http://proxy:99999", None),
        ("http://", None),
        ("a b", None),
    ] {
        assert_eq!(Proxy::parse(url).ok().map(|proxy| format!("{proxy:?}")).as_deref(), expected, "{url}");
    }
}
