//! Netlink messages: a fixed header, a header of the subsystem, and attributes.

use crate::attribute::AttributeWriter;

/// Netlink message header flags (`NLM_F_*`).
pub mod flags {
    pub const REQUEST: u16 = 0x01;
    pub const ACK: u16 = 0x04;
    pub const REPLACE: u16 = 0x100;
    pub const EXCLUSIVE: u16 = 0x200;
    pub const DUMP: u16 = 0x300;
    pub const CREATE: u16 = 0x400;
    pub const APPEND: u16 = 0x800;
}

/// Length of `nlmsghdr`, in bytes.
const HEADER_LEN: usize = 16;
// The offsets of its fields.
const LENGTH_OFFSET: usize = 0;
const TYPE_OFFSET: usize = 4;
const FLAGS_OFFSET: usize = 6;
const SEQUENCE_OFFSET: usize = 8;
const PORT_ID_OFFSET: usize = 12;

/// Length of `nfgenmsg` and of `genlmsghdr`, in bytes.
const SUBSYSTEM_HEADER_LEN: usize = 4;
/// Messages are padded to a multiple of this many bytes (`NLMSG_ALIGNTO`).
const ALIGNMENT: usize = 4;

// The types of the messages that enclose a transaction (`NFNL_MSG_*`).
const BATCH_BEGIN: u16 = 0x10;
const BATCH_END: u16 = 0x11;

/// The netfilter protocol family (`NFPROTO_*`) of an IP version.
#[derive(Debug, Clone, Copy)]
pub enum ProtocolFamily {
    Ipv4 = 2,
    Ipv6 = 10,
}

/// The type, flags and address family of a netfilter netlink message.
#[derive(Debug, Clone, Copy)]
pub struct MessageHeader {
    /// The message type: subsystem in the high byte, operation in the low byte.
    pub kind: u16,
    /// A combination of [`flags`]; `REQUEST` is always added.
    pub flags: u16,
    /// The address family (`NFPROTO_*`).
    pub family: u8,
}

/// The messages of a batch that the kernel is asked to acknowledge. It reports errors for all of them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ack {
    /// Only the last message. Messages are numbered from zero.
    Last,
    /// Every message, which suits only small batches. All sequence numbers are zero.
    Each,
}

/// Netlink messages that are sent together. A batch started with [`NetlinkBatch::transaction`] is applied atomically.
#[derive(Debug)]
pub struct NetlinkBatch {
    buffer: Vec<u8>,
    count: u32,
    /// The offset of the last message.
    last: usize,
    subsystem: Option<u16>,
    ack: Ack,
}

impl NetlinkBatch {
    /// Creates a batch of independent messages, without a transaction.
    pub fn non_atomic(ack: Ack) -> Self {
        Self { buffer: Vec::new(), count: 0, last: 0, subsystem: None, ack }
    }

    /// Creates an atomic transaction within one netfilter subsystem.
    pub fn transaction(subsystem: u16, ack: Ack) -> Self {
        let mut batch = Self { subsystem: Some(subsystem), ..Self::non_atomic(ack) };
        batch.push_marker(BATCH_BEGIN, subsystem);
        batch
    }

    /// Appends a netfilter message.
    pub fn message(&mut self, header: MessageHeader, fill: impl FnOnce(&mut AttributeWriter<'_>)) {
        self.raw_message(header.kind, header.flags, |out| {
            out.raw(&netfilter_header(header.family, 0));
            fill(out);
        });
    }

    /// Appends a message of any subsystem. `fill` writes the subsystem's header and the attributes.
    pub fn raw_message(&mut self, kind: u16, extra_flags: u16, fill: impl FnOnce(&mut AttributeWriter<'_>)) {
        let start = self.open(kind, extra_flags);
        fill(&mut AttributeWriter::new(&mut self.buffer));
        self.close(start);
    }

    /// Returns the number of messages so far, including the batch begin marker.
    pub fn count(&self) -> u32 {
        self.count
    }

    /// Returns the bytes to send and the sequence number of the last message, which requests an ACK.
    pub fn finish(mut self) -> (Vec<u8>, u32) {
        let sequence = self.sequence();
        let flags_at = self.last + FLAGS_OFFSET;
        if let Some(field) = self.buffer.get_mut(flags_at..flags_at + 2) {
            field.copy_from_slice(&(flags::ACK | u16::from_ne_bytes([field[0], field[1]])).to_ne_bytes());
        }
        if let Some(subsystem) = self.subsystem {
            self.push_marker(BATCH_END, subsystem);
        }
        (self.buffer, sequence)
    }

    /// Returns the sequence number of the last message.
    fn sequence(&self) -> u32 {
        if self.ack == Ack::Each { 0 } else { self.count.saturating_sub(1) }
    }

    fn push_marker(&mut self, kind: u16, subsystem: u16) {
        const AF_UNSPEC: u8 = 0;
        self.raw_message(kind, 0, |out| out.raw(&netfilter_header(AF_UNSPEC, subsystem)));
    }

    fn open(&mut self, kind: u16, extra_flags: u16) -> usize {
        self.last = self.buffer.len();
        self.count += 1;
        let ack = if self.ack == Ack::Each { flags::ACK } else { 0 };
        let sequence = self.sequence();

        // `close` fills in the length, and the kernel needs no port ID.
        self.buffer.extend_from_slice(&[0; 4]);
        self.buffer.extend_from_slice(&kind.to_ne_bytes());
        self.buffer.extend_from_slice(&(flags::REQUEST | ack | extra_flags).to_ne_bytes());
        self.buffer.extend_from_slice(&sequence.to_ne_bytes());
        self.buffer.extend_from_slice(&[0; 4]);
        self.last
    }

    fn close(&mut self, start: usize) {
        let length = u32::try_from(self.buffer.len() - start).unwrap_or(u32::MAX);
        self.buffer[start..start + 4].copy_from_slice(&length.to_ne_bytes());
        self.buffer.resize(self.buffer.len().next_multiple_of(ALIGNMENT), 0);
    }
}

/// Encodes an `nfgenmsg`. Only the markers of a transaction use `resource_id`, to name their subsystem.
#[inline]
fn netfilter_header(family: u8, resource_id: u16) -> [u8; SUBSYSTEM_HEADER_LEN] {
    const NFNETLINK_V0: u8 = 0;
    let [high, low] = resource_id.to_be_bytes();
    [family, NFNETLINK_V0, high, low]
}

/// One netlink message of a received datagram.
#[derive(Debug, Clone, Copy)]
pub struct NetlinkMessage<'a> {
    pub kind: u16,
    pub sequence: u32,
    /// The port ID of the socket that caused the message.
    pub sender: u32,
    /// The whole message, with its header.
    pub bytes: &'a [u8],
}

impl<'a> NetlinkMessage<'a> {
    /// Returns the bytes after the netlink header.
    pub fn payload(self) -> &'a [u8] {
        self.bytes.get(HEADER_LEN..).unwrap_or_default()
    }

    /// Returns the attributes of a netfilter or generic netlink message, which follow a four-byte header.
    pub fn attributes(self) -> &'a [u8] {
        self.payload().get(SUBSYSTEM_HEADER_LEN..).unwrap_or_default()
    }
}

/// Splits a datagram into netlink messages.
pub fn messages(mut datagram: &[u8]) -> impl Iterator<Item = NetlinkMessage<'_>> {
    std::iter::from_fn(move || {
        let header = datagram.first_chunk::<HEADER_LEN>()?;
        let length = (read_u32(header, LENGTH_OFFSET) as usize).max(HEADER_LEN);

        // A message truncated at the end of the buffer still has a readable header.
        let bytes = datagram.get(..length).unwrap_or(datagram);
        datagram = datagram.get(length.next_multiple_of(ALIGNMENT)..).unwrap_or_default();
        Some(NetlinkMessage {
            kind: u16::from_ne_bytes([header[TYPE_OFFSET], header[TYPE_OFFSET + 1]]),
            sequence: read_u32(header, SEQUENCE_OFFSET),
            sender: read_u32(header, PORT_ID_OFFSET),
            bytes,
        })
    })
}

fn read_u32(header: &[u8; HEADER_LEN], at: usize) -> u32 {
    u32::from_ne_bytes([header[at], header[at + 1], header[at + 2], header[at + 3]])
}
