//! Parses the PEM in Secrets and ConfigMaps, which has the byte order marks of the files that it came from.

use rustls::pki_types::pem::PemObject;

/// Parses all blocks of type `T`. Returns `None` if one is malformed or the data has a part in UTF-16, so that a
/// chain never loads in part.
pub(crate) fn parse_all<T: PemObject>(data: &[u8]) -> Option<Vec<T>> {
    // Go accepts any bytes between the blocks, so stored Secrets may have comments that are not UTF-8.
    let text = kube_shared_base::text::decode(String::from_utf8_lossy(data).into_owned()).ok()?;
    T::pem_slice_iter(text.as_bytes()).collect::<Result<_, _>>().ok()
}

#[cfg(test)]
mod tests {
    use rustls::pki_types::CertificateDer;

    use super::*;

    const PEM: &str = "\u{feff}-----BEGIN CERTIFICATE-----\nAQID\n-----END CERTIFICATE-----\n";

    fn count(parts: &[&[u8]]) -> Option<usize> {
        parse_all::<CertificateDer<'static>>(&parts.concat()).map(|chain| chain.len())
    }

    #[test]
    fn pem_chain_in_a_secret_loads_whole_or_not_at_all() {
        let utf16: Vec<u8> = PEM.encode_utf16().flat_map(u16::to_le_bytes).collect();

        assert_eq!(count(&[PEM.as_bytes(), PEM.as_bytes()]), Some(2));
        assert_eq!(count(&[b"friendlyName: caf\xe9\n", PEM.as_bytes()]), Some(1));
        assert_eq!(count(&[PEM.as_bytes(), &utf16]), None);
        assert_eq!(count(&[&utf16, PEM.as_bytes()]), None);
        assert_eq!(count(&[PEM.trim_end().as_bytes(), PEM.as_bytes()]), None);
    }
}
