//! Netlink message encoding: a fixed header followed by type-length-value attributes, which may nest.

/// Netlink message header flags (`NLM_F_*`).
pub(crate) mod flags {
    pub(crate) const REQUEST: u16 = 0x01;
    pub(crate) const ACK: u16 = 0x04;
    pub(crate) const EXCLUSIVE: u16 = 0x200;
    pub(crate) const DUMP: u16 = 0x300;
    pub(crate) const CREATE: u16 = 0x400;
    pub(crate) const APPEND: u16 = 0x800;
}

/// Combined length of `nlmsghdr` and `nfgenmsg`, in bytes.
const HEADER_LEN: usize = 20;
const NESTED: u16 = 1 << 15;
const BATCH_BEGIN: u16 = 0x10;
const BATCH_END: u16 = 0x11;

/// The type, flags and address family of a netfilter netlink message.
#[derive(Debug, Clone, Copy)]
pub(crate) struct MessageHeader {
    /// The message type: subsystem in the high byte, operation in the low byte.
    pub(crate) kind: u16,
    /// A combination of [`flags`]; `REQUEST` is always added.
    pub(crate) flags: u16,
    /// The address family (`NFPROTO_*`).
    pub(crate) family: u8,
}

/// Appends netlink attributes to a message.
#[derive(Debug)]
pub(crate) struct AttributeWriter<'a>(&'a mut Vec<u8>);

impl<'a> AttributeWriter<'a> {
    pub(crate) fn new(buffer: &'a mut Vec<u8>) -> Self {
        Self(buffer)
    }

    pub(crate) fn bytes(&mut self, kind: u16, value: &[u8]) {
        let start = self.open(kind);
        self.0.extend_from_slice(value);
        self.close(start);
    }

    /// Appends a NUL-terminated string attribute.
    pub(crate) fn string(&mut self, kind: u16, value: &str) {
        let start = self.open(kind);
        self.0.extend_from_slice(value.as_bytes());
        self.0.push(0);
        self.close(start);
    }

    /// Appends a `u32` attribute in network byte order, as netfilter expects.
    pub(crate) fn put_u32(&mut self, kind: u16, value: u32) {
        self.bytes(kind, &value.to_be_bytes());
    }

    pub(crate) fn put_u64(&mut self, kind: u16, value: u64) {
        self.bytes(kind, &value.to_be_bytes());
    }

    pub(crate) fn nested(&mut self, kind: u16, fill: impl FnOnce(&mut AttributeWriter<'_>)) {
        let start = self.open(kind | NESTED);
        fill(&mut AttributeWriter(self.0));
        self.close(start);
    }

    /// Appends attributes that are already encoded.
    pub(crate) fn raw(&mut self, encoded: &[u8]) {
        self.0.extend_from_slice(encoded);
    }

    fn open(&mut self, kind: u16) -> usize {
        let start = self.0.len();
        self.0.extend_from_slice(&[0, 0]);
        self.0.extend_from_slice(&kind.to_ne_bytes());
        start
    }

    /// Writes the attribute's length, which excludes the padding to four bytes. Callers keep an attribute
    /// under 64 KiB.
    fn close(&mut self, start: usize) {
        let length = u16::try_from(self.0.len() - start).unwrap_or(u16::MAX);
        self.0[start..start + 2].copy_from_slice(&length.to_ne_bytes());
        self.0.resize(self.0.len().next_multiple_of(4), 0);
    }
}

/// Netlink messages that are sent together. A batch started with [`NetlinkBatch::transaction`] is applied atomically.
#[derive(Debug)]
pub(crate) struct NetlinkBatch {
    buffer: Vec<u8>,
    count: u32,
    last: usize,
    subsystem: Option<u16>,
}

impl NetlinkBatch {
    /// Creates a batch of independent messages, without a transaction.
    pub(crate) fn non_atomic() -> Self {
        Self { buffer: Vec::new(), count: 0, last: 0, subsystem: None }
    }

    /// Creates an atomic transaction within one netfilter subsystem.
    pub(crate) fn transaction(subsystem: u16) -> Self {
        let mut batch = Self::non_atomic();
        batch.subsystem = Some(subsystem);
        batch.push_marker(BATCH_BEGIN, subsystem);
        batch
    }

    /// Appends a message to the batch.
    pub(crate) fn message(&mut self, header: MessageHeader, fill: impl FnOnce(&mut AttributeWriter<'_>)) {
        let start = self.open(header, 0);
        fill(&mut AttributeWriter(&mut self.buffer));
        self.close(start);
    }

    /// Returns the number of messages so far, including the batch begin marker.
    pub(crate) fn count(&self) -> u32 {
        self.count
    }

    /// Returns the bytes to send and the sequence number of the last message, which requests an ACK.
    pub(crate) fn finish(mut self) -> (Vec<u8>, u32) {
        let last = self.last;
        let sequence = self.count.saturating_sub(1);
        if let Some(field) = self.buffer.get_mut(last + 6..last + 8) {
            field.copy_from_slice(
                &(flags::REQUEST | flags::ACK | u16::from_ne_bytes([field[0], field[1]])).to_ne_bytes(),
            );
        }
        if let Some(subsystem) = self.subsystem {
            self.push_marker(BATCH_END, subsystem);
        }
        (self.buffer, sequence)
    }

    fn push_marker(&mut self, kind: u16, subsystem: u16) {
        let header = MessageHeader { kind, flags: 0, family: 0 };
        let start = self.open(header, subsystem);
        self.close(start);
    }

    fn open(&mut self, header: MessageHeader, resource: u16) -> usize {
        let start = self.buffer.len();
        self.buffer.extend_from_slice(&[0; 4]);
        self.buffer.extend_from_slice(&header.kind.to_ne_bytes());
        self.buffer.extend_from_slice(&(header.flags | flags::REQUEST).to_ne_bytes());
        self.buffer.extend_from_slice(&self.count.to_ne_bytes());
        self.buffer.extend_from_slice(&[0; 4]);
        self.buffer.extend_from_slice(&[header.family, 0]);
        self.buffer.extend_from_slice(&resource.to_be_bytes());
        self.last = start;
        self.count += 1;
        start
    }

    fn close(&mut self, start: usize) {
        debug_assert!(self.buffer.len() >= start + HEADER_LEN);
        let length = u32::try_from(self.buffer.len() - start).unwrap_or(u32::MAX);
        self.buffer[start..start + 4].copy_from_slice(&length.to_ne_bytes());
    }
}
