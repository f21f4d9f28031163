//! CEL string values.

use std::fmt;
use std::ops::Deref;
use std::sync::Arc;

/// A CEL string, borrowed from the input or created during evaluation.
#[doc(alias = "String")]
#[derive(Debug, Clone)]
pub enum Text<'d> {
    /// Borrowed from the input.
    Borrowed(&'d str),
    /// Created during evaluation.
    Shared(Arc<str>),
}

impl Deref for Text<'_> {
    type Target = str;

    fn deref(&self) -> &str {
        match self {
            Self::Borrowed(text) => text,
            Self::Shared(text) => text,
        }
    }
}

impl fmt::Display for Text<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self)
    }
}
