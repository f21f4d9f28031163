use super::*;

const TEXT: &str = "token,jürgen,🦀\r\nsecond\n";
const PEM: &str = "-----BEGIN CERTIFICATE-----\nAQID\n-----END CERTIFICATE-----\n";

fn marked(text: &str) -> String {
    format!("{BOM}{text}")
}

fn utf16le(text: &str) -> Vec<u8> {
    text.encode_utf16().flat_map(u16::to_le_bytes).collect()
}

fn utf16be(text: &str) -> Vec<u8> {
    text.encode_utf16().flat_map(u16::to_be_bytes).collect()
}

/// Returns `text` in each encoding that a BOM selects.
fn with_each_bom(text: &str) -> [Vec<u8>; 3] {
    let text = marked(text);
    [utf16le(&text), utf16be(&text), text.into_bytes()]
}

#[track_caller]
fn assert_refused(bytes: &[u8], expected: &str) {
    let error = decode(bytes).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::InvalidData);
    assert!(error.to_string().starts_with(expected), "{error}");
}

#[test]
fn bom_selects_the_encoding_and_utf8_is_the_default() {
    for bytes in with_each_bom(TEXT) {
        assert_eq!(decode(bytes).unwrap(), TEXT);
    }
    assert_eq!(decode(TEXT).unwrap(), TEXT);
    assert_eq!(decode("").unwrap(), "");
}

#[test]
fn utf16_without_a_bom_is_refused() {
    assert_refused(&utf16le(PEM), "line 1: invalid UTF-8 (a NUL");
    assert_refused(&utf16be(PEM), "line 1: invalid UTF-8 (a NUL");
}

#[test]
fn invalid_bytes_and_nul_are_refused_with_line_number() {
    assert_refused(b"a\nb\n\xe9", "line 3: invalid UTF-8; save the file as UTF-8");
    assert_refused(b"a\nb\0", "line 2: invalid UTF-8 (a NUL");
    assert_refused(b"\xff\xfea\0\n\0b", "line 2: invalid UTF-16LE");

    let utf32 = b"\xff\xfe\0\0a\0\0\0";
    assert_refused(utf32, "line 1: invalid UTF-16LE (a NUL");
}

#[test]
fn bom_is_stripped_from_each_concatenated_file() {
    for bytes in with_each_bom(TEXT) {
        assert_eq!(decode(bytes.repeat(3)).unwrap(), TEXT.repeat(3));
    }
    assert_eq!(decode(format!("a\n{BOM}{BOM}b\r{BOM}c")).unwrap(), "a\nb\rc");
}

#[test]
fn bom_inside_a_json_string_is_content() {
    let json = format!("{{\"ca.crt\": \"{BOM}-----BEGIN CERTIFICATE-----\\n\"}}\n");
    assert_eq!(decode(json.clone()).unwrap(), json);
}

#[test]
fn pem_chain_of_mixed_encodings_is_refused() {
    // A part of odd length is malformed UTF-16, so both lengths are tried.
    for second_part in [PEM.to_owned(), format!("{PEM}\n")] {
        for (first_encoding, first) in with_each_bom(PEM).iter().enumerate() {
            for (second_encoding, second) in with_each_bom(&second_part).iter().enumerate() {
                if first_encoding != second_encoding {
                    assert_refused(&[first.as_slice(), second].concat(), "line 4: invalid UTF-");
                }
            }
        }

        let unmarked = [utf16le(&marked(PEM)), second_part.into_bytes()].concat();
        assert_refused(&unmarked, "line 4: invalid UTF-16LE");
    }
}

#[test]
fn pem_chain_whose_part_lacks_its_final_newline_is_refused() {
    for bytes in with_each_bom(PEM.trim_end()) {
        assert_refused(&bytes.repeat(2), "line 3: a PEM header");
    }
}

#[test]
fn inline_pem_setting_is_decoded() {
    let mut data = Some(STANDARD.encode(marked(PEM).repeat(2)));
    decode_pem_setting(&mut data, None).unwrap();
    assert_eq!(data, Some(STANDARD.encode(PEM.repeat(2))));
}

#[test]
fn pem_file_is_inlined_only_if_decoding_changes_it() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let mut data = None;

    std::fs::write(&file, PEM).unwrap();
    decode_pem_setting(&mut data, Some(file.path())).unwrap();
    assert_eq!(data, None);

    std::fs::write(&file, utf16le(PEM)).unwrap();
    let error = decode_pem_setting(&mut data, Some(file.path())).unwrap_err().to_string();
    assert!(error.starts_with(&format!("{}: line 1: ", file.path().display())), "{error}");

    std::fs::write(&file, utf16le(&marked(PEM))).unwrap();
    decode_pem_setting(&mut data, Some(file.path())).unwrap();
    assert_eq!(data, Some(STANDARD.encode(PEM)));
}

#[test]
fn text_file_is_limited_to_64_mib() {
    let file = tempfile::NamedTempFile::new().unwrap();
    file.as_file().set_len((64 << 20) + 1).unwrap();
    assert_eq!(read(&file).unwrap_err().to_string(), "larger than the limit of 64 MiB");
}
