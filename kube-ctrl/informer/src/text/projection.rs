//! Strips unneeded fields from JSON before it is decoded.

use serde::de::DeserializeOwned;

use super::JsonScanner;
use crate::decode::{ReadError, decode_text};

/// A projection that selects which parts of a JSON value to keep. On an array it applies to each item.
///
/// ```
/// use kube_ctrl_informer::JsonProjection::{self, Nothing, Within};
///
/// const NO_IMAGES: JsonProjection = Within(&[("containers", Within(&[("image", Nothing)]))]);
/// let left = NO_IMAGES.sift(r#"{"containers": [{"name": "web", "image": "shop"}]}"#);
/// assert_eq!(left.unwrap(), r#"{"containers":[{"name":"web"}]}"#);
/// ```
#[doc(alias = "Projection")]
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum JsonProjection {
    /// Drops the JSON field entirely, both name and value.
    Nothing,
    /// Applies these projections to the named fields, and keeps all other fields.
    Within(&'static [(&'static str, JsonProjection)]),
    /// Keeps the whole value if its JSON contains one of these strings, and drops it otherwise.
    Mentioning(&'static [&'static str]),
}

impl JsonProjection {
    /// Applies the projection to JSON text. Returns `None` if the scan finds invalid JSON.
    pub fn sift(&self, text: &str) -> Option<String> {
        let mut output = String::with_capacity(text.len());
        self.copy(&mut JsonScanner::new(text), &mut output)?;
        Some(output)
    }

    /// Applies the projection and decodes the result as [`decode`](crate::decode()) does.
    ///
    /// # Errors
    /// Fails if the projected JSON does not match the type.
    pub fn decode<K: DeserializeOwned>(&self, text: &str) -> Result<K, ReadError> {
        decode_text(self.sift(text).as_deref().unwrap_or(text))
    }

    /// Consumes a value and appends its projection to `output`. Returns whether anything was kept.
    fn copy(&self, scan: &mut JsonScanner<'_>, output: &mut String) -> Option<bool> {
        if scan.peek()? != b'[' || matches!(self, Self::Nothing) {
            return self.copy_one(scan, output);
        }
        output.push('[');
        scan.items(|scan| {
            if self.copy_one(scan, output)? {
                output.push(',');
            }
            Some(())
        })?;
        close(output, ']');
        Some(true)
    }

    fn copy_one(&self, scan: &mut JsonScanner<'_>, output: &mut String) -> Option<bool> {
        if let (Self::Within(fields), b'{') = (self, scan.peek()?) {
            output.push('{');
            scan.members(|scan, name| copy_member(fields, name, scan, output))?;
            close(output, '}');
            return Some(true);
        }

        let value = scan.value()?;
        let is_kept = match self {
            Self::Nothing => false,
            Self::Within(_) => true,
            Self::Mentioning(needles) => needles.iter().any(|needle| value.contains(needle)),
        };
        if is_kept {
            output.push_str(value);
        }
        Some(is_kept)
    }
}

fn copy_member(
    fields: &[(&str, JsonProjection)],
    name: &str,
    scan: &mut JsonScanner<'_>,
    output: &mut String,
) -> Option<()> {
    let before = output.len();
    output.push('"');
    output.push_str(name);
    output.push_str("\":");
    let is_kept = match fields.iter().find(|(field, _)| *field == name) {
        Some((_, projection)) => projection.copy(scan, output)?,
        None => {
            output.push_str(scan.value()?);
            true
        }
    };
    if is_kept {
        output.push(',');
    } else {
        output.truncate(before);
    }
    Some(())
}

fn close(output: &mut String, bracket: char) {
    if output.ends_with(',') {
        output.pop();
    }
    output.push(bracket);
}
