//! Texts for errors of the operating system, as the last part of an error line.

use std::io;

use nix::errno::Errno;

/// The text of an error of the operating system without its number, or the text of any other error.
#[must_use]
pub fn cause(error: &io::Error) -> String {
    match error.raw_os_error().map(Errno::from_raw) {
        None | Some(Errno::UnknownErrno) => error.to_string(),
        Some(errno) => errno.desc().to_owned(),
    }
}

/// The message without the numbers that Rust puts behind errors of the operating system.
pub(crate) fn without_numbers(message: &str) -> String {
    const OPENING: &str = " (os error ";
    let mut parts = message.split(OPENING);
    let mut text = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        match part.trim_start_matches(|c: char| c.is_ascii_digit()).strip_prefix(')') {
            Some(rest) => text += rest,
            None => text.extend([OPENING, part]),
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_of_the_system_has_no_number_and_others_keep_their_text() {
        assert_eq!(cause(&io::Error::from_raw_os_error(2)), "No such file or directory");
        assert_eq!(cause(&io::Error::other("cut off")), "cut off");
    }

    #[test]
    fn a_message_loses_only_such_numbers() {
        let missing = io::Error::from_raw_os_error(2);
        let wanted = "a: No such file or directory; b (os error x): No such file or directory";
        assert_eq!(without_numbers(&format!("a: {missing}; b (os error x): {missing}")), wanted);
    }
}
