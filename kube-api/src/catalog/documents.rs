//! The documents of discovery that are large and asked for often.

use std::sync::OnceLock;

use kube_api_kinds::kinds::Kinds;
use kube_api_storage::encode::Format;
use sha2::{Digest, Sha512};

use crate::catalog::aggregated::Apis;
use crate::catalog::discovery;
use crate::catalog::openapi::Document;

/// Aggregated discovery in each format, of `/apis` and of `/api`, made when it is first asked for.
#[derive(Debug, Default)]
pub(crate) struct Discovery([[OnceLock<Document>; Format::ALL.len()]; 2]);

impl Discovery {
    /// Of `/api` with `core`, otherwise of `/apis`.
    pub(crate) fn aggregated(&self, kinds: &Kinds, apis: &Apis, core: bool, format: Format) -> &Document {
        let [groups, core_group] = &self.0;
        let slots = if core { core_group } else { groups };
        let at = Format::ALL.iter().position(|known| *known == format).unwrap_or_default();
        slots[at].get_or_init(|| {
            let value = discovery::with_others(kinds, apis, core);
            let bytes = format.encode(&value).unwrap_or_else(|| value.to_string().into());
            let hash = Sha512::digest(&bytes).iter().map(|byte| format!("{byte:02X}")).collect();
            Document { bytes, hash }
        })
    }
}
