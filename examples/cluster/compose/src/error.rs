//! What can go wrong with a cluster.

use std::fmt;

/// The result of this crate's fallible operations.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// An error of any type, whose text is for a person.
pub type Failure = Box<dyn std::error::Error + Send + Sync>;

/// Why a cluster did not start or go on, or why a step of a test failed.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A component did not start, or failed later.
    #[error("{component}: {source}")]
    #[non_exhaustive]
    Component {
        /// Its upstream name, such as `kube-scheduler`.
        component: &'static str,
        /// Its own error.
        source: Failure,
    },
    /// The API server refused a request.
    #[error(transparent)]
    Api(Box<kube::Error>),
    /// A manifest or an argument is wrong; the text says where.
    #[error("{0}")]
    Invalid(String),
    /// A wait timed out; the text has the conditions and events of the objects concerned.
    #[error("{0}")]
    Timeout(String),
}

impl Error {
    /// Names the component of an error, for `map_err`.
    pub(crate) fn of<E: Into<Failure>>(component: &'static str) -> impl FnOnce(E) -> Self {
        move |source| Self::Component { component, source: source.into() }
    }
}

impl From<kube::Error> for Error {
    fn from(error: kube::Error) -> Self {
        Self::Api(Box::new(error))
    }
}

/// As `Display`: this is what a test that returns the error prints, and escaped line feeds would hide the report.
impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// An error with its causes in one line, each said once.
pub fn explained(error: &(dyn std::error::Error + 'static)) -> String {
    let (mut text, mut next) = (String::new(), Some(error));
    while let Some(cause) = next {
        next = cause.source();
        let said = match cause.downcast_ref::<kube::Error>() {
            Some(kube::Error::Api(status)) => status.message.clone(),
            // What comes next says it without the name of a type.
            Some(kube::Error::Service(_)) => continue,
            _ => cause.to_string(),
        };
        if !text.contains(&said) {
            text.push_str(if text.is_empty() { "" } else { ": " });
            text.push_str(&said);
        }
    }
    text
}
