//! QEMU's monitor (QMP): one JSON object a line, after a greeting and a handshake.

use std::io::{BufRead, BufReader, Read, Write};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use serde_json::{Value, json};

use crate::state::{Lab, Node};

/// The longest line that is read, in bytes. QEMU's answers are far shorter.
const LINE_LIMIT: u64 = 1 << 20;

/// Gives a host's network card its carrier or takes it away.
///
/// # Errors
/// QEMU does not answer, or refuses.
pub fn set_link(lab: &Lab, node: Node, device: &str, up: bool) -> Result<()> {
    ask(&lab.sockets(node).join("qmp"), "set_link", &json!({"name": device, "up": up}))
        .with_context(|| format!("{node}: {device}"))
}

/// Whether QEMU has set its machine up.
pub fn answers(socket: &Path) -> bool {
    ask(socket, "query-status", &json!({})).is_ok()
}

/// Waits until QEMU pauses its host because a disk's image has no room. Returns the disk's name.
///
/// # Errors
/// QEMU has ended before that.
pub fn wait_for_no_space(socket: &Path) -> Result<String> {
    let mut stream = UnixStream::connect(socket).with_context(|| socket.display().to_string())?;
    writeln!(stream, "{}", json!({"execute": "qmp_capabilities"}))?;
    let mut lines = BufReader::new(stream);
    loop {
        let line = read(&mut lines)?;
        // QEMU reports all other errors to the host.
        if line["event"] == "BLOCK_IO_ERROR" && line["data"]["action"] == "stop" {
            return Ok(line["data"]["node-name"].as_str().unwrap_or("a disk").to_owned());
        }
    }
}

fn ask(socket: &Path, command: &str, arguments: &Value) -> Result<()> {
    let mut stream = UnixStream::connect(socket).with_context(|| socket.display().to_string())?;
    stream.set_read_timeout(Some(Duration::from_secs(30)))?;
    let mut lines = BufReader::new(stream.try_clone()?);
    read(&mut lines)?;
    for request in [json!({"execute": "qmp_capabilities"}), json!({"execute": command, "arguments": arguments})] {
        stream.write_all(format!("{request}\n").as_bytes())?;
        loop {
            let answer = read(&mut lines)?;
            if let Some(error) = answer.get("error") {
                bail!("{command}: {}", error["desc"].as_str().unwrap_or("refused"));
            }
            // Everything else is an event.
            if answer.get("return").is_some() {
                break;
            }
        }
    }
    Ok(())
}

fn read(lines: &mut impl BufRead) -> Result<Value> {
    let mut line = String::new();
    if lines.take(LINE_LIMIT).read_line(&mut line).context("monitor")? == 0 {
        bail!("monitor: closed");
    }
    serde_json::from_str(&line).context("monitor")
}
