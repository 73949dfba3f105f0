//! Waits for resources that appear during boot, such as an IP address, so that init may start a daemon early.

use crate::log;

/// A resource that appears during boot, such as an IP address, does not exist yet. The text names it.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct NotYet(pub String);

/// Repeats `attempt` while it fails with [`NotYet`], and logs each reason once. `pause` waits between two attempts. If
/// `pause` returns false, the waiting ends and the result is `None`.
///
/// # Errors
/// `attempt` fails with an error other than [`NotYet`], or `pause` fails.
pub fn wait_until_there<T>(
    attempt: impl Fn() -> anyhow::Result<T>,
    pause: impl Fn() -> anyhow::Result<bool>,
) -> anyhow::Result<Option<T>> {
    let mut logged = String::new();
    loop {
        let reason = match attempt() {
            Ok(found) => return Ok(Some(found)),
            Err(error) if error.is::<NotYet>() => error.to_string(),
            Err(error) => return Err(error),
        };
        if reason != logged {
            log(format_args!("waiting: {reason}"));
            logged = reason;
        }
        if !pause()? {
            return Ok(None);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;

    #[test]
    fn what_comes_later_is_waited_for_and_nothing_else_is() {
        let attempts = Cell::new(0);
        let after = |missing: u32, then: fn() -> anyhow::Result<u32>| {
            attempts.set(0);
            move |attempts: &Cell<u32>| {
                attempts.set(attempts.get() + 1);
                if attempts.get() <= missing { Err(NotYet("no disk".into()).into()) } else { then() }
            }
        };
        let come = after(2, || Ok(7));
        assert_eq!(wait_until_there(|| come(&attempts), || Ok(true)).unwrap(), Some(7));
        let broken = after(1, || Err(anyhow::anyhow!("broken")));
        assert_eq!(wait_until_there(|| broken(&attempts), || Ok(true)).unwrap_err().to_string(), "broken");
        let never = after(u32::MAX, || Ok(7));
        assert_eq!(wait_until_there(|| never(&attempts), || Ok(attempts.get() < 5)).unwrap(), None);
        assert_eq!(attempts.get(), 5);
    }
}
