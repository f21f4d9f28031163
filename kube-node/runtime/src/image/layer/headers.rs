//! The headers before an entry, as they are in the archive.
//!
//! The tar library is wrong about them in two ways. It keeps long names and attributes in memory however long a hostile archive makes them, and it
//! ends the value of an attribute at its first line break, which capabilities of files may contain. It is also stricter than Go's, so headers are
//! mended on their way to it.

use std::cell::RefCell;
use std::io::{self, Read};
use std::rc::Rc;

/// The most bytes that all headers of one entry may have. Go's library, which other runtimes use, takes 1 MiB of each of four kinds.
const MAX_HEADERS: usize = 4 << 20;
const BLOCK: usize = 512;

/// Notes the headers while the library reads them.
#[derive(Debug, Default)]
pub(super) struct Headers {
    /// How much of the archive has been read.
    position: usize,
    /// What was read since the last entry's content; `None` while content is read.
    noted: Option<Vec<u8>>,
    /// Where the padding of the last entry's content ends.
    padded: usize,
    /// Where the next header begins, while that is known.
    next: Option<usize>,
}

impl Headers {
    /// What follows are headers.
    pub(super) fn begin(&mut self) {
        self.noted = Some(Vec::new());
        self.padded = self.position.next_multiple_of(BLOCK);
        self.next = Some(self.padded);
    }

    /// What follows is content. Returns the records of the extended header (POSIX.1-2001, `pax`) that came before it, if there was one.
    pub(super) fn end(&mut self) -> Vec<u8> {
        let noted = self.noted.take().unwrap_or_default();
        // The last entry's padding comes first.
        let began = self.position.saturating_sub(noted.len());
        extended(noted.get(began.next_multiple_of(BLOCK) - began..).unwrap_or_default()).to_vec()
    }
}

fn extended(mut headers: &[u8]) -> &[u8] {
    while let Some((header, rest)) = headers.split_first_chunk::<BLOCK>() {
        let header = tar::Header::from_byte_slice(header);
        let size = header.entry_size().ok().and_then(|size| usize::try_from(size).ok()).unwrap_or(usize::MAX);
        match header.entry_type() {
            tar::EntryType::XHeader => return rest.get(..size).unwrap_or_default(),
            tar::EntryType::GNULongName | tar::EntryType::GNULongLink => {
                headers = rest.get(size.saturating_add(BLOCK - 1) / BLOCK * BLOCK..).unwrap_or_default();
            }
            _ => break,
        }
    }
    &[]
}

/// The keys and values of an extended header: `LENGTH KEY=VALUE\n`, the length being that of the whole record. What is none ends them.
pub(super) fn records(mut header: &[u8]) -> impl Iterator<Item = (&str, &[u8])> {
    std::iter::from_fn(move || {
        let blank = header.iter().position(|byte| *byte == b' ')?;
        let length: usize = str::from_utf8(header.get(..blank)?).ok()?.parse().ok()?;
        let record = header.get(blank + 1..length.checked_sub(1)?)?;
        header = header.get(length..)?;
        let equals = record.iter().position(|byte| *byte == b'=')?;
        Some((str::from_utf8(record.get(..equals)?).ok()?, record.get(equals + 1..)?))
    })
}

/// Reads an archive for the library.
pub(super) struct Noting<R> {
    pub(super) inner: R,
    pub(super) headers: Rc<RefCell<Headers>>,
}

impl<R: Read> Read for Noting<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let mut n = self.inner.read(buffer)?;
        let mut headers = self.headers.borrow_mut();
        if n > 0
            && headers.next == Some(headers.position)
            && let Some(block) = buffer.first_chunk_mut::<BLOCK>()
        {
            self.inner.read_exact(block.get_mut(n..).unwrap_or_default())?;
            n = n.max(BLOCK);
            headers.next = super::fields::mend(block).and_then(|extension| {
                (headers.position + BLOCK)
                    .checked_add(usize::try_from(extension).ok()?.checked_next_multiple_of(BLOCK)?)
            });
        }
        // Some tools end an archive with its last byte of content, which Go's library takes.
        if n == 0 {
            n = headers.padded.saturating_sub(headers.position).min(buffer.len());
            buffer[..n].fill(0);
        }
        headers.position += n;
        if let Some(noted) = &mut headers.noted {
            noted.extend_from_slice(buffer.get(..n).unwrap_or_default());
            if noted.len() > MAX_HEADERS {
                return Err(io::Error::new(
                    io::ErrorKind::InvalidData,
                    "the headers of an entry are too long",
                ));
            }
        }
        Ok(n)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_read_to_their_ends() {
        let found: Vec<(&str, &[u8])> = records(b"8 a=b=c\n8 d=\n\n\n\n6 e=f\nx").collect();
        assert_eq!(found, [("a", &b"b=c"[..]), ("d", b"\n\n\n"), ("e", b"f")]);
        for broken in [&b""[..], b"x", b"1 a=b\n", b"99 a=b\n", b" a=b\n", b"6 abc\n", b"0 a=b\n"] {
            assert_eq!(records(broken).count(), 0, "{broken:?}");
        }
    }
}
