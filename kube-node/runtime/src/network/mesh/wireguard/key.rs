//! WireGuard keys, and the file that holds the node's private key.

use std::io::Read;
use std::path::Path;
use std::{fmt, fs, io};

use base64::prelude::{BASE64_STANDARD, Engine};
use kube_node_host::files;
use kube_node_seam::{Error, Result};
use serde::{Deserialize, Serialize};

const KEY_FILE: &str = "wireguard.json";

/// A Curve25519 public key, written in base64.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::network::mesh) struct PublicKey(pub(in crate::network::mesh) [u8; 32]);

impl PublicKey {
    pub(in crate::network::mesh) fn parse(text: &str) -> Option<Self> {
        Some(Self(BASE64_STANDARD.decode(text).ok()?.try_into().ok()?))
    }
}

impl fmt::Display for PublicKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&BASE64_STANDARD.encode(self.0))
    }
}

/// A Curve25519 private key. It has no `Debug`, which keeps it out of logs.
#[derive(PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::network::mesh) struct PrivateKey(pub(super) [u8; 32]);

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct StoredKey {
    node_uid: String,
    private_key: PrivateKey,
}

impl PrivateKey {
    /// Returns the key of the Node with this UID. A node that registers again has a new UID, and so gets a new key.
    pub(in crate::network::mesh) fn load_or_create(dir: &Path, node_uid: &str) -> Result<Self> {
        let path = dir.join(KEY_FILE);
        let stored =
            files::read_json::<StoredKey>(&path).map_err(Error::io(format!("read {}", path.display())))?;
        if let Some(stored) = stored.filter(|stored| stored.node_uid == node_uid) {
            return Ok(stored.private_key);
        }
        let stored = StoredKey { node_uid: node_uid.to_owned(), private_key: Self::generate()? };
        let written = fs::create_dir_all(dir).and_then(|()| files::write_json(&path, &stored));
        written.map(|()| stored.private_key).map_err(Error::io(format!("write {}", path.display())))
    }

    pub(in crate::network::mesh) fn remove(dir: &Path) -> Result<()> {
        match fs::remove_file(dir.join(KEY_FILE)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                Err(Error::io("remove the WireGuard key")(error))
            }
            _ => Ok(()),
        }
    }

    fn generate() -> Result<Self> {
        let mut key = [0; 32];
        let filled = fs::File::open("/dev/urandom").and_then(|mut random| random.read_exact(&mut key));
        filled.map_err(Error::io("generate a WireGuard key"))?;
        // Clamp as RFC 7748 says. The kernel does so too, and the key that it reports must equal this one.
        key[0] &= 0b1111_1000;
        key[31] = key[31] & 0b0111_1111 | 0b0100_0000;
        Ok(Self(key))
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn wireguard_key_is_private_and_lasts_as_long_as_its_node() {
        let dir = tempfile::tempdir().unwrap();
        let load = |uid| PrivateKey::load_or_create(dir.path(), uid).unwrap().0;
        let first = load("one");
        assert_eq!(fs::metadata(dir.path().join(KEY_FILE)).unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(load("one"), first);
        let second = load("two");
        assert_ne!(second, first);
        PrivateKey::remove(dir.path()).unwrap();
        assert_ne!(load("two"), second);
    }

    #[test]
    fn wireguard_public_key_is_32_bytes_in_base64() {
        let key = PublicKey([7; 32]);
        assert_eq!(PublicKey::parse(&key.to_string()), Some(key));
        assert_eq!(["", "AAAA", "not base64"].map(PublicKey::parse), [None; 3]);
    }
}
