//! Connections to endpoints, with the test at both ends of the wire.

use super::*;

pub(crate) const GET: &str = "GET / HTTP/1.1\r\nhost: a.test\r\n\r\n";
pub(crate) const FINE: &str = "HTTP/1.1 200 OK\r\ncontent-length: 4\r\n\r\nfine";
pub(crate) const POST: &str = "POST / HTTP/1.1\r\nhost: a.test\r\ncontent-length: 4\r\n\r\n";

pub(crate) struct Wire(pub(crate) TcpStream);

pub(crate) async fn soon<T>(what: impl Future<Output = T>) -> T {
    tokio::time::timeout(Duration::from_secs(20), what).await.expect("it happens")
}

impl Wire {
    pub(crate) async fn to(running: &Running) -> Self {
        Self(TcpStream::connect(running.http).await.unwrap())
    }

    pub(crate) async fn at(listener: &TcpListener) -> Self {
        Self(soon(listener.accept()).await.unwrap().0)
    }

    pub(crate) async fn say(&mut self, text: &str) -> &mut Self {
        self.0.write_all(text.as_bytes()).await.unwrap();
        self
    }

    /// Reads until this has come.
    pub(crate) async fn hear(&mut self, text: &str) -> &mut Self {
        let mut heard = String::new();
        while !heard.ends_with(text) {
            heard.push(soon(self.0.read_u8()).await.expect(&heard).into());
        }
        self
    }

    /// What comes until the other side closes.
    pub(crate) async fn rest(mut self) -> String {
        let mut rest = String::new();
        soon(self.0.read_to_string(&mut rest)).await.unwrap();
        rest
    }
}

/// A proxy, a client of it, and its only endpoint.
pub(crate) async fn between(config: Config) -> (Running, Wire, TcpListener) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let running =
        start_with(Setup { config, ..Setup::default() }, &[listener.local_addr().unwrap()], vec![]).await;
    let client = Wire::to(&running).await;
    (running, client, listener)
}

#[tokio::test]
async fn a_connection_is_used_again_after_whole_answers_only() {
    let (_running, mut client, listener) = between(Config::default()).await;
    client.say(GET).await;
    let mut endpoint = Wire::at(&listener).await;
    let begun = "HTTP/1.1 200 OK\r\ncontent-length: 6\r\n\r\nabc";
    endpoint.hear("\r\n\r\n").await.say(FINE).await;
    client.hear("fine").await.say(GET).await;
    endpoint.hear("\r\n\r\n").await.say(begun).await;
    client.hear("abc").await;
    endpoint.say("def").await;
    client.hear("def").await.say(GET).await;
    endpoint.hear("\r\n\r\n").await.say(begun).await;
    client.hear("abc").await;
    drop(client);
    assert_eq!(endpoint.rest().await, "");
}

#[tokio::test]
async fn what_meets_a_closing_connection_is_sent_again_if_that_does_no_harm() {
    let (_running, mut client, listener) = between(Config::default()).await;
    client.say(GET).await;
    for next in [GET, "POST / HTTP/1.1\r\nhost: a.test\r\n\r\n"] {
        let mut endpoint = Wire::at(&listener).await;
        endpoint.hear("\r\n\r\n").await.say(FINE).await;
        client.hear("fine").await.say(next).await;
        endpoint.hear("\r\n\r\n").await;
    }
    client.hear("HTTP/1.1 502").await;
}

#[tokio::test]
async fn a_body_goes_on_after_an_early_answer() {
    let (_running, mut client, listener) = between(Config::default()).await;
    client.say(POST).await.say("<<").await;
    let mut endpoint = Wire::at(&listener).await;
    endpoint.hear("<<").await.say(FINE).await;
    client.hear("fine").await.say(">>").await;
    endpoint.hear(">>").await;
}

#[tokio::test]
async fn a_body_waits_for_an_endpoint_that_is_there() {
    let (dead, listener) =
        (tokio::net::TcpSocket::new_v4().unwrap(), TcpListener::bind("127.0.0.1:0").await.unwrap());
    dead.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let running = start(&[dead.local_addr().unwrap(), listener.local_addr().unwrap()], vec![]).await;
    let mut client = Wire::to(&running).await;
    for _ in 0..2 {
        client.say(POST).await.say("body").await;
        Wire::at(&listener).await.hear("body").await.say("HTTP/1.0 200 OK\r\n\r\nfine").await;
        client.hear("HTTP/1.1 200").await.hear("\r\n0\r\n\r\n").await;
    }
}
