"""Prints the lines `ADDRESS NAMESPACE/NAME` of a file whose Services may use their addresses.

The standard input is the output of `rendezvip plan --format json`.
"""

import json
import sys
from pathlib import Path


def main() -> None:
    plan = json.load(sys.stdin)
    pools = {row["vip"]: row["pool"] for row in plan["vips"]}
    restricted = {row["pool"]: row for row in plan.get("restricted", [])}
    for line in Path(sys.argv[1]).read_text(encoding="utf-8").splitlines():
        address, service = line.split()
        if address not in pools:
            continue
        rules = restricted.get(pools[address])
        if not rules or service.split("/")[0] in rules["namespaces"] or service in rules["services"]:
            print(line)


if __name__ == "__main__":
    main()
