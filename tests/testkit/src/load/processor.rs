//! Reads the processor time of a process in nanoseconds, from the statistics of the kernel's scheduler.

use std::fs;
use std::io;

use anyhow::Context;

/// Returns the processor time of all threads that a process has now. Threads that have ended are not included.
///
/// # Errors
/// There is no such process, or the kernel was built without these statistics.
pub fn used(process: &str) -> anyhow::Result<u64> {
    let tasks = format!("/proc/{process}/task");
    let mut sum = 0;
    for task in fs::read_dir(&tasks).context(tasks.clone())? {
        let path = task?.path().join("schedstat");
        let text = match fs::read_to_string(&path) {
            // The thread has ended in the meantime.
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            other => other.with_context(|| path.display().to_string())?,
        };
        let first = text.split(' ').next().unwrap_or_default();
        sum += first.parse::<u64>().with_context(|| format!("{}: `{first}'", path.display()))?;
    }
    Ok(sum)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn processor_time_grows() {
        let before = used("self").unwrap();
        let mut sum = 0_u64;
        while used("self").unwrap() == before {
            sum = (0..100_000).fold(sum, |sum, number| sum.wrapping_mul(31).wrapping_add(number));
        }
        assert_ne!(sum, 1);
        assert!(used("0").is_err());
    }
}
