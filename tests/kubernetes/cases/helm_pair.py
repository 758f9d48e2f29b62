"""On two kubelets: a new range without a check, its rollback, and pods that start slowly."""

from model.helm_changes import RANGES, Route, Values

from .random_helm import install


def run() -> None:
    release, judge = install(size=2, seed=0)
    judge.watch(lambda: release.apply(Values(RANGES[1]), Route.TEMPLATE))
    judge.watch(lambda: release.roll_back(1))
    judge.watch(lambda: release.restart(Route.NO_HOOKS, is_slow=True))
