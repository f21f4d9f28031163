//! The service accounts that controllers act as.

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

/// How long a token is asked for, in seconds.
const LIFETIME: i64 = 3600;
/// The least that one is used for, whatever the clocks say.
const SHORTEST: Duration = Duration::from_secs(600);

/// Makes clients that act as accounts in `kube-system`, with tokens that are asked for when they are needed. An account that is not there is
/// created.
#[derive(Clone)]
pub struct Accounts {
    maker: Client,
    anonymous: Client,
}

impl std::fmt::Debug for Accounts {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Accounts").finish_non_exhaustive()
    }
}

/// One account, and the token that it has, with the time until when that is used.
struct Account {
    of: Accounts,
    name: String,
    token: Mutex<Option<(HeaderValue, Instant)>>,
}

impl Accounts {
    /// Accounts whose tokens `maker` may ask for, and which speak to the same server through a client without credentials.
    pub fn new(maker: Client, anonymous: Client) -> Self {
        Self { maker, anonymous }
    }

    /// A client that acts as an account.
    pub fn client(&self, name: &str) -> Client {
        let account = Arc::new(Account { of: self.clone(), name: name.to_owned(), token: Mutex::default() });
        Client::new(tower::service_fn(move |request| Arc::clone(&account).send(request)), "default")
    }
}

impl Account {
    async fn send(self: Arc<Self>, mut request: Request<Body>) -> kube::Result<Response<Body>> {
        request.headers_mut().insert(AUTHORIZATION, self.token().await?);
        let answer = self.of.anonymous.send(request).await?;
        if answer.status() == StatusCode::UNAUTHORIZED {
            *self.token.lock().await = None;
        }
        Ok(answer)
    }

    async fn token(&self) -> kube::Result<HeaderValue> {
        let mut known = self.token.lock().await;
        if let Some((token, _)) = known.as_ref().filter(|(_, until)| Instant::now() < *until) {
            return Ok(token.clone());
        }
        let made = self.request().await?.status;
        let made = made
            .ok_or_else(|| kube::Error::Service("the API server returned no service account token".into()))?;
        let left = Option::<&Time>::from(&made.expiration_timestamp)
            .map(|end| end.0)
            .unwrap_or_default()
            .duration_since(jiff::Timestamp::now());
        let left = Duration::try_from(left).unwrap_or_default().max(SHORTEST);
        let mut token = HeaderValue::from_str(&format!("Bearer {}", made.token.value()))
            .map_err(|error| kube::Error::Service(error.into()))?;
        token.set_sensitive(true);
        // A new one is asked for while the old one is still good.
        *known = Some((token.clone(), Instant::now() + left.mul_f64(0.8)));
        Ok(token)
    }

    async fn request(&self) -> kube::Result<TokenRequest> {
        let accounts: Api<ServiceAccount> = Api::namespaced(self.of.maker.clone(), "kube-system");
        let spec = TokenRequestSpec { expiration_seconds: Some(LIFETIME), ..TokenRequestSpec::default() };
        let (params, wanted) =
            (PostParams::default(), TokenRequest { spec: Field::of(spec), ..TokenRequest::default() });
        match accounts.create_token_request(&self.name, &params, &wanted).await {
            Err(kube::Error::Api(status)) if status.code == 404 => {}
            answer => return answer,
        }
        let metadata = ObjectMeta { name: Some(self.name.clone()), ..ObjectMeta::default() };
        let account = ServiceAccount { metadata, ..ServiceAccount::default() };
        match accounts.create(&params, &account).await {
            Err(kube::Error::Api(status)) if status.code == 409 => {}
            made => drop(made?),
        }
        accounts.create_token_request(&self.name, &params, &wanted).await
    }
}
