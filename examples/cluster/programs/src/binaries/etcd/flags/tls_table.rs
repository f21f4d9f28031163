//! The TLS flags that etcd has for both clients and peers, each in one row.

use super::definition::{FlagAction, FlagDefinition, FlagSetter, TlsSide};
use super::setters::{file, set, string_list};
use super::settings::TlsFlags;
use super::value::{FlagValueKind, parse_bool};

/// A TLS flag with a client and a peer variant.
struct TlsFlag {
    /// The key in the config file's `client-transport-security` or `peer-transport-security` section.
    key: &'static str,
    /// The name of the client variant, or `None` if etcd has the flag only for peers.
    client_name: Option<&'static str>,
    peer_name: &'static str,
    kind: FlagValueKind,
    help: &'static str,
    set: FlagSetter<TlsFlags>,
}

/// The TLS flags that have client and peer variants.
const TLS: &[TlsFlag] = &[
    TlsFlag {
        key: "cert-file",
        client_name: Some("cert-file"),
        peer_name: "peer-cert-file",
        kind: FlagValueKind::Text,
        help: "The TLS certificate, PEM; reloaded when it changes.",
        set: set!(certificate = file),
    },
    TlsFlag {
        key: "key-file",
        client_name: Some("key-file"),
        peer_name: "peer-key-file",
        kind: FlagValueKind::Text,
        help: "The certificate's private key, PEM.",
        set: set!(key = file),
    },
    TlsFlag {
        key: "client-cert-file",
        client_name: Some("client-cert-file"),
        peer_name: "peer-client-cert-file",
        kind: FlagValueKind::Text,
        help: "The client certificate for connections to peers, if it differs from the serving certificate.",
        set: set!(client_certificate = file),
    },
    TlsFlag {
        key: "client-key-file",
        client_name: Some("client-key-file"),
        peer_name: "peer-client-key-file",
        kind: FlagValueKind::Text,
        help: "The certificate's private key, PEM.",
        set: set!(client_key = file),
    },
    TlsFlag {
        key: "trusted-ca-file",
        client_name: Some("trusted-ca-file"),
        peer_name: "peer-trusted-ca-file",
        kind: FlagValueKind::Text,
        help: "The trusted CA, PEM; as in etcd, setting it requires a client certificate signed by it.",
        set: set!(trusted_ca = file),
    },
    TlsFlag {
        key: "client-cert-auth",
        client_name: Some("client-cert-auth"),
        peer_name: "peer-client-cert-auth",
        kind: FlagValueKind::Bool,
        help: "Require a client certificate, and use its common name as the username.",
        set: set!(client_cert_auth = parse_bool),
    },
    TlsFlag {
        key: "crl-file",
        client_name: Some("client-crl-file"),
        peer_name: "peer-crl-file",
        kind: FlagValueKind::Text,
        help: "The certificate revocation list, PEM.",
        set: set!(crl = file),
    },
    TlsFlag {
        key: "allowed-cn",
        client_name: None,
        peer_name: "peer-cert-allowed-cn",
        kind: FlagValueKind::Text,
        help: "Accept only certificates with one of these common names.",
        set: set!(allowed_names = string_list),
    },
    TlsFlag {
        key: "allowed-hostname",
        client_name: Some("client-cert-allowed-hostname"),
        peer_name: "peer-cert-allowed-hostname",
        kind: FlagValueKind::Text,
        help: "Accept only certificates that are valid for one of these hosts.",
        set: set!(allowed_hosts = string_list),
    },
    TlsFlag {
        key: "auto-tls",
        client_name: Some("auto-tls"),
        peer_name: "peer-auto-tls",
        kind: FlagValueKind::Bool,
        help: "Generate a self-signed certificate if none is given; it encrypts traffic but authenticates nobody.",
        set: set!(auto_tls = parse_bool),
    },
];

impl TlsFlag {
    /// Returns the client or peer variant of this flag, if etcd has it.
    fn for_side(&self, side: TlsSide) -> Option<FlagDefinition> {
        let name = match side {
            TlsSide::Clients => self.client_name?,
            TlsSide::Peers => self.peer_name,
        };

        let action = FlagAction::SetTls(side, self.set);
        Some(FlagDefinition { name, kind: self.kind, help: self.help, action })
    }
}

/// Returns the clients' flags, and then the peers'.
pub(super) fn all() -> impl Iterator<Item = FlagDefinition> {
    let clients = TLS.iter().filter_map(|flag| flag.for_side(TlsSide::Clients));
    let peers = TLS.iter().filter_map(|flag| flag.for_side(TlsSide::Peers));
    clients.chain(peers)
}

/// Looks up a client or peer TLS flag by its config file key.
pub(super) fn find(side: TlsSide, key: &str) -> Option<FlagDefinition> {
    TLS.iter().find(|flag| flag.key == key)?.for_side(side)
}
