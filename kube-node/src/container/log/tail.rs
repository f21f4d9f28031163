//! Finds the last lines of a log file, for `tailLines`.

use std::io::SeekFrom;

use tokio::fs::File;
use tokio::io::{AsyncReadExt, AsyncSeekExt};

/// The block size for scanning a log backwards.
const BLOCK_BYTES: u64 = 64 << 10;

/// Returns the offset at which the last `lines` lines before `end` start. Reads only the blocks that contain
/// those lines.
pub(super) async fn offset(file: &mut File, mut end: u64, lines: u64) -> std::io::Result<u64> {
    if lines == 0 {
        return Ok(end);
    }
    // The final newline terminates the last line and does not start a new one.
    let mut found = 0;
    let mut is_last = true;
    while end > 0 {
        let start = end.saturating_sub(BLOCK_BYTES);
        file.seek(SeekFrom::Start(start)).await?;
        let mut block = Vec::new();
        (&mut *file).take(end - start).read_to_end(&mut block).await?;
        for (index, byte) in block.iter().enumerate().rev() {
            if *byte == b'\n' && !is_last {
                found += 1;
                if found == lines {
                    return Ok(start + index as u64 + 1);
                }
            }
            is_last = false;
        }
        end = start;
    }
    Ok(0)
}
