//! The network side of fence_aoemask: sends mask and config messages to AoE targets, and parses their answers.

use std::io;
use std::time::Instant;

use anyhow::{anyhow, ensure};
use nines_proto::aoe::config::{self, Config};
use nines_proto::aoe::mask::{self, Directive, Mask};
use nines_proto::aoe::{Address, Code, Command, VERSION};
use nines_proto::mac::Mac;

use crate::exchange::{self, Answer, Port, Question};

/// An answer of a target.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reply {
    /// The index of the port that received the answer.
    pub port: usize,
    /// The Ethernet address of the sender.
    pub server: Mac,
    pub address: Address,
    pub tag: u32,
    pub content: Content,
}

/// What an answer says.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Content {
    /// The firmware version, from an answer to a config message.
    Firmware(u16),
    /// The mask list.
    List(Vec<Mac>),
    /// The target refused the message or stopped in the middle of an edit.
    Refused(String),
}

/// Opens an interface that is up.
///
/// # Errors
/// As [`Port::open`], or the interface is down.
pub fn open(name: &str) -> anyhow::Result<Port> {
    let port = Port::open(name).map_err(|error| anyhow!("interface {error:#}"))?;
    ensure!(port.link.running, "interface {name}: network is down");
    Ok(port)
}

/// Sends a mask message. If `edit` is empty, it reads the mask list; otherwise it edits the list.
///
/// # Errors
/// As send(2).
pub fn send_mask(port: &Port, to: Mac, address: Address, edit: &[Directive], tag: u32) -> io::Result<()> {
    let action = if edit.is_empty() { mask::Action::Read } else { mask::Action::Edit };
    let mut argument = vec![0; Mask::LENGTH + edit.len() * Mask::DIRECTIVE];
    Mask::encode(action, edit.iter().copied(), &mut argument).map_err(io::Error::other)?;
    send(port, &Question { to, address, command: Command::Mask, tag, argument: &argument })
}

/// Asks for the config string. The answer also contains the firmware version.
///
/// # Errors
/// As send(2).
pub fn ask_config(port: &Port, to: Mac, address: Address, tag: u32) -> io::Result<()> {
    let argument = config::query(config::Action::Read, b"").map_err(io::Error::other)?;
    send(port, &Question { to, address, command: Command::Config, tag, argument: &argument })
}

fn send(port: &Port, question: &Question<'_>) -> io::Result<()> {
    match port.send(question) {
        // Treat this error like a lost frame: the message is sent again when no answer comes.
        Err(error) if exchange::is_loss(&error) || error.kind() == io::ErrorKind::NetworkDown => Ok(()),
        done => done,
    }
}

/// Waits for an answer at any of the ports, but not longer than `until`.
///
/// # Errors
/// A port failed.
pub fn receive(ports: &[Port], until: Instant) -> anyhow::Result<Option<Reply>> {
    while let Some(answer) = exchange::wait(ports, until)? {
        if let Some(reply) = parse(&answer) {
            return Ok(Some(reply));
        }
    }
    Ok(None)
}

/// Parses an answer. Returns `None` if it is incomplete or of another kind.
fn parse(answer: &Answer) -> Option<Reply> {
    let port = answer.port;
    let header = &answer.header;
    let argument = answer.argument();
    if header.version != VERSION {
        return None;
    }
    let content = if let Some(error) = answer.refusal() {
        let unknown = error == Code::UnrecognizedCommand as u8;
        Content::Refused(if unknown {
            "the target does not support mask lists".into()
        } else {
            format!("AoE error {error}")
        })
    } else {
        match header.command {
            Command::Config => Content::Firmware(Config::parse(argument).ok()?.firmware),
            Command::Mask => {
                let mask = Mask::parse(argument).ok()?;
                match mask.error {
                    0 => Content::List(mask.directives().ok()?.map(|directive| directive.mac).collect()),
                    2 => Content::Refused("the target cannot add or delete MAC addresses".into()),
                    3 => Content::Refused("its mask list is full".into()),
                    other => Content::Refused(format!("mask error {other}")),
                }
            }
            _ => return None,
        }
    };
    Some(Reply { port, server: header.source, address: header.address, tag: header.tag, content })
}
