//! A process's log and its progress on the terminal.
//!
//! | module | purpose |
//! |---|---|
//! | `activity` | the terminal line that shows a running step |
//! | `log_flags`, `log_format` | the log's level and format |
//! | `role_logs` | a log file for each component in a shared process |
//! | `logging` | installs the process's subscriber |
//! | `progress` | startup progress |
//! | `shell` | commands for a user to paste |
//! | `stdio` | standard output and error, and the exit status if output is lost |
//! | `table` | text tables with aligned columns |

pub mod activity;
pub(crate) mod log_flags;
pub(crate) mod log_format;
pub mod logging;
pub mod progress;
pub mod role_logs;
pub mod shell;
pub mod stdio;
pub mod table;
