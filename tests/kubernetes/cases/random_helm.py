"""Random Helm operations on real kubelets, from `--seed`, `--changes` and `--nodes`."""

import os
import time

from bed import kubelets
from model.helm_changes import Release
from model.helm_judge import Judge, create_services


def run() -> None:
    seed = int(os.environ["SEED"])
    print(f"seed {seed}")
    release, judge = install(int(os.environ["NODES"]) or 2, seed)
    began = time.monotonic()
    for number in range(1, int(os.environ["CHANGES"]) + 1):
        print(f"Change {number}, at {time.monotonic() - began:.0f} s")
        judge.watch(release.change_at_random)
    for verdict, count in judge.tally.most_common():
        print(f"{count:6}  {verdict}")


def install(size: int, seed: int) -> tuple[Release, Judge]:
    kubelets.create_first(size)
    release = Release(size, seed)
    release.install()
    create_services()
    return release, Judge(release)
