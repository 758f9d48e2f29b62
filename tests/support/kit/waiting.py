"""Waiting for a condition."""

import time
from collections.abc import Callable
from typing import TypeVar

from . import Failure

Result = TypeVar("Result")


def until(
    ask: Callable[[], Result | None],
    what: str | Callable[[], str],
    seconds: float,
    pause: float | None = None,
    ignoring: tuple[type[Exception], ...] = (),
) -> Result:
    """Returns the first true result of `ask`, or raises `Failure` after so many seconds.

    `what` names the condition. As a function it runs only after a failure, so it can collect logs.
    Errors of the types in `ignoring` count as "not yet". The default pause is short at first.
    """
    began = time.monotonic()
    while True:
        reason = ""
        try:
            if result := ask():
                return result
        except ignoring as error:
            reason = f"\n{type(error).__name__}: {error}"
        waited = time.monotonic() - began
        if waited > seconds:
            raise Failure(f"not within {seconds:g} s: {what() if callable(what) else what}{reason}")
        default_pause = 0.05 if waited < 2 else 0.5
        time.sleep(default_pause if pause is None else pause)
