//! Clients that authenticate as the controllers' ServiceAccounts.

use kube_ctrl_informer::Field;
use std::sync::Arc;
use std::time::Duration;

use http::header::AUTHORIZATION;
use http::{HeaderValue, Request, Response, StatusCode};
use k8s_openapi::api::authentication::v1::{TokenRequest, TokenRequestSpec};
use k8s_openapi::api::core::v1::ServiceAccount;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::Client;
use kube::api::{Api, ObjectMeta, PostParams};
use kube::client::Body;
use tokio::sync::Mutex;
use tokio::time::Instant;

/// The requested token lifetime, in seconds.
const TOKEN_LIFETIME_SECONDS: i64 = 3600;
/// The minimum lifetime assumed for a token, which guards against clock skew.
const MIN_TOKEN_LIFETIME: Duration = Duration::from_secs(600);

/// Builds clients that authenticate as ServiceAccounts in `kube-system`. Tokens are requested on demand, and
/// a missing ServiceAccount is created.
#[derive(Clone)]
pub struct ServiceAccountClients {
    token_client: Client,
    anonymous: Client,
}

impl std::fmt::Debug for ServiceAccountClients {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ServiceAccountClients").finish_non_exhaustive()
    }
}

/// Authenticates requests as one ServiceAccount.
struct ServiceAccountAuth {
    clients: ServiceAccountClients,
    name: String,
    token: Mutex<Option<CachedToken>>,
}

struct CachedToken {
    /// The value of the `Authorization` header.
    header: HeaderValue,
    refresh_at: Instant,
}

impl ServiceAccountClients {
    /// Creates a client factory that requests tokens through `token_client`. Requests then go through
    /// `anonymous`, a client for the same server without credentials.
    pub fn new(token_client: Client, anonymous: Client) -> Self {
        Self { token_client, anonymous }
    }

    /// Returns a client that authenticates as the ServiceAccount `name`.
    pub fn client(&self, name: &str) -> Client {
        let account = Arc::new(ServiceAccountAuth {
            clients: self.clone(),
            name: name.to_owned(),
            token: Mutex::default(),
        });
        Client::new(tower::service_fn(move |request| Arc::clone(&account).send(request)), "default")
    }
}

impl ServiceAccountAuth {
    async fn send(self: Arc<Self>, mut request: Request<Body>) -> kube::Result<Response<Body>> {
        request.headers_mut().insert(AUTHORIZATION, self.token().await?);
        let response = self.clients.anonymous.send(request).await?;
        if response.status() == StatusCode::UNAUTHORIZED {
            *self.token.lock().await = None;
        }
        Ok(response)
    }

    async fn token(&self) -> kube::Result<HeaderValue> {
        let mut cached = self.token.lock().await;
        if let Some(token) = &*cached
            && Instant::now() < token.refresh_at
        {
            return Ok(token.header.clone());
        }

        // The lock stays held, so that concurrent requests share one new token.
        let Some(status) = self.request_token().await?.status else {
            return Err(kube::Error::Service("the API server returned no service account token".into()));
        };
        let expires_at = Option::<&Time>::from(&status.expiration_timestamp).map_or_default(|time| time.0);
        let remaining = expires_at.duration_since(jiff::Timestamp::now());
        let lifetime = Duration::try_from(remaining).unwrap_or_default().max(MIN_TOKEN_LIFETIME);

        let mut header = HeaderValue::from_str(&format!("Bearer {}", status.token.value()))
            .map_err(|error| kube::Error::Service(error.into()))?;
        header.set_sensitive(true);

        // Refresh the token at 80% of its lifetime, while it is still valid.
        let refresh_at = Instant::now() + lifetime.mul_f64(0.8);
        *cached = Some(CachedToken { header: header.clone(), refresh_at });
        Ok(header)
    }

    async fn request_token(&self) -> kube::Result<TokenRequest> {
        let accounts: Api<ServiceAccount> = Api::namespaced(self.clients.token_client.clone(), "kube-system");
        let spec = TokenRequestSpec {
            expiration_seconds: Some(TOKEN_LIFETIME_SECONDS),
            ..TokenRequestSpec::default()
        };
        let params = PostParams::default();
        let token_request = TokenRequest { spec: Field::of(spec), ..TokenRequest::default() };
        match accounts.create_token_request(&self.name, &params, &token_request).await {
            Err(kube::Error::Api(status)) if status.code == 404 => {}
            response => return response,
        }

        tracing::debug!(name = %self.name, "creating a missing ServiceAccount");
        let metadata = ObjectMeta { name: Some(self.name.clone()), ..ObjectMeta::default() };
        let account = ServiceAccount { metadata, ..ServiceAccount::default() };
        match accounts.create(&params, &account).await {
            Ok(_) => {}
            // Another client has created it in the meantime.
            Err(kube::Error::Api(status)) if status.code == 409 => {}
            Err(error) => return Err(error),
        }
        accounts.create_token_request(&self.name, &params, &token_request).await
    }
}
