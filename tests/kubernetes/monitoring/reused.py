"""The parts of tests/clients/scenarios and tests/clients/browser that these tests use."""

import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
sys.path += [str(ROOT / "tests" / "clients" / name) for name in ("scenarios", "browser")]

from devtools import browser  # noqa: E402
from local_store import environment, store_program  # noqa: E402
from tab import Tab  # noqa: E402
from waiting import until  # noqa: E402

__all__ = ["ROOT", "Tab", "browser", "environment", "store_program", "until"]
