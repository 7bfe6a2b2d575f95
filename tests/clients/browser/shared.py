"""The parts of tests/clients/scenarios that these tests use."""

import sys
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "scenarios"))

from local_store import Store, environment, send, store_program
from tcp_proxy import HOST, Port, Proxy
from waiting import PATIENCE_SECONDS, in_background, throughout, until

__all__ = [
    "HOST",
    "PATIENCE_SECONDS",
    "Port",
    "Proxy",
    "Store",
    "environment",
    "in_background",
    "send",
    "store_program",
    "throughout",
    "until",
]
