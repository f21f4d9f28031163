//! API clients whose connection errors name the server and the cause, and human-readable error formatting.

pub mod proxy;

use http::HeaderValue;
use http::header::USER_AGENT;
use kube::{Client, Config};
use kube_cluster_compose::MeasuredService;
use tower::BoxError;

pub use kube_cluster_compose::explained;

use self::proxy::{ProxyRoute, proxies};
use crate::failure::UnreachableError;

/// Creates a client for `config`, using its proxy or `HTTPS_PROXY` where applicable.
///
/// # Errors
/// Fails if the credentials are unusable.
pub fn client(config: Config) -> kube::Result<Client> {
    let server = config.cluster_url.to_string().trim_end_matches('/').to_owned();
    let route =
        ProxyRoute::for_config(&config, proxies()).map_err(|error| kube::Error::Service(error.into()))?;
    route.client(&config, move |error| with_server_context(error, &server))
}

/// Names the server in a connection error. Errors of `kube` itself pass unchanged.
fn with_server_context(error: BoxError, server: &str) -> BoxError {
    if error.is::<kube::Error>() {
        return error;
    }
    UnreachableError { server: server.to_owned(), source: error }.into()
}

/// Returns the `host` label of the client's metrics, without any credentials in the URL.
fn host_label(config: &Config) -> String {
    let authority = config.cluster_url.authority().map_or("", |authority| authority.as_str());
    authority.rsplit('@').next().unwrap_or_default().to_owned()
}

/// Returns the `User-Agent` header for `program`. The API server derives the default field manager from it.
pub fn user_agent(program: &str) -> (http::HeaderName, HeaderValue) {
    let name = HeaderValue::from_str(&format!("{program}/{}", env!("CARGO_PKG_VERSION")));
    (USER_AGENT, name.unwrap_or(HeaderValue::from_static("unknown")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn connection_error_names_server_and_cause() {
        // Picks a port that was just released, so that connecting is refused.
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
