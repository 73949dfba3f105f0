//! Waits for cluster-join and the network during boot, so that init may start `xen-domctl receive` at any moment.

use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr, TcpListener, ToSocketAddrs};
use std::os::fd::AsFd;

use anyhow::{Context as _, anyhow};
use nines_cli::{NotYet, wait_until_there};
use nines_proto::ctl::ClientError;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};

use crate::cluster::conf;
use crate::context::Context;

/// Time between two tries, in milliseconds.
const RETRY_DELAY_MS: u16 = 1000;

/// Repeats `attempt` while it fails with [`NotYet`]. `None`: a signal asks this program to end.
///
/// # Errors
/// Any other failure of `attempt`.
pub fn wait_for<T>(context: &Context, attempt: impl Fn() -> anyhow::Result<T>) -> anyhow::Result<Option<T>> {
    wait_until_there(attempt, || {
        let signals = &mut [PollFd::new(context.signals.as_fd(), PollFlags::POLLIN)];
        Ok(poll(signals, PollTimeout::from(RETRY_DELAY_MS)).context("poll")? == 0)
    })
}

/// This host's name and address in the cluster. cluster-join answers only after the host's disks, name and address are
/// up.
pub fn own_address(context: &Context) -> anyhow::Result<(String, IpAddr)> {
    let status = context.cluster().and_then(|mut cluster| cluster.client.status()).map_err(|error| match &error {
        ClientError::Connect { source, .. } if source.kind() == ErrorKind::PermissionDenied => error.into(),
        ClientError::Refused(_) => error.into(),
        _ => anyhow::Error::from(NotYet(error.to_string())),
    })?;
    let own = status.members.iter().find(|member| member.name == status.node);
    let own = own.ok_or_else(|| {
        anyhow!("{}: the daemon cluster-join does not list this host as a node of the cluster", status.node)
    })?;
    Ok((own.name.clone(), conf::with_port(&own.address, 0)?.ip()))
}

pub fn listen(address: SocketAddr) -> anyhow::Result<TcpListener> {
    TcpListener::bind(address).map_err(|error| match error.kind() {
        ErrorKind::AddrNotAvailable => NotYet(format!("no interface has the address {} yet", address.ip())).into(),
        _ => anyhow::Error::from(error).context(address.to_string()),
    })
}

/// Listens on the other local addresses of `name`. A source connects to the address at which its cluster-join has
/// reached this host.
pub fn listen_at_others(name: &str, first: SocketAddr) -> Vec<TcpListener> {
    let all = (name, first.port()).to_socket_addrs().into_iter().flatten();
    let others = all.filter(|address| *address != first && !address.ip().is_loopback());
    others.filter_map(|address| TcpListener::bind(address).ok()).collect()
}
