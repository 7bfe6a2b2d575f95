"""A clock for leases: it includes the time for which the machine was suspended, where the platform has such a clock."""

import sys
import time

if sys.platform == "linux":
    _CLOCK = time.CLOCK_BOOTTIME
elif sys.platform == "darwin":
    _CLOCK = time.CLOCK_MONOTONIC

if sys.platform in ("linux", "darwin"):

    def now() -> float:
        """Returns the time in seconds since an arbitrary moment."""
        return time.clock_gettime(_CLOCK)

else:
    now = time.monotonic
