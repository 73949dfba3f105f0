"""guarded_frames.py NAMESPACE CARD NAMESPACE CARD NODE4 NODE6 [PREFIX]

Sends a frame of each kind from one namespace to another, and prints the kinds that arrive. The end of a kind is its number of
VLAN tags. With PREFIX only those kinds are sent.
"""
import ctypes
import os
import socket
import struct
import sys

NODE4, NODE6 = socket.inet_aton(sys.argv[5]), socket.inet_pton(socket.AF_INET6, sys.argv[6])
OWN4, OWN6 = socket.inet_aton("198.51.100.7"), socket.inet_pton(socket.AF_INET6, "2001:db8:7::7")
FAR4 = socket.inet_aton("198.51.100.8")
ALL = "ff" * 6
# Each frame ends with its kind. That is part of the packet, because br_netfilter cuts padding off.
LABEL = 80
TAGS = ["", "81000000", "88a80007 81000000", "81000000 91000007 81000000"]


def tcp(source_port, port, flags):
    return struct.pack("!HHIIBBHHH", source_port, port, 1, 1, 0x50, flags, 1000, 0, 0)


def ip4(source, to, body):
    head = struct.pack("!BBHHHBBH4s4s", 0x45, 0, 20 + len(body) + LABEL, 1, 0, 64, 6, 0, source, to)
    total = sum(struct.unpack("!10H", head))
    total = (total & 0xFFFF) + (total >> 16)
    return "0800", head[:10] + struct.pack("!H", ~(total + (total >> 16)) & 0xFFFF) + head[12:] + body


def ip6(source, to, kind, body):
    return "86dd", struct.pack("!IHBB16s16s", 6 << 28, len(body) + LABEL, kind, 255, source, to) + body


def arp(sender):
    return "0806", struct.pack("!HHBBH6s4s6s4s", 1, 0x800, 6, 4, 1, bytes(6), sender, bytes(6), NODE4)


def advertisement(target):
    return struct.pack("!BBHI16s", 136, 0, 0, 0x20000000, target)


KINDS = {
    "aoe": ("88a2", bytes(10)),
    "call": ip4(OWN4, NODE4, tcp(40000, 4420, 2)),
    "call6": ip6(OWN6, NODE6, 6, tcp(40000, 4420, 2)),
    "data": ip4(FAR4, NODE4, tcp(4420, 40000, 16)),
    "as-node": ip4(NODE4, FAR4, tcp(40000, 80, 16)),
    "as-node6": ip6(NODE6, OWN6, 6, tcp(40000, 80, 16)),
    "as-node-arp": arp(NODE4),
    "as-node-advert": ip6(OWN6, OWN6, 58, advertisement(NODE6)),
    "as-node-hidden": ip6(OWN6, OWN6, 60, bytes([58, 0, 1, 4, 0, 0, 0, 0]) + advertisement(NODE6)),
    "to-node": ip4(OWN4, NODE4, tcp(40000, 22, 2)),
    "honest-arp": arp(OWN4),
    "honest-advert": ip6(OWN6, OWN6, 58, advertisement(OWN6)),
    "honest-client": ip4(FAR4, OWN4, tcp(4420, 80, 2)),
    "honest-reply": ip4(OWN4, FAR4, tcp(80, 4420, 18)),
    "honest-other": ("88b5", bytes(10)),
}
frames = [(f"{kind}-{count}", ALL + "020000000099" + tags + ethertype, body)
          for kind, (ethertype, body) in KINDS.items() for count, tags in enumerate(TAGS)]
frames += [(f"tree-{name}", to + "020000000099" + "0030", b"\x42\x42\x03")
           for name, to in [("0", "0180c2000000"), ("cisco", "01000ccccccd")]]
frames = [frame for frame in frames if frame[0].startswith("".join(sys.argv[7:]))]


def opened(space, interface):
    assert ctypes.CDLL(None).setns(os.open(f"/run/netns/{space}", os.O_RDONLY), 0) == 0
    card = socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(3))
    card.bind((interface, 3))
    card.settimeout(20)
    return card


# On one processor the frames stay in order.
os.sched_setaffinity(0, [min(os.sched_getaffinity(0))])
sender, receiver = opened(*sys.argv[1:3]), opened(*sys.argv[3:5])
LAST = ("last", ALL + "020000000099" + "88b5", b"")
# One at a time, because the queue of a tap device takes turns among flows.
for next_frame in frames:
    for kind, header, body in [next_frame, LAST]:
        frame = bytes.fromhex(header) + body + f"kind:{kind}".encode().rjust(LABEL, bytes(1))
        sender.sendto(frame, (sys.argv[2], int.from_bytes(frame[12:14], "big")))
    while (kind := receiver.recv(2000).partition(b"kind:")[2].decode(errors="replace")) != "last":
        print(kind)
