//! Marks the TCP connection that carries a guest's memory as background traffic. Otherwise it could fill a link that it
//! shares with the disks' traffic and the cluster's heartbeat.

use std::net::TcpStream;

use nix::sys::socket::{setsockopt, sockopt};
use socket2::SockRef;

/// The type of service with the DSCP CS1, which switches know as background traffic.
const BACKGROUND: u32 = 0x20;
/// `TC_PRIO_BULK`: a queue with priorities sends all ordinary packets first.
const BULK: i32 = 2;

/// Lets AoE and the cluster's heartbeat pass this stream on a shared link. The usual congestion control fills the
/// narrowest queue on the way until packets are lost, theirs too. BBR keeps that queue short.
pub fn give_way(stream: &TcpStream) {
    // The stream works without any of these options.
    let _ = SockRef::from(stream).set_tcp_congestion(b"bbr");
    set_class(stream, BACKGROUND, BULK);
}

/// Makes it ordinary traffic again, which still keeps queues short.
pub fn end_giving_way(stream: &TcpStream) {
    set_class(stream, 0, 0);
}

fn set_class(stream: &TcpStream, service: u32, priority: i32) {
    let socket = SockRef::from(stream);
    let _ = socket.set_tclass_v6(service).or_else(|_| socket.set_tos_v4(service));
    let _ = setsockopt(stream, sockopt::Priority, &priority);
}
