//! Leaves out of a text what nobody is going to read.

use serde::de::DeserializeOwned;

use super::Scan;
use crate::{ReadError, decode};

/// A projection that selects which parts of a JSON value to keep. On an array it applies to each item.
///
/// ```
/// use kube_ctrl_informer::Sieve::{self, Nothing, Within};
///
/// const NO_IMAGES: Sieve = Within(&[("containers", Within(&[("image", Nothing)]))]);
/// let left = NO_IMAGES.sift(r#"{"containers": [{"name": "web", "image": "shop"}]}"#);
/// assert_eq!(left.unwrap(), r#"{"containers":[{"name":"web"}]}"#);
/// ```
#[doc(alias = "Projection")]
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum Sieve {
    /// Drops the field, including its name.
    Nothing,
    /// Applies these projections to the named fields, and keeps all other fields.
    Within(&'static [(&'static str, Sieve)]),
    /// Keeps the whole value if its JSON contains one of these strings, and drops it otherwise.
    Mentioning(&'static [&'static str]),
}

impl Sieve {
    /// Applies the projection; `None` if the text is found not to be JSON.
    pub fn sift(&self, text: &str) -> Option<String> {
        let mut left = String::with_capacity(text.len());
        self.copy(&mut Scan::new(text), &mut left)?;
        Some(left)
    }

    /// Applies the projection and decodes the result as [`decode`] does.
    ///
    /// # Errors
    /// If the result does not match the type.
    pub fn decode<K: DeserializeOwned>(&self, text: &str) -> Result<K, ReadError> {
        let left = self.sift(text);
        let text = left.as_deref().unwrap_or(text);
        serde_json::from_str(text).or_else(|_| decode(serde_json::from_str(text)?))
    }

    /// Passes a value and writes what is left of it; says whether anything is.
    fn copy(&self, scan: &mut Scan<'_>, left: &mut String) -> Option<bool> {
        if scan.peek()? != b'[' || matches!(self, Self::Nothing) {
            return self.copy_one(scan, left);
        }
        left.push('[');
        scan.items(|scan| self.copy_one(scan, left).map(|is_kept| left.extend(is_kept.then_some(','))))?;
        close(left, ']');
        Some(true)
    }

    fn copy_one(&self, scan: &mut Scan<'_>, left: &mut String) -> Option<bool> {
        if let (Self::Within(fields), b'{') = (self, scan.peek()?) {
            left.push('{');
            scan.members(|scan, name| member(fields, name, scan, left))?;
            close(left, '}');
            return Some(true);
        }
        let kept = Some(scan.value()?).filter(|value| match self {
            Self::Nothing => false,
            Self::Within(_) => true,
            Self::Mentioning(words) => words.iter().any(|word| value.contains(word)),
        });
        left.extend(kept);
        Some(kept.is_some())
    }
}

fn member(fields: &[(&str, Sieve)], name: &str, scan: &mut Scan<'_>, left: &mut String) -> Option<()> {
    let before = left.len();
    left.push('"');
    left.push_str(name);
    left.push_str("\":");
    let is_kept = match fields.iter().find(|(known, _)| *known == name) {
        Some((_, sieve)) => sieve.copy(scan, left)?,
        None => {
            left.push_str(scan.value()?);
            true
        }
    };
    match is_kept {
        true => left.push(','),
        false => left.truncate(before),
    }
    Some(())
}

fn close(left: &mut String, bracket: char) {
    if left.ends_with(',') {
        left.pop();
    }
    left.push(bracket);
}
