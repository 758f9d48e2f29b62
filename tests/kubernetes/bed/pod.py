"""A pod: replies on TCP and UDP port 80 with its number and the client's address as it sees it."""

import selectors
import socket
import sys


def reply(peer: str) -> bytes:
    return f"{sys.argv[1]} {peer.removeprefix('::ffff:')}\n".encode()


def serve(connection: socket.socket) -> bool:
    """Replies to a request. Returns whether the connection is still open."""
    try:
        if not connection.recv(1000):
            return False
        connection.sendall(reply(connection.getpeername()[0]))
    except OSError:
        return False
    return True


def main() -> None:
    tcp = socket.create_server(
        ("::", 80), family=socket.AF_INET6, dualstack_ipv6=True, backlog=4096
    )
    udp = socket.socket(socket.AF_INET6, socket.SOCK_DGRAM)
    udp.bind(("::", 80))
    events = selectors.DefaultSelector()
    events.register(tcp, selectors.EVENT_READ, tcp)
    events.register(udp, selectors.EVENT_READ, udp)
    while True:
        for key, _ in events.select():
            if key.data is tcp:
                connection, _ = tcp.accept()
                events.register(connection, selectors.EVENT_READ, connection)
            elif key.data is udp:
                _, peer = udp.recvfrom(1000)
                udp.sendto(reply(peer[0]), peer)
            elif not serve(key.data):
                events.unregister(key.data)
                key.data.close()


if __name__ == "__main__":
    main()
