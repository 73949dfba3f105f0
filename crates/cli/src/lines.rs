//! Reads the human-readable output of another program, line by line.

use std::io::{BufRead, BufReader, Read};

/// The longest part of a line that is passed on in one piece, in bytes. Without a limit, one endless line could fill
/// the memory.
const MAX_PIECE: u64 = 4096;

/// Passes each line of `output` to `take`, without the end of the line, until `output` ends. A very long line comes in
/// pieces.
pub fn each_line(output: impl Read, mut take: impl FnMut(&str)) {
    let mut reader = BufReader::new(output);
    let mut line = Vec::new();
    loop {
        let result = (&mut reader).take(MAX_PIECE).read_until(b'\n', &mut line);
        if matches!(result, Ok(0) | Err(_)) {
            return;
        }
        take(String::from_utf8_lossy(&line).trim_end());
        line.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_line_comes_in_pieces_and_the_last_one_needs_no_end() {
        let text = format!("first \r\n\n{}\nlast", "x".repeat(5000));
        let mut lengths = Vec::new();
        each_line(text.as_bytes(), |line| lengths.push(line.len()));
        assert_eq!(lengths, [5, 0, 4096, 904, 4]);
    }
}
