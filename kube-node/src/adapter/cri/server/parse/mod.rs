//! Converts CRI requests to the `Runtime` trait's types. A request that those types cannot express fails with
//! [`Error::Invalid`].

mod container;
mod linux;
mod sandbox;
#[cfg(test)]
mod tests;

use cri_client::v1;

pub(super) use container::{STOP_SIGNAL_ANNOTATION, container};
pub(super) use linux::resources;
pub(super) use sandbox::sandbox;

use crate::{Error, Result};

/// The two names that a request has for an image.
pub(super) struct ImageNames {
    /// The name or ID by which the image is looked up.
    pub(super) reference: String,
    /// The name in the pod's spec, or the reference if the client does not send it.
    user_specified: String,
}

pub(super) fn image(from: Option<v1::ImageSpec>) -> Result<ImageNames> {
    let v1::ImageSpec { image, user_specified_image, .. } = from.unwrap_or_default();
    require(!image.is_empty(), "no image is named")?;

    let user_specified = if user_specified_image.is_empty() { image.clone() } else { user_specified_image };
    Ok(ImageNames { reference: image, user_specified })
}

pub(super) fn port(number: i32) -> Result<u16> {
    match u16::try_from(number) {
        Ok(port) if port > 0 => Ok(port),
        _ => Err(Error::Invalid(format!("invalid port {number}"))),
    }
}

/// Fails with `message` unless `condition` holds.
fn require(condition: bool, message: &str) -> Result<()> {
    if condition { Ok(()) } else { Err(Error::Invalid(message.to_owned())) }
}

/// Parses a protobuf enum and rejects unknown values. The generated getters would return the default instead,
/// which may be the less secure option.
fn parse_enum<T: TryFrom<i32>>(field: &str, value: i32) -> Result<T> {
    T::try_from(value).map_err(|_| Error::Invalid(format!("unknown {field} {value}")))
}
