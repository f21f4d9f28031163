//! Netlink attributes: type-length-value records, which may nest.

use std::net::IpAddr;

/// The flag in an attribute's type that marks nested attributes (`NLA_F_NESTED`).
const NESTED: u16 = 1 << 15;
/// The bits of an attribute's type that are not flags (`NLA_TYPE_MASK`).
const TYPE_MASK: u16 = 0x3fff;
/// The size of the length and type that precede an attribute's value (`NLA_HDRLEN`).
const HEADER_BYTES: usize = 4;
/// Attributes are padded to a multiple of this many bytes (`NLA_ALIGNTO`).
const ALIGNMENT: usize = 4;

/// Appends netlink attributes to a message.
#[derive(Debug)]
pub struct AttributeWriter<'a>(&'a mut Vec<u8>);

// The methods run several times per set element, and release builds have no link-time optimization.
impl<'a> AttributeWriter<'a> {
    #[inline]
    pub fn new(buffer: &'a mut Vec<u8>) -> Self {
        Self(buffer)
    }

    #[inline]
    pub fn bytes(&mut self, kind: u16, value: &[u8]) {
        let start = self.open(kind);
        self.0.extend_from_slice(value);
        self.close(start);
    }

    /// Appends a NUL-terminated string attribute.
    #[inline]
    pub fn string(&mut self, kind: u16, value: &str) {
        let start = self.open(kind);
        self.0.extend_from_slice(value.as_bytes());
        self.0.push(0);
        self.close(start);
    }

    /// Appends a `u32` attribute in network byte order, as netfilter expects.
    #[inline]
    pub fn put_u32(&mut self, kind: u16, value: u32) {
        self.bytes(kind, &value.to_be_bytes());
    }

    #[inline]
    pub fn put_u64(&mut self, kind: u16, value: u64) {
        self.bytes(kind, &value.to_be_bytes());
    }

    #[inline]
    pub fn nested(&mut self, kind: u16, fill: impl FnOnce(&mut AttributeWriter<'_>)) {
        let start = self.open(kind | NESTED);
        fill(&mut AttributeWriter(self.0));
        self.close(start);
    }

    /// Appends attributes that are already encoded.
    #[inline]
    pub fn raw(&mut self, encoded: &[u8]) {
        self.0.extend_from_slice(encoded);
    }

    #[inline]
    fn open(&mut self, kind: u16) -> usize {
        let start = self.0.len();
        self.0.extend_from_slice(&[0, 0]);
        self.0.extend_from_slice(&kind.to_ne_bytes());
        start
    }

    /// Writes the attribute's length, which excludes the padding to four bytes. Callers keep an attribute
    /// under 64 KiB.
    #[inline]
    fn close(&mut self, start: usize) {
        let length = u16::try_from(self.0.len() - start).unwrap_or(u16::MAX);
        self.0[start..start + 2].copy_from_slice(&length.to_ne_bytes());
        self.0.resize(self.0.len().next_multiple_of(ALIGNMENT), 0);
    }
}

/// Finds the first attribute of a type. Returns the whole attribute, with header and padding, and its value.
#[inline]
pub fn find_attribute(mut attributes: &[u8], attribute_type: u16) -> Option<(&[u8], &[u8])> {
    loop {
        let header = attributes.first_chunk::<HEADER_BYTES>()?;
        let length = usize::from(u16::from_ne_bytes([header[0], header[1]]));
        let kind = u16::from_ne_bytes([header[2], header[3]]) & TYPE_MASK;
        let value = attributes.get(HEADER_BYTES..length)?;
        let padded = length.next_multiple_of(ALIGNMENT).min(attributes.len());
        if kind == attribute_type {
            return Some((attributes.get(..padded)?, value));
        }
        attributes = attributes.get(padded..)?;
    }
}

/// Returns the values of a list: nested attributes that are all of type 0.
pub fn list_items(mut list: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let (whole, value) = find_attribute(list, 0)?;
        list = list.get(whole.len()..)?;
        Some(value)
    })
}

/// Parses the 4 or 16 bytes of an IP address.
pub fn parse_address(bytes: &[u8]) -> Option<IpAddr> {
    if let Ok(ipv4) = <[u8; 4]>::try_from(bytes) {
        return Some(IpAddr::from(ipv4));
    }
    <[u8; 16]>::try_from(bytes).ok().map(IpAddr::from)
}
