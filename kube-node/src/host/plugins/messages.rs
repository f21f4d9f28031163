//! The protobuf messages of the kubelet plugin registration API.

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Empty {}

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct GetInfoResponse {
    /// The plugin type: `DRAPlugin`, `DevicePlugin` or `CSIPlugin`.
    #[prost(string, tag = "1")]
    pub(crate) kind: String,
    #[prost(string, tag = "2")]
    pub(crate) name: String,
    /// The socket of the plugin's own service. Empty means the registration socket.
    #[prost(string, tag = "3")]
    pub(crate) endpoint: String,
    #[prost(string, repeated, tag = "4")]
    pub(crate) versions: Vec<String>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct RegistrationStatus {
    #[prost(bool, tag = "1")]
    pub(crate) is_registered: bool,
    #[prost(string, tag = "2")]
    pub(crate) error: String,
}
