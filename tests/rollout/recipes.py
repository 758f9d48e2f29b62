"""Runs the commands of services.md and routers.md on hosts with Debian's packages, and uses each service."""

import re
import shutil
import socket
import subprocess

from kit.connections import connect
from kit.waiting import until

COMMAND = re.compile(r"^    \$ (.*)$", re.MULTILINE)
GATEWAYS = ["edge-a", "edge-b"]


def check(rollout, top):
    page = "".join((top / "docs" / name).read_text() for name in ("services.md", "routers.md"))
    sections = {part.split("\n")[0]: part for part in page.split("\n## ")[1:]}
    commands = {title: found for title, part in sections.items() if (found := COMMAND.findall(part))}
    copy = shutil.copytree(top / "examples" / "services", rollout.folder / "services")
    shutil.copytree(top / "examples" / "router-pair" / "hosts", copy / "hosts", dirs_exist_ok=True)
    # These hosts have no uplink, so the routers get the lab's pool for one segment.
    pool = (top / "reconciler" / "lab" / "src" / "gateways" / "pool.yaml").read_text()
    (copy / "pools" / "router.yaml").write_text(pool.replace("name: gateway", "name: router"))
    subprocess.run(["bash", "-ec", "\n".join(commands.pop("Prepare the files"))], cwd=copy, check=True)
    assert not [file for file in copy.rglob("*") if file.is_file() and "@change me" in file.read_text()]
    rollout.on_all(lambda one: one.put(copy / "hosts", "/srv"))
    client = rollout.hosts["edge-c"]
    postfix = client.run("postconf -n").splitlines()

    def follow(title, names=tuple(rollout.hosts)):
        rollout.log(title)
        script = "\n".join(f"{{ {command}; }} || exit" for command in commands.pop(title))
        for name in names:
            one = rollout.hosts[name]
            one.run(f"cd /srv; NAME={name} ADDRESS={one.address}\n{script}")

    follow("PostgreSQL that a hook promotes", [client.name])
    sql = re.search(r"```sql\n(.*?)```", sections["PostgreSQL that a hook promotes"], re.DOTALL)[1]
    client.until("pg_isready")
    client.run(f"cd /; runuser -u postgres -- psql -v ON_ERROR_STOP=1 -c '{sql}' && "
               "runuser -u rendezvip /etc/rendezvip/promote && ! runuser -u rendezvip /etc/rendezvip/is-primary")
    # This primary has neither a replica nor the VIP.
    client.until("runuser -u postgres -- psql -Atc 'SHOW transaction_read_only' | grep -x on")
    for title in ("PostgreSQL with Patroni", "Redis with Sentinel", "HAProxy and nginx", "DNS resolver", "Mail relay"):
        follow(title)
    for name in GATEWAYS:
        rollout.hosts[name].run(f"ip route replace default via {client.address}")
    follow("Set up the routers", GATEWAYS)
    follow("conntrackd", GATEWAYS)
    assert not commands, f"this test does not know these recipes: {list(commands)}"
    rollout.push(f"cp {copy}/pools/* pools")

    check_redis(client)
    check_proxy(client)
    check_resolver()
    check_mail(client, postfix)
    check_gateways(rollout)
    check_patroni(client)


def answers(address: str, port: int, request: bytes, expected: bytes, kind=socket.SOCK_STREAM):
    """Repeats a request until the reply contains `expected`."""
    reply = bytearray()

    def has_expected_reply():
        with connect(None, address, port, 2, kind) as connection:
            connection.send(request)
            reply.clear()
            while expected not in reply and (more := connection.recv(4096)):
                reply.extend(more)
        return expected in reply

    until(has_expected_reply, lambda: f"{address}:{port} replies {expected!r}, not {reply!r}", 120,
          pause=0.25, ignoring=(OSError,))


def check_redis(client):
    password = client.run("sed -n 's/^requirepass //p' /etc/redis/redis.conf").strip().strip('"')
    # The primary accepts a write only if it has a replica.
    answers("10.99.0.101", 6379, f"AUTH {password}\r\nSET key 1\r\nQUIT\r\n".encode(), b"+OK\r\n+OK\r\n+OK\r\n")
    for port in (6379, 26379):
        answers(client.address, port, b"PING\r\nQUIT\r\n", b"-NOAUTH")
    client.until("eval $(grep ^export /etc/rendezvip/redis-primary); redis-cli -p 26379 info sentinel | grep sentinels=3")
    readable = client.run("find /etc/redis /etc/patroni/config.yml /etc/rendezvip/redis-primary -type f -perm /o=r")
    assert not readable, f"every user can read the passwords in {readable}"


def check_proxy(client):
    answers("10.99.0.102", 80, b"GET / HTTP/1.0\r\n\r\n", b"\r\n\r\nedge-")
    # Only the master process remains root.
    assert sorted(client.run("ps -o user= -C haproxy").split()) == ["haproxy", "root"]


def check_resolver():
    query = b"\x12\x34\x01\0\0\x01\0\0\0\0\0\0\x09localhost\0\0\x01\0\x01"
    answers("10.99.0.104", 53, query, bytes([127, 0, 0, 1]), socket.SOCK_DGRAM)


def check_mail(client, before):
    answers("10.99.0.105", 25, b"HELO client\r\nMAIL FROM:<>\r\nRCPT TO:<b@example.org>\r\nQUIT\r\n", b"250 2.1.5")
    changed = {line.split()[0] for line in set(before) ^ set(client.run("postconf -n").splitlines())}
    assert changed == {"mynetworks", "relayhost"}, changed


def check_gateways(rollout):
    rollout.hosts["edge-a"].until("systemctl is-active router-connections")
    for name, ports in zip(GATEWAYS, ("10000-39999", "40000-65535")):
        one = rollout.hosts[name]
        one.run(f"nft list table inet router | grep -q {ports} && nft list table inet filter && grep -x 1 /proc/sys/net/ipv4/ip_forward")
        # Each has received bytes from the other.
        one.until("conntrackd -s | grep -E '[1-9][0-9]* Bytes recv'")


def check_patroni(client):
    password = re.search(r'username: postgres, password: (\w+)', client.run("cat /etc/patroni/config.yml"))[1]
    client.until(f"PGCONNECT_TIMEOUT=2 PGPASSWORD={password} psql -h 10.99.0.100 -U postgres -Atc 'SELECT pg_is_in_recovery()' | grep -x f", 180)
    answers(client.address, 8008, b"POST /reload HTTP/1.0\r\nContent-Length: 0\r\n\r\n", b"HTTP/1.0 401")
    raft = "python3 -m pysyncobj.syncobj_admin -conn $HOST:2222 -status".replace("$HOST", client.address)
    password = re.search(r'^  password: (\w+)', client.run("cat /etc/patroni/config.yml"), re.MULTILINE)[1]
    client.until(f"{raft} -pass {password} | grep leader")
    assert "leader" not in client.run(f"timeout 3 {raft}", check=False)
