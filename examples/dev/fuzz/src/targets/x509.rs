use std::sync::LazyLock;
use std::time::Duration;

use kube_shared_transport::Verifier;
use rustls::client::danger::ServerCertVerifier;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, UnixTime};

use crate::Target;

/// A certificate that was patched for webpki verifies only if its CA signed exactly these bytes.
pub const X509: Target = Target { name: "x509", check, seeds, max_memory: 4 << 20 };

/// A time in 2030, when all seeds are valid.
const NOW: Duration = Duration::from_secs(1_900_000_000);

/// A CA, and what it has signed: a certificate of version 1, one with `CA:TRUE`, and an ordinary one.
static CERTIFICATES: LazyLock<Vec<CertificateDer<'static>>> = LazyLock::new(|| {
    CertificateDer::pem_slice_iter(include_bytes!("../../seeds/x509.pem")).flatten().collect()
});
static VERIFIER: LazyLock<Verifier> = LazyLock::new(|| Verifier::new([CERTIFICATES[0].clone()]));

fn check(input: &[u8]) -> bool {
    let now = UnixTime::since_unix_epoch(NOW);
    let der = CertificateDer::from(input.to_vec());
    let is_signed = VERIFIER.verify_client(&der, std::slice::from_ref(&der), now).is_ok();
    assert_eq!(is_signed, CERTIFICATES.contains(&der));

    // No signature protects a trusted certificate, so mutations reach its names and constraints.
    let trusting = Verifier::new([der.clone()]);
    let name = "a.test".try_into().expect("it is a DNS name");
    let _ = trusting.verify_server_cert(&der, &[], &name, &[], now);
    let _ = trusting.verify_server_cert(&CERTIFICATES[3], &[], &name, &[], now);
    trusting.verify_client(&der, &[], now).is_ok()
}

fn seeds() -> Vec<Vec<u8>> {
    CERTIFICATES.iter().map(|der| der.to_vec()).collect()
}
