//! A gRPC client for the KMS v2 plugin API (`v2.KeyManagementService`) on a Unix socket.

use std::collections::BTreeMap;
use std::time::Duration;

use prost::Message;

use super::error::KmsError;
use super::object::{EncryptedObject, SOURCE_TYPE_SEED};
use crate::grpc::{GrpcError, UnixGrpcClient};

#[derive(Clone, PartialEq, Message)]
pub(super) struct StatusRequest {}

#[derive(Clone, PartialEq, Message)]
pub(super) struct StatusResponse {
    #[prost(string, tag = "1")]
    pub(super) version: String,
    #[prost(string, tag = "2")]
    pub(super) healthz: String,
    #[prost(string, tag = "3")]
    pub(super) key_id: String,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct EncryptRequest {
    #[prost(bytes = "vec", tag = "1")]
    pub(super) plaintext: Vec<u8>,
    #[prost(string, tag = "2")]
    pub(super) uid: String,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct EncryptResponse {
    #[prost(bytes = "vec", tag = "1")]
    pub(super) ciphertext: Vec<u8>,
    #[prost(string, tag = "2")]
    pub(super) key_id: String,
    #[prost(btree_map = "string, bytes", tag = "3")]
    pub(super) annotations: BTreeMap<String, Vec<u8>>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct DecryptRequest {
    #[prost(bytes = "vec", tag = "1")]
    pub(super) ciphertext: Vec<u8>,
    #[prost(string, tag = "2")]
    pub(super) uid: String,
    #[prost(string, tag = "3")]
    pub(super) key_id: String,
    #[prost(btree_map = "string, bytes", tag = "4")]
    pub(super) annotations: BTreeMap<String, Vec<u8>>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct DecryptResponse {
    #[prost(bytes = "vec", tag = "1")]
    pub(super) plaintext: Vec<u8>,
}

/// A client for a KMS plugin.
#[derive(Debug)]
pub(super) struct KmsClient(UnixGrpcClient);

/// Returns a request ID, which the plugin may log.
fn uid() -> String {
    uuid::Uuid::new_v4().to_string()
}

impl KmsClient {
    /// Creates a client for `endpoint`: `unix:///run/kms.sock`, or `unix:///@name` for an abstract socket.
    pub(super) fn new(endpoint: &str, timeout: Duration) -> Result<Self, KmsError> {
        let Some(path) = endpoint.strip_prefix("unix://") else {
            return Err(KmsError::InvalidEndpoint(endpoint.to_owned()));
        };
        let socket = path.strip_prefix('/').filter(|name| name.starts_with('@')).unwrap_or(path);
        Ok(Self(UnixGrpcClient::new(socket, timeout)))
    }

    pub(super) async fn status(&self) -> Result<StatusResponse, GrpcError> {
        self.0.call("/v2.KeyManagementService/Status", StatusRequest {}).await
    }

    /// Asks the KMS plugin to encrypt a DEK seed. The result is stored with each encrypted value.
    pub(super) async fn encrypt(&self, seed: &[u8]) -> Result<EncryptedObject, GrpcError> {
        let request = EncryptRequest { plaintext: seed.to_vec(), uid: uid() };
        let response: EncryptResponse = self.0.call("/v2.KeyManagementService/Encrypt", request).await?;
        Ok(EncryptedObject {
            data: Vec::new(),
            key_id: response.key_id,
            seed: response.ciphertext,
            annotations: response.annotations,
            source_type: SOURCE_TYPE_SEED,
        })
    }

    /// Asks the KMS plugin to decrypt the data encryption key (DEK) seed of a stored value.
    pub(super) async fn decrypt(&self, object: &EncryptedObject) -> Result<Vec<u8>, GrpcError> {
        let request = DecryptRequest {
            ciphertext: object.seed.clone(),
            uid: uid(),
            key_id: object.key_id.clone(),
            annotations: object.annotations.clone(),
        };
        let response: DecryptResponse = self.0.call("/v2.KeyManagementService/Decrypt", request).await?;
        Ok(response.plaintext)
    }
}
