//! Parses the stop signals of images and pods.

pub(super) const SIGKILL: i32 = 9;
pub(super) const SIGTERM: i32 = 15;
/// The first real-time signal that glibc leaves to applications.
const SIGRTMIN: i32 = 34;
const SIGRTMAX: i32 = 64;

/// The standard signals, in the order of their numbers from 1.
const NAMES: [&str; 31] = [
    "HUP", "INT", "QUIT", "ILL", "TRAP", "ABRT", "BUS", "FPE", "KILL", "USR1", "SEGV", "USR2", "PIPE",
    "ALRM", "TERM", "STKFLT", "CHLD", "CONT", "STOP", "TSTP", "TTIN", "TTOU", "URG", "XCPU", "XFSZ",
    "VTALRM", "PROF", "WINCH", "IO", "PWR", "SYS",
];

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

    let canonical = match name {
        "IOT" => "ABRT",
        "CLD" => "CHLD",
        "POLL" => "IO",
        other => other,
    };
    let index = NAMES.iter().position(|known| *known == canonical)?;
    i32::try_from(index + 1).ok()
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
