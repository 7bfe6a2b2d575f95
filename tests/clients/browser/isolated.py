"""Runs the tests in the new network namespace that `cargo xtest` creates for them."""

import subprocess
import unittest

if __name__ == "__main__":
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    unittest.main(module=None)
