//! The messages of a command that runs on another host. The first byte is the kind of the message.

use serde::{Deserialize, Serialize};

use crate::migrate::message::{tagged, unknown, untagged};

/// The longest message. It is far longer than a command line that fits into an enrolment.
pub const MAX_MESSAGE: usize = 256 << 10;
/// Input and output travel in pieces of at most this many bytes.
pub const PIECE: usize = 16 << 10;

/// The first message of a session.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Order {
    /// The arguments of `xen-domctl`. The first one is the verb.
    pub words: Vec<String>,
    /// The command gets a pseudo terminal as its standard input and output.
    pub terminal: bool,
    /// The login user who has typed the command.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
}

/// From the host where the command was typed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ToServer {
    Order(Order),
    /// Keys that were typed on the terminal.
    Input(Vec<u8>),
    /// A signal asks the command to end.
    Interrupt,
}

/// From the host that runs the command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ToClient {
    Stdout(Vec<u8>),
    Stderr(Vec<u8>),
    /// The last message, with the command's exit status.
    Exit(u8),
}

impl ToServer {
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        match self {
            Self::Order(order) => tagged(b'C', order),
            Self::Input(bytes) => [b"I", &bytes[..]].concat(),
            Self::Interrupt => b"K".to_vec(),
        }
    }

    /// # Errors
    /// The bytes are no message of this kind.
    pub fn decode(message: &[u8]) -> Result<Self, String> {
        match message.split_first() {
            Some((b'C', json)) => untagged(json).map(Self::Order),
            Some((b'I', bytes)) => Ok(Self::Input(bytes.to_vec())),
            Some((b'K', [])) => Ok(Self::Interrupt),
            _ => Err(unknown(message)),
        }
    }
}

impl ToClient {
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        match self {
            Self::Stdout(bytes) => [b"1", &bytes[..]].concat(),
            Self::Stderr(bytes) => [b"2", &bytes[..]].concat(),
            Self::Exit(status) => vec![b'X', *status],
        }
    }

    /// # Errors
    /// The bytes are no message of this kind.
    pub fn decode(message: &[u8]) -> Result<Self, String> {
        match message.split_first() {
            Some((b'1', bytes)) => Ok(Self::Stdout(bytes.to_vec())),
            Some((b'2', bytes)) => Ok(Self::Stderr(bytes.to_vec())),
            Some((b'X', [status])) => Ok(Self::Exit(*status)),
            _ => Err(unknown(message)),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const ORDER: &[u8] = br#"C{"words":["console","web"],"terminal":true}"#;

    #[test]
    fn each_message_has_its_golden_bytes() {
        let order = ToServer::Order(Order { words: vec!["console".into(), "web".into()], terminal: true, user: None });
        for (message, bytes) in [(order, ORDER), (ToServer::Input(vec![0x1d]), b"I\x1d"), (ToServer::Interrupt, b"K")] {
            assert_eq!((message.encode(), ToServer::decode(bytes)), (bytes.to_vec(), Ok(message)));
        }
        let out = ToClient::Stdout(b"a".to_vec());
        let error = ToClient::Stderr(b"b".to_vec());
        for (message, bytes) in [(out, b"1a"), (error, b"2b"), (ToClient::Exit(2), b"X\x02")] {
            assert_eq!((message.encode(), ToClient::decode(bytes)), (bytes.to_vec(), Ok(message)));
        }
    }

    #[test]
    fn an_order_or_an_exit_that_is_cut_off_is_refused() {
        assert!((0..ORDER.len()).all(|end| ToServer::decode(&ORDER[..end]).is_err()));
        assert!(ToClient::decode(b"").is_err() && ToClient::decode(b"X").is_err());
    }

    proptest! {
        #[test]
        fn any_message_reads_back(words: Vec<String>, terminal: bool, bytes: Vec<u8>) {
            for message in [ToServer::Order(Order { user: words.first().cloned(), words, terminal }), ToServer::Input(bytes.clone())] {
                prop_assert_eq!(ToServer::decode(&message.encode()), Ok(message));
            }
            let message = ToClient::Stdout(bytes);
            prop_assert_eq!(ToClient::decode(&message.encode()), Ok(message));
        }
    }
}
