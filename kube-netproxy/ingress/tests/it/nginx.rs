//! Differential tests: nginx and the proxy get the same malformed, slow and dying clients and endpoints.
//!
//! Messages are written with `|` for CRLF. The manual lists each difference that is expected here.

mod fixture;
mod peers;

use fixture::Proxies;
use peers::{ECHO, HANG, PAUSE};

const GET: &str = "GET / HTTP/1.1|Host: a.test||";
const CHUNKED: &str = "HTTP/1.1|Host: a.test|Transfer-Encoding: chunked||";

fn get(target: &str, headers: &str) -> String {
    format!("GET {target} HTTP/1.1|Host: a.test|{headers}|")
}

#[tokio::test]
async fn malformed_hosts_get_400() {
    let mut proxies = Proxies::start(&[ECHO]).await;
    let with_host = |host| format!("GET / HTTP/1.1|Host: {host}||");
    for host in ["a.test", "A.Test.:8080", "a.test:"] {
        proxies.agree(&with_host(host), &format!("200 … Host: {host}|")).await;
    }
    for host in ["[::1]", "[::1]:80", "my_app", "127.0.0.1:80"] {
        proxies.agree(&with_host(host), "404").await;
    }
    for host in ["a.test:80/public?", "a.test/", "a..test", "a.test b", "", ":80", "a.test|Host: b.test"] {
        proxies.agree(&with_host(host), "400").await;
    }
    for host in ["a.test:80?", "a.test:80#", "a.test:80\\x", "a.test:80@b", "a.test:+80", "a.test:65536"] {
        proxies.differ(&with_host(host), "400", "200").await;
    }
    for host in ["[a.test]", "b,a.test", ".test", "a%2etest", "ä.test"] {
        proxies.differ(&with_host(host), "400", "404").await;
    }

    proxies.agree("GET / HTTP/1.1||", "400").await;
    proxies.agree("GET / HTTP/1.0||", "404").await;
    proxies.agree(&get("http://a.test:80@b.test/", ""), "400").await;
    proxies.agree("GET http://a.test/x HTTP/1.1|Host: b.test||", "200 … GET /x HTTP").await;
}

#[tokio::test]
async fn malformed_paths_get_400() {
    let mut proxies = Proxies::start(&[ECHO]).await;
    for target in ["//a", "/a/../b", "/a%2Fb%ff", "/a;b\\c", "/{\"ä\"}", "/?a=%&b[]={%00}"] {
        proxies.agree(&get(target, ""), &format!("200 … GET {target} HTTP")).await;
    }
    for target in ["*", "a.test", "?a", "/%", "/%zz", "/a%00", "/..", "/a/%2e%2e%2f..", "/a b", "/\x01"] {
        proxies.agree(&get(target, ""), "400").await;
    }
    for target in ["/?a=\"b\"", "/?a>1", "/<a>", "/`", " /"] {
        proxies.differ(&get(target, ""), "400", "200").await;
    }

    proxies.agree(&get("http://a.test", ""), "200 … GET / HTTP").await;
    proxies.agree(&get("http://a.test?a", ""), "200 … GET /?a HTTP").await;
    proxies.differ(&get("/a#b", ""), "200 … GET /a HTTP", "200 … GET /a#b HTTP").await;
}

#[tokio::test]
async fn unusual_request_headers() {
    let mut proxies = Proxies::start(&[ECHO]).await;
    for headers in ["SOAPAction: x|", "X-Name: ä|", &"X-Many: 1|".repeat(150)] {
        proxies.agree(&get("/", headers), &format!("200 … {headers}")).await;
    }
    for headers in ["Transfer-Encoding : chunked|", "X: a| b|", "X: \0|", ": a|"] {
        proxies.agree(&get("/", headers), "400").await;
    }
    for headers in ["X-Item[0]: a|", "X|", "X: \x01|"] {
        proxies.differ(&get("/", headers), "400", "200").await;
    }
    // Only recent builds of nginx limit the number of lines.
    proxies.differ(&get("/", &"X: 1|".repeat(1000)), "431", "").await;
    proxies.agree("GET / HTTP/1.1\nHost: a.test\n\n", "200").await;
}

#[tokio::test]
async fn request_bodies_arrive_whole_or_are_refused() {
    let mut proxies = Proxies::start(&[ECHO]).await;
    proxies.agree(&format!("GET / {CHUNKED}2|ab|1;x=y|c|0||"), "200 … ength: 3| … |abc").await;
    proxies.agree(&format!("GET / {CHUNKED}0||"), "200").await;
    proxies.agree(&format!("POST / {CHUNKED}3|xyz|0||"), "200 … xyz").await;
    proxies.agree(&(get("/", "Content-Length: 3|Connection: content-length|") + "abc"), "200 … |abc").await;
    for method in ["GET", "POST"] {
        proxies.agree(&format!("{method} / {CHUNKED}1|a|zz|"), "400").await;
    }
    for headers in ["Content-Length: -1|", "Content-Length: 1|Content-Length: 2|"] {
        proxies.agree(&get("/", headers), "400").await;
    }
    proxies.agree(&(get("/", "Transfer-Encoding: gzip, chunked|") + "0||"), "501").await;

    let large = format!("GET / {CHUNKED}10001|{}|0||", "a".repeat(0x10001));
    proxies.differ(&large, "411", "200").await;
    let both = get("/", "Content-Length: 1|Transfer-Encoding: chunked|") + "3|abc|0||";
    proxies.differ(&both, "200 … ength: 3| … |abc", "400").await;
}

#[tokio::test]
async fn unusual_and_malformed_responses() {
    let cookies = "Set-Cookie: a=|".repeat(110);
    let mut proxies = Proxies::start(&[ECHO]).await;
    for (rest, ours, nginx) in [
        (&*format!("{cookies}|ab"), &*format!("200 … {cookies}"), None),
        ("X-CaSe: a||ab", "200 … X-CaSe: a|", None),
        ("Content-Length: 2||abcd", "200 … ength: 2| … |ab", None),
        ("Content-Length: 1|Transfer-Encoding: chunked||2|ab|0||", "200 … |ab", None),
        ("X-Item[0]: a||ab", "200 … |ab", Some("200 … X-Item[0]")),
        ("X: a| b||ab", "200 … X: a b|", Some("502")),
        ("Content-Length : 2||ab", "200 … Content-Length: 2|", Some("502")),
        ("Content-Length: 1|Content-Length: 2||ab", "502", Some("200")),
        ("Content-Length: x||ab", "502", Some("200")),
        ("X: \0||", "502", None),
    ] {
        proxies.set_script(&format!("HTTP/1.1 200 OK|Connection: close|{rest}"));
        proxies.differ(GET, ours, nginx.unwrap_or(ours)).await;
    }

    for response in ["HTTP/1.1 200||ab", "HTTP/1.0 200 OK\n\nab"] {
        proxies.set_script(response);
        proxies.agree(GET, "200 … |ab").await;
    }
    for (response, nginx) in [("HTTP/1.1  200 OK||ab", "200"), ("banner||", "banner")] {
        proxies.set_script(response);
        proxies.differ(GET, "502", nginx).await;
    }
}

#[tokio::test]
async fn response_of_dying_endpoint_never_looks_complete() {
    let mut proxies = Proxies::start(&[ECHO]).await;
    for (response, expected) in [
        ("", "502"),
        ("HTTP/1.1 200 OK|X: a", "502"),
        ("HTTP/1.1 200 OK|Content-Length: 3||ab", "incomplete"),
        ("HTTP/1.1 200 OK|Transfer-Encoding: chunked||2|ab|", "incomplete"),
        ("HTTP/1.1 200 OK|Transfer-Encoding: chunked||2|ab|zz|", "incomplete"),
    ] {
        proxies.set_script(response);
        proxies.agree(GET, expected).await;
    }
}

#[tokio::test]
async fn request_of_dying_client_never_looks_complete() {
    let mut proxies = Proxies::start(&[ECHO]).await;
    for method in ["GET", "PUT", "POST"] {
        proxies.abandon(&format!("{method} / {CHUNKED}2|ab|")).await;
        proxies.abandon(&format!("{method} / HTTP/1.1|Host: a.test|Content-Length: 3||ab")).await;
    }
    proxies.agree(GET, "200 … delivered 1 times").await;
}

#[tokio::test]
async fn idempotent_request_goes_to_next_endpoint() {
    let mut proxies = Proxies::start(&["", "HTTP/1.1 200", ECHO]).await;
    for _ in 0..3 {
        proxies.agree(&get("/", "SOAPAction: x|"), "200 … SOAPAction").await;
        proxies.agree("PUT / HTTP/1.1|Host: a.test|Content-Length: 3||abc", "200 … |abc").await;
    }
}

#[tokio::test]
async fn retries_are_limited_to_three_endpoints_and_replayable_requests() {
    let mut proxies = Proxies::start(&[""; 5]).await;
    let once = "502 … delivered 1 times";
    let thrice = "502 … delivered 3 times";
    proxies.agree(GET, thrice).await;
    proxies.agree("POST / HTTP/1.1|Host: a.test||", once).await;
    proxies.differ(&format!("PUT / {CHUNKED}1|a|0||"), once, thrice).await;

    proxies.set_script("HTTP/1.1 200 OK|X: \0||");
    proxies.agree(GET, once).await;
    proxies.set_script("HTTP/1.0 503 Busy||");
    proxies.agree(GET, "503 … delivered 1 times").await;
}

#[tokio::test]
async fn slow_peers_are_served() {
    let slowly = |text: &str| text.split_inclusive([' ', '|', 'a']).collect::<Vec<_>>().join(PAUSE);
    let mut proxies = Proxies::start(&[ECHO]).await;
    proxies.agree(&slowly(&format!("GET / {CHUNKED}2|ab|1|c|0||")), "200 … |abc").await;

    proxies.set_script(&slowly("HTTP/1.1 200 OK|Transfer-Encoding: chunked||1|x|1|y|0||"));
    proxies.agree(GET, "200 … |x … y|").await;
}

#[tokio::test]
async fn stalled_peers_time_out() {
    let mut proxies = Proxies::with_timeout(&[HANG], std::time::Duration::from_millis(100)).await;
    proxies.agree(GET, "504").await;
    proxies.differ(&format!("GET / {CHUNKED}2|a"), "408", "incomplete").await;

    proxies.set_script(&format!("HTTP/1.1 200 OK|{HANG}"));
    proxies.agree(GET, "504").await;
}
