"""Fails unless the daemon on this host is idle. The arguments are NODE, HOST and PORT."""

import http.client
import sys
import time

# A node that still votes can be without a lease for a moment.
SECONDS = 5


def is_idle(host: str, port: int) -> bool:
    connection = http.client.HTTPConnection(host, port, timeout=10)
    try:
        connection.request("GET", "/readyz?idle=only")
        return connection.getresponse().read() == b"idle\n"
    except (OSError, http.client.HTTPException) as error:
        sys.exit(f"error: the daemon at {host}, port {port}, does not reply: {error}; try again")
    finally:
        connection.close()


def main() -> None:
    node, host, port = sys.argv[1:]
    for _ in range(SECONDS):
        if not is_idle(host, int(port)):
            sys.exit(
                f"error: {node} would lose its pod before it has handed its vote over\n"
                "  = help: first remove only its declaration, or its seat with the value "
                "seatSelector; change the values nodes and nodeSelector once `rendezvip status` "
                "in its pod says that it is idle"
            )
        time.sleep(1)


if __name__ == "__main__":
    main()
