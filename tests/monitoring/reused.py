"""The parts of tests/clients that these tests use."""

import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
sys.path.append(str(ROOT / "tests" / "clients"))

from local_store import environment, store_program  # noqa: E402
from waiting import until  # noqa: E402

__all__ = ["ROOT", "environment", "store_program", "until"]
