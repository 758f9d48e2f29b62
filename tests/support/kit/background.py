"""Work that repeats beside a test."""

import threading
from typing import Self

from . import Failure


class Background:
    """Calls `step` in a thread, for the duration of a `with` block."""

    def __init__(self, interval: float) -> None:
        self.interval = interval
        self.is_over = threading.Event()
        self.thread = threading.Thread(target=self.repeat, daemon=True)

    def step(self) -> None:
        raise NotImplementedError

    def repeat(self) -> None:
        while not self.is_over.wait(self.interval):
            self.step()

    def __enter__(self) -> Self:
        self.thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        if not self.thread.is_alive():
            raise Failure(f"the thread of {type(self).__name__} ended early")
        self.is_over.set()
        self.thread.join()
