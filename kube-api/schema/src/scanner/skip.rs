//! Skips values without building them.

use serde::de::IgnoredAny;

use super::JsonScanner;

/// The nesting depth beyond which the general parser takes over, which does not recurse.
const MAX_RECURSION: u8 = 64;

impl<'a> JsonScanner<'a> {
    /// Consumes a well-formed value, which may contain whitespace, and returns its text.
    pub fn value_text(&mut self) -> Option<&'a [u8]> {
        let start = self.0;
        self.or_general(|scanner| scanner.skip_nested(MAX_RECURSION))?;
        Some(self.consumed_of(start))
    }

    /// Runs `skip`, and if it fails, skips the same value with the general parser.
    #[inline]
    fn or_general(&mut self, skip: impl FnOnce(&mut Self) -> Option<()>) -> Option<()> {
        let start = self.0;
        if skip(self).is_some() {
            return Some(());
        }

        self.0 = start;
        self.deserialize::<IgnoredAny>().map(drop)
    }

    fn skip_nested(&mut self, depth: u8) -> Option<()> {
        match self.0.first()? {
            b'{' => self.skip_members(depth.checked_sub(1)?),
            b'[' => self.skip_items(depth.checked_sub(1)?),
            b'"' => self.skip_string(),
            b't' | b'f' => self.boolean().map(drop),
            b'n' => self.literal(b"null"),
            _ => self.or_general(|scanner| scanner.integer().map(drop)),
        }
    }

    fn skip_members(&mut self, depth: u8) -> Option<()> {
        let mut has_more = self.open(*b"{}")?;
        while has_more {
            // `skip_string` falls back to the general parser, which would accept any value as a key.
            if self.0.first() != Some(&b'"') {
                return None;
            }
            self.skip_string()?;
            self.literal(b":")?;

            // Every leaf of a `fieldsV1` set is an empty object, which needs no recursion.
            if self.literal(b"{}").is_none() {
                self.skip_nested(depth)?;
            }
            has_more = self.next(b'}')?;
        }
        Some(())
    }

    fn skip_items(&mut self, depth: u8) -> Option<()> {
        let mut has_more = self.open(*b"[]")?;
        while has_more {
            self.skip_nested(depth)?;
            has_more = self.next(b']')?;
        }
        Some(())
    }

    #[inline]
    fn skip_string(&mut self) -> Option<()> {
        self.or_general(|scanner| scanner.canonical_string().map(drop))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn check(json: &str) {
        let mut scanner = JsonScanner::new(json.as_bytes());
        let is_skipped = scanner.value_text().is_some() && scanner.rest().trim_ascii().is_empty();
        assert_eq!(is_skipped, serde_json::from_str::<IgnoredAny>(json).is_ok(), "{json}");
    }

    #[test]
    fn skipping_accepts_unusual_json() {
        check(r#"{"ü\n":[1.5e3,-0,"\u00fc\"",{},[]],"b": [ null , true ]}"#);
        check(&format!("{}{}", "[".repeat(10_000), "]".repeat(10_000)));
        check("{1:2}");
    }

    proptest! {
        #[test]
        fn skipping_accepts_what_serde_json_accepts(
            json in r#"(\{|\}|\[|\]|,|:|"a"|"\\""|"|\\|0|-1|\.5|null|true| |\{"a":){0,8}"#,
        ) {
            check(&json);
        }
    }
}
