//! Clients whose errors say which server could not be reached and why, and errors as people read them.

#[doc(hidden)]
pub mod proxy;

use std::error::Error;
use std::fmt;

use http::HeaderValue;
use http::header::USER_AGENT;
use kube::client::ClientBuilder;
use kube::{Client, Config};
use tower::BoxError;
use tower::util::MapErrLayer;

pub use kube_cluster_compose::explained;

use self::proxy::{Route, proxies};

/// No answer from a server.
#[derive(Debug)]
struct Unreachable {
    server: String,
    source: BoxError,
}

impl fmt::Display for Unreachable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The first is of the HTTP library, and says only at which step it was.
        let first: &(dyn Error + 'static) = &*self.source;
        let why = explained(first.source().unwrap_or(first));
        write!(f, "no answer from {}: {why}", self.server)
    }
}

impl Error for Unreachable {}

/// A client of the server that `config` names, through its proxy or the one of `HTTPS_PROXY` where that is the way.
///
/// # Errors
/// If the credentials cannot be used.
pub fn client(config: Config) -> kube::Result<Client> {
    let server = config.cluster_url.to_string().trim_end_matches('/').to_owned();
    let named = move |source: BoxError| match source.is::<kube::Error>() {
        true => source,
        false => Unreachable { server: server.clone(), source }.into(),
    };
    match Route::to(&config, proxies()).map_err(|error| kube::Error::Service(error.into()))? {
        Some(route) => route.client(&config, named),
        None => Ok(ClientBuilder::try_from(config)?.with_layer(&MapErrLayer::new(named)).build()),
    }
}

/// The header by which a client says which program it is. A server names it as the owner of the fields that it writes.
pub fn user_agent(program: &str) -> (http::HeaderName, HeaderValue) {
    let name = HeaderValue::from_str(&format!("{program}/{}", env!("CARGO_PKG_VERSION")));
    (USER_AGENT, name.unwrap_or(HeaderValue::from_static("unknown")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_unreachable_server_is_named_with_the_reason() {
        // A port that was free a moment ago.
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let server = format!("https://{}", listener.local_addr().unwrap());
        drop(listener);
        let mut config = Config::new(server.parse().unwrap());
        config.root_cert = Some(Vec::new());
        let error = client(config).unwrap().apiserver_version().await.unwrap_err();
        let text = explained(&error);
        assert!(text.starts_with(&format!("no answer from {server}: ")), "{text}");
        assert!(text.contains("Connection refused") && text.matches("refused").count() == 1, "{text}");
    }
}
