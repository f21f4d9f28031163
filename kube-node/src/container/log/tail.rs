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

    let mut lines_found = 0;
    let mut is_final_byte = true;
    while end > 0 {
        let start = end.saturating_sub(BLOCK_BYTES);
        file.seek(SeekFrom::Start(start)).await?;
        let mut block = Vec::new();
        (&mut *file).take(end - start).read_to_end(&mut block).await?;

        for (index, byte) in block.iter().enumerate().rev() {
            // A newline at the very end terminates the last line, and does not start another.
            if *byte == b'\n' && !is_final_byte {
                lines_found += 1;
                if lines_found == lines {
                    return Ok(start + index as u64 + 1);
                }
            }
            is_final_byte = false;
        }
        end = start;
    }

    // The log has no more lines than were asked for.
    Ok(0)
}
