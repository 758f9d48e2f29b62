"""The parts that the Python tests share. A script adds `tests/support/` to `sys.path` to import them.

The guests of `tests/machines` get a copy of this directory. So the kit uses only the standard
library of Python 3.11, and no other file of the tree. `selftest` checks that it can see faults.
"""


class Failure(Exception):
    """A command failed, or an expectation was not met."""
