//! Parses the stop signals of images and pods.

use rustix::process::Signal;

pub(super) const SIGKILL: i32 = Signal::KILL.as_raw();
pub(super) const SIGTERM: i32 = Signal::TERM.as_raw();
/// The first real-time signal that glibc leaves to applications.
const SIGRTMIN: i32 = 34;
/// The highest signal number on Linux.
const SIGRTMAX: i32 = 64;

/// Parses a signal given as a number or as a name, with or without the `SIG` prefix.
pub(super) fn signal_number(name: &str) -> Option<i32> {
    if let Ok(number) = name.parse::<i32>() {
        return if (1..=SIGRTMAX).contains(&number) { Some(number) } else { None };
    }

    let uppercase = name.to_ascii_uppercase();
    let name = uppercase.trim_prefix("SIG");
    if let Some(rest) = name.strip_prefix("RTMIN") {
        let Some(offset) = rest.strip_prefix('+') else { return Some(SIGRTMIN) };
        return SIGRTMIN.checked_add(offset.parse().ok()?);
    }
    if let Some(rest) = name.strip_prefix("RTMAX") {
        let Some(offset) = rest.strip_prefix('-') else { return Some(SIGRTMAX) };
        let offset: u8 = offset.parse().ok()?;
        return Some(SIGRTMAX - i32::from(offset));
    }

    standard_signal(name).map(Signal::as_raw)
}

/// Looks up a standard signal by its name in `signal(7)`, without the `SIG` prefix.
fn standard_signal(name: &str) -> Option<Signal> {
    let signal = match name {
        "HUP" => Signal::HUP,
        "INT" => Signal::INT,
        "QUIT" => Signal::QUIT,
        "ILL" => Signal::ILL,
        "TRAP" => Signal::TRAP,
        "ABRT" | "IOT" => Signal::ABORT,
        "BUS" => Signal::BUS,
        "FPE" => Signal::FPE,
        "KILL" => Signal::KILL,
        "USR1" => Signal::USR1,
        "SEGV" => Signal::SEGV,
        "USR2" => Signal::USR2,
        "PIPE" => Signal::PIPE,
        "ALRM" => Signal::ALARM,
        "TERM" => Signal::TERM,
        "STKFLT" => Signal::STKFLT,
        "CHLD" | "CLD" => Signal::CHILD,
        "CONT" => Signal::CONT,
        "STOP" => Signal::STOP,
        "TSTP" => Signal::TSTP,
        "TTIN" => Signal::TTIN,
        "TTOU" => Signal::TTOU,
        "URG" => Signal::URG,
        "XCPU" => Signal::XCPU,
        "XFSZ" => Signal::XFSZ,
        "VTALRM" => Signal::VTALARM,
        "PROF" => Signal::PROF,
        "WINCH" => Signal::WINCH,
        "IO" | "POLL" => Signal::IO,
        "PWR" => Signal::POWER,
        "SYS" => Signal::SYS,
        _ => return None,
    };
    Some(signal)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signal_number_parses_names_and_numbers() {
        for (name, expected) in [
            ("SIGTERM", Some(15)),
            ("term", Some(15)),
            ("SIGQUIT", Some(3)),
            ("9", Some(9)),
            ("SIGRTMIN+3", Some(37)),
            ("SIGRTMAX-2", Some(62)),
            ("SIGIOT", Some(6)),
            ("SIGFOO", None),
        ] {
            assert_eq!(signal_number(name), expected, "{name}");
        }
    }
}
