//! Finds the cluster's key, and the address of another host's `xen-domctl receive`.

use std::net::{SocketAddr, ToSocketAddrs};
use std::path::PathBuf;

use anyhow::{Context, anyhow};
use cluster_conf::file;
use nines_proto::session::{Key, Keyring};

/// Loads the cluster's key from `given`, else from cluster.conf's `keyfile`, else from the usual file.
///
/// # Errors
/// The file is missing, others can read it, or its length is not that of a key.
pub fn key(given: Option<PathBuf>, conf: Option<PathBuf>) -> anyhow::Result<Key> {
    Ok(Key::load(&key_file(given, conf)?)?)
}

fn key_file(given: Option<PathBuf>, conf: Option<PathBuf>) -> anyhow::Result<PathBuf> {
    // With --key, a host needs no cluster.conf.
    if let Some(path) = given {
        return Ok(path);
    }
    file::key(&conf.unwrap_or_else(file::path))
}

/// Loads all valid keys. There are several while the key is being replaced.
///
/// # Errors
/// As [`key`].
pub fn keys(given: Option<PathBuf>, conf: Option<PathBuf>) -> anyhow::Result<Keyring> {
    Ok(Keyring::load(&key_file(given, conf)?)?)
}

/// Takes a member's `ADDRESS:PORT`, and replaces the port.
///
/// # Errors
/// `address` is not an address.
pub fn with_port(address: &str, port: u16) -> anyhow::Result<SocketAddr> {
    let resolved = address.to_socket_addrs().with_context(|| address.to_owned())?.next();
    let mut resolved = resolved.ok_or_else(|| anyhow!("{address}: resolves to no IP address"))?;
    resolved.set_port(port);
    Ok(resolved)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_members_address_keeps_its_host() {
        assert_eq!(with_port("10.0.0.2:5405", 8002).unwrap().to_string(), "10.0.0.2:8002");
        assert_eq!(with_port("[::1]:5405", 8002).unwrap().to_string(), "[::1]:8002");
        assert!(with_port("10.0.0.2", 8002).is_err());
    }
}
