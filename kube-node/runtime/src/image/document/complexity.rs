//! Estimates the memory that a JSON document takes once decoded, which can be a hundred times its size.

/// The number of values that a non-empty map counts as, because it takes about as much memory.
const MAP_WEIGHT: usize = 8;

/// Fails if a document has more than `limit` values. The document is only scanned, so it need not be valid JSON.
pub(in crate::image) fn check_complexity(json: &[u8], limit: usize) -> serde_json::Result<()> {
    let mut values = 0;
    let mut previous = b' ';
    let mut bytes = json.iter().copied().filter(|byte| !byte.is_ascii_whitespace());

    while let Some(byte) = bytes.next() {
        match byte {
            b'"' => {
                // A string right after a brace is the first key of a map.
                if previous == b'{' {
                    values += MAP_WEIGHT;
                }
                skip_string(&mut bytes);
            }
            b',' | b'[' => values += 1,
            _ => {}
        }
        previous = byte;
    }

    if values > limit {
        return Err(serde::de::Error::custom(format!("the document has more than {limit} values")));
    }
    Ok(())
}

/// Consumes the rest of a string, including its closing quote.
fn skip_string(bytes: &mut impl Iterator<Item = u8>) {
    while let Some(byte) = bytes.next() {
        match byte {
            b'"' => return,
            b'\\' => {
                // The escaped character may be a quote.
                bytes.next();
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn complexity_counts_values_and_maps_outside_strings() {
        for (json, values) in
            [("[1, {}, []]", 4), (r#"{ "a": {"b": 1}}"#, 16), (r#"["\",[{\"", "\\", 1]"#, 3)]
        {
            assert!(check_complexity(json.as_bytes(), values).is_ok(), "{json}");
            assert!(check_complexity(json.as_bytes(), values - 1).is_err(), "{json}");
        }
    }
}
