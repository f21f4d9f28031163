//! A client for the `v1.ExternalJWTSigner` gRPC service.

use std::time::Duration;

use kube_api_storage::grpc::{GrpcError, UnixGrpcClient};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use prost::Message;

const TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Clone, PartialEq, Message)]
struct EmptyRequest {}

#[derive(Clone, PartialEq, Message)]
struct SignRequest {
    /// The token's second segment.
    #[prost(string, tag = "1")]
    claims: String,
}

/// The token's first and third segment.
#[derive(Clone, PartialEq, Message)]
pub(super) struct SignResponse {
    #[prost(string, tag = "1")]
    pub(super) header: String,
    #[prost(string, tag = "2")]
    pub(super) signature: String,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct FetchKeysResponse {
    #[prost(message, repeated, tag = "1")]
    pub(super) keys: Vec<Key>,
    #[prost(message, optional, tag = "2")]
    pub(super) data_timestamp: Option<Timestamp>,
    #[prost(int64, tag = "3")]
    pub(super) refresh_hint_seconds: i64,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Key {
    #[prost(string, tag = "1")]
    pub(super) key_id: String,
    /// A DER `SubjectPublicKeyInfo`.
    #[prost(bytes = "vec", tag = "2")]
    pub(super) key: Vec<u8>,
    #[prost(bool, tag = "3")]
    pub(super) exclude_from_oidc_discovery: bool,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Timestamp {
    #[prost(int64, tag = "1")]
    pub(super) seconds: i64,
}

#[derive(Clone, PartialEq, Message)]
struct MetadataResponse {
    #[prost(int64, tag = "1")]
    max_token_expiration_seconds: i64,
}

type CallsByCode = Family<[(&'static str, String); 1], Counter>;

/// Calls the signer, and counts the calls.
#[derive(Debug)]
pub(super) struct SignerClient {
    grpc: UnixGrpcClient,
    sign_calls: CallsByCode,
    fetch_calls: CallsByCode,
    data_timestamp: Gauge,
}

impl SignerClient {
    pub(super) fn new(socket: &str) -> Self {
        Self {
            grpc: UnixGrpcClient::new(socket, TIMEOUT),
            sign_calls: CallsByCode::default(),
            fetch_calls: CallsByCode::default(),
            data_timestamp: Gauge::default(),
        }
    }

    pub(super) async fn max_lifetime_seconds(&self) -> Result<i64, GrpcError> {
        let metadata: MetadataResponse =
            self.grpc.call("/v1.ExternalJWTSigner/Metadata", EmptyRequest {}).await?;
        Ok(metadata.max_token_expiration_seconds)
    }

    pub(super) async fn sign(&self, claims: String) -> Result<SignResponse, GrpcError> {
        count(&self.sign_calls, self.grpc.call("/v1.ExternalJWTSigner/Sign", SignRequest { claims }).await)
    }

    pub(super) async fn fetch_keys(&self) -> Result<FetchKeysResponse, GrpcError> {
        let result = self.grpc.call("/v1.ExternalJWTSigner/FetchKeys", EmptyRequest {}).await;
        let response: FetchKeysResponse = count(&self.fetch_calls, result)?;
        self.data_timestamp.set(response.data_timestamp.as_ref().map_or(0, |at| at.seconds));
        Ok(response)
    }

    pub(super) fn register_metrics(&self, registry: &mut Registry) {
        let registry = registry.sub_registry_with_prefix("apiserver_externaljwt");
        registry.register("sign_request", "Requests to sign a token", self.sign_calls.clone());
        registry.register("fetch_keys_request", "Requests for the signer's keys", self.fetch_calls.clone());
        let help = "Unix time at which the signer last read its keys";
        registry.register("fetch_keys_data_timestamp", help, self.data_timestamp.clone());
    }
}

/// Counts a call under its gRPC status code, and passes its result on.
fn count<T>(calls: &CallsByCode, result: Result<T, GrpcError>) -> Result<T, GrpcError> {
    let code = match &result {
        Ok(_) => "OK".to_owned(),
        Err(error) => error.code_name(),
    };
    calls.get_or_create(&[("code", code)]).inc();
    result
}
