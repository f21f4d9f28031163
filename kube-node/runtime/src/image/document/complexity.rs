//! Estimates the memory that a JSON document takes once decoded, which can be a hundred times its size.

/// A map with entries takes about as much memory as so many other values.
const MAP_WEIGHT: usize = 8;

/// Fails if a document has more than `limit` values. It need not be valid.
pub(in crate::image) fn check_complexity(json: &[u8], limit: usize) -> serde_json::Result<()> {
    let mut values = 0;
    let mut is_in_string = false;
    let mut previous = b' ';
    let mut bytes = json.iter().copied().filter(|byte| !byte.is_ascii_whitespace());

    while let Some(byte) = bytes.next() {
        match (is_in_string, byte) {
            (true, b'\\') => _ = bytes.next(),
            (true, b'"') => is_in_string = false,
            (false, b'"') => {
                is_in_string = true;
                if previous == b'{' {
                    values += MAP_WEIGHT;
                }
            }
            (false, b',' | b'[') => values += 1,
            _ => {}
        }
        previous = byte;
    }

    if values > limit {
        return Err(serde::de::Error::custom(format!("the document has more than {limit} values")));
    }
    Ok(())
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
