//! Formats a distinguished name as nginx's `$ssl_client_s_dn` does (RFC 2253). x509-parser's own format escapes
//! nothing, so a value with a comma could pass for further attributes.

use x509_parser::asn1_rs::{Any, Tag, ToDer};
use x509_parser::x509::{AttributeTypeAndValue, X509Name};

/// OpenSSL's names for attribute types.
const ATTRIBUTE_NAMES: [(&str, &str); 19] = [
    ("2.5.4.3", "CN"),
    ("2.5.4.4", "SN"),
    ("2.5.4.5", "serialNumber"),
    ("2.5.4.6", "C"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.9", "street"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("2.5.4.12", "title"),
    ("2.5.4.13", "description"),
    ("2.5.4.15", "businessCategory"),
    ("2.5.4.17", "postalCode"),
    ("2.5.4.42", "GN"),
    ("2.5.4.46", "dnQualifier"),
    ("2.5.4.97", "organizationIdentifier"),
    ("0.9.2342.19200300.100.1.1", "UID"),
    ("0.9.2342.19200300.100.1.25", "DC"),
    ("1.2.840.113549.1.9.1", "emailAddress"),
];

/// Returns the attributes in reverse order, as printable ASCII.
pub(super) fn format_name(name: &X509Name<'_>) -> Option<String> {
    let mut parts = Vec::new();
    for part in name.iter() {
        let mut attributes: Vec<_> = part.iter().map(format_attribute).collect::<Option<_>>()?;
        attributes.reverse();
        parts.push(attributes.join("+"));
    }
    parts.reverse();
    Some(parts.join(","))
}

fn format_attribute(attribute: &AttributeTypeAndValue<'_>) -> Option<String> {
    let oid = attribute.attr_type().to_id_string();
    let name = ATTRIBUTE_NAMES.iter().find(|(known, _)| *known == oid).map(|(_, name)| *name);
    let value = attribute.attr_value();

    if let Some(name) = name
        && let Some(text) = decode_text(value)
    {
        return Some(format!("{name}={}", escape(&text)));
    }
    // RFC 2253 writes any other value as its DER encoding.
    Some(format!("{}=#{}", name.unwrap_or(&oid), hex::encode_upper(value.to_der_vec().ok()?)))
}

fn decode_text(value: &Any<'_>) -> Option<String> {
    match value.tag() {
        Tag::Utf8String => String::from_utf8(value.data.to_vec()).ok(),
        Tag::PrintableString | Tag::Ia5String | Tag::NumericString | Tag::TeletexString => {
            Some(value.data.iter().copied().map(char::from).collect())
        }
        Tag::BmpString => String::from_utf16be(value.data).ok(),
        _ => None,
    }
}

fn escape(text: &str) -> String {
    let mut escaped = String::new();
    for (index, byte) in text.bytes().enumerate() {
        let is_special = match byte {
            b',' | b'+' | b'"' | b'\\' | b'<' | b'>' | b';' => true,
            b'#' => index == 0,
            b' ' => index == 0 || index + 1 == text.len(),
            _ => false,
        };
        if is_special {
            escaped.push('\\');
        }

        if matches!(byte, b' '..=b'~') {
            escaped.push(char::from(byte));
        } else {
            escaped += &format!("\\{byte:02X}");
        }
    }
    escaped
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, DistinguishedName, DnType, KeyPair, PKCS_ECDSA_P256_SHA256};

    use super::*;

    #[test]
    fn distinguished_name_is_reversed_and_escaped() {
        let mut params = CertificateParams::default();
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(DnType::CustomDnType(vec![1, 2, 3, 4]), "x");
        params.distinguished_name.push(DnType::OrganizationName, "#a,CN=b+c ");
        params.distinguished_name.push(DnType::CommonName, "Zo\u{eb}\n");
        let certificate =
            params.self_signed(&KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).unwrap()).unwrap();

        let (_, parsed) = x509_parser::parse_x509_certificate(certificate.der()).unwrap();
        let expected = r"CN=Zo\C3\AB\0A,O=\#a\,CN=b\+c\ ,1.2.3.4=#0C0178";
        assert_eq!(format_name(parsed.subject()).unwrap(), expected);
    }
}
