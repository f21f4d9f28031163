//! Computes the contents of a `clusterTrustBundle` projection, without I/O.

use std::collections::BTreeSet;

use base64::{Engine, engine::general_purpose::STANDARD};
use k8s_openapi::api::core::v1::ClusterTrustBundleProjection;
use kube::core::{Selector, SelectorExt};
use x509_parser::pem::Pem;

use crate::{Error, Result, state::objects::TrustBundle};

/// Returns the certificates of the selected ClusterTrustBundles, deduplicated, in an order that does not
/// reveal which bundle they came from.
pub(super) fn trust_anchors(source: &ClusterTrustBundleProjection, all: &[TrustBundle]) -> Result<String> {
    let selector = source.label_selector.clone().map(Selector::try_from).transpose();
    let selector = selector.map_err(|error| Error::Invalid(format!("invalid labelSelector: {error}")))?;

    let selected: Vec<_> =
        all.iter().filter(|bundle| is_selected(bundle, source, selector.as_ref())).collect();
    if selected.is_empty() && source.optional != Some(true) {
        return Err(Error::Failed(match &source.name {
            Some(name) => format!("ClusterTrustBundle {name:?} not found"),
            None => "combination of signerName and labelSelector matched zero ClusterTrustBundles".to_owned(),
        }));
    }

    let unique: BTreeSet<_> =
        selected.iter().flat_map(|bundle| certificates(&bundle.spec.trust_bundle)).collect();
    Ok(unique.into_iter().collect())
}

fn is_selected(
    bundle: &TrustBundle,
    source: &ClusterTrustBundleProjection,
    selector: Option<&Selector>,
) -> bool {
    if let Some(name) = &source.name {
        return bundle.metadata.name.as_ref() == Some(name);
    }

    // An unset selector matches nothing, unlike an empty one.
    let Some(selector) = selector else { return false };
    source.signer_name.as_ref() == Some(&bundle.spec.signer_name)
        && selector.matches(&bundle.metadata.labels.clone().unwrap_or_default())
}

/// Extracts the PEM certificate blocks from `text`, and drops any surrounding content.
pub(super) fn certificates(text: &str) -> impl Iterator<Item = String> {
    let blocks = Pem::iter_from_buffer(text.as_bytes()).map_while(Result::ok);
    blocks.filter(|block| block.label == "CERTIFICATE").map(|block| pem(&block.label, &block.contents))
}

pub(super) fn pem(label: &str, der: &[u8]) -> String {
    /// The bytes that fill a line of 64 characters.
    const LINE_BYTES: usize = 48;

    let lines: String = der.chunks(LINE_BYTES).map(|line| STANDARD.encode(line) + "\n").collect();
    format!("-----BEGIN {label}-----\n{lines}-----END {label}-----\n")
}
