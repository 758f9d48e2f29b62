"""On two kubelets: a wrong range and its cure, a deliberate new range, and pods that start slowly."""

from bed import api
from bed.network import FAR
from bed.processes import expect
from bed.services import Service
from model.helm_changes import FIRST, FIXED, RANGES, Flaw, Release, Route, Values

from .random_helm import install

OTHER = Values(RANGES[1])


def run() -> None:
    release, judge = install(size=2, seed=0)
    judge.watch(lambda: release.apply(OTHER, Route.NO_HOOKS))
    judge.watch(lambda: cure_beside_a_new_service(release))
    judge.watch(lambda: release.apply(OTHER, Route.UPGRADE))
    expect("Helm has refused the wrong range", release.values.numbers == FIRST)
    judge.watch(lambda: release.roll_back(2))
    judge.watch(release.renumber)
    expect("only the Service that requests its address is left", release.stranded() == {FIXED})
    # The alarm must also work without a quorum.
    judge.watch(lambda: release.apply(Values(RANGES[1], Flaw.CONFIG), Route.TEMPLATE))
    judge.watch(lambda: release.restart(Route.NO_HOOKS, is_slow=False))
    judge.watch(lambda: release.restart(Route.NO_HOOKS, is_slow=True))


def cure_beside_a_new_service(release: Release) -> None:
    late = Service("late", ["IPv4"]).create([FAR])
    late.served()
    release.apply(Values(), Route.UPGRADE)
    expect("Helm accepts the right range", release.values.numbers == FIRST)
    api.delete(late.path)
