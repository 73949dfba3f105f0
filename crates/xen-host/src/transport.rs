//! Connects this program to `xl migrate`'s stream. xl runs a command with the stream on its standard input and output.
//! Our command, `migrate-pipe`, passes both descriptors over a socket to the `xen-domctl migrate` that started xl. So
//! that process sees the whole stream, and the data is not copied through another process.

use std::fs::{self, File};
use std::io::Read;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow};

/// The socket that `xl migrate`'s command connects to. Dropping it removes its file.
#[derive(Debug)]
pub struct Transport {
    listener: UnixListener,
    path: PathBuf,
}

/// The two pipes of xl's stream.
#[derive(Debug)]
pub struct Stream {
    /// The pipe with xl's output for the destination.
    pub from_xl: File,
    /// The pipe from which xl reads the destination's messages.
    pub to_xl: File,
    /// The connection to `migrate-pipe`. Closing it ends that command, which xl waits for.
    pub command: UnixStream,
}

impl Transport {
    /// Listens at `path`, in a folder that only root can enter.
    pub fn listen(path: &Path) -> anyhow::Result<Self> {
        // A killed migration may have left the file. No other migration is under way, because this process has the
        // domain's guard.
        let _ = fs::remove_file(path);
        let listener = UnixListener::bind(path).with_context(|| path.display().to_string())?;
        Ok(Self { listener, path: path.into() })
    }

    /// The `migrate-pipe` command line that xl runs with `sh -c` as its transport. `program` is xen-domctl.
    pub fn rune(&self, program: &Path) -> anyhow::Result<String> {
        Ok(format!("exec {} migrate-pipe {}", quoted(program)?, quoted(&self.path)?))
    }

    /// Waits until the command has connected.
    pub fn accept(&self) -> anyhow::Result<Stream> {
        let (command, _) = self.listener.accept()?;
        let [input, output]: [OwnedFd; 2] = nines_sys::fds::receive(&command)?;
        Ok(Stream { from_xl: input.into(), to_xl: output.into(), command })
    }
}

impl AsFd for Transport {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.listener.as_fd()
    }
}

impl Drop for Transport {
    fn drop(&mut self) {
        // Errors are ignored, because the next migration removes a leftover file.
        let _ = fs::remove_file(&self.path);
    }
}

/// `xen-domctl migrate-pipe`: hands over its stdin and stdout, and then stays until the migration ends, as ssh would.
pub fn pipe(path: &Path) -> anyhow::Result<()> {
    let mut stream = UnixStream::connect(path).with_context(|| path.display().to_string())?;
    nines_sys::fds::send(&stream, &[std::io::stdin().as_fd(), std::io::stdout().as_fd()])?;
    // Close our copies of the descriptors, so that only the receiving process keeps xl's stream open.
    let null = File::options().read(true).write(true).open("/dev/null").context("/dev/null")?;
    nix::unistd::dup2_stdin(&null)?;
    nix::unistd::dup2_stdout(&null)?;
    // The migration ends this command only after it has read xl's stderr to its end.
    nix::unistd::dup2_stderr(&null)?;
    let mut rest = Vec::new();
    stream.read_to_end(&mut rest)?;
    Ok(())
}

/// Quotes a path for sh.
fn quoted(path: &Path) -> anyhow::Result<String> {
    let text = path.to_str().ok_or_else(|| anyhow!("{}: the path is not UTF-8", path.display()))?;
    Ok(nines_cli::shell_quoted(text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_for_sh_stay_one_word() {
        assert_eq!(quoted(Path::new("/a b/it's;$x")).unwrap(), r"'/a b/it'\''s;$x'");
    }
}
