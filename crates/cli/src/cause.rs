//! Texts for errors of the operating system, as the last part of an error line.

use std::io;

use nix::errno::Errno;

/// Returns the text of an error. For an error of the operating system, the errno number is left out.
#[must_use]
pub fn cause(error: &io::Error) -> String {
    match error.raw_os_error().map(Errno::from_raw) {
        None | Some(Errno::UnknownErrno) => error.to_string(),
        Some(errno) => errno.desc().to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_of_the_system_has_no_number_and_others_keep_their_text() {
        assert_eq!(cause(&io::Error::from_raw_os_error(2)), "No such file or directory");
        assert_eq!(cause(&io::Error::other("cut off")), "cut off");
    }
}
