"""Runs the files of scenarios at the same time, each in its own process, because they mostly wait for timers.

Arguments go to `unittest`. The output of each file appears when the file has ended.
"""

import os
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor, as_completed
from pathlib import Path

from drivers import GO_DRIVER_VARIABLE, build_go_driver, selected_clients

FOLDER = Path(__file__).resolve().parent
PROCESSES = 4
# The longest files start first, so that none of them runs alone at the end.
LONGEST = ["test_failed_members", "test_unready_members", "test_watches", "test_mixed_load", "test_switchover"]
NO_TESTS_STATUS = 5


def run(module: str) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-m", "unittest", module, *sys.argv[1:]]
    return subprocess.run(command, cwd=FOLDER, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)


def main() -> int:
    if "go" in selected_clients():
        os.environ[GO_DRIVER_VARIABLE] = build_go_driver()
    modules = dict.fromkeys(LONGEST + sorted(path.stem for path in FOLDER.glob("test_*.py")))
    statuses = set()
    with ThreadPoolExecutor(PROCESSES) as pool:
        runs = {pool.submit(run, module): module for module in modules}
        try:
            for ended in as_completed(runs):
                print(f"{runs[ended]}: {ended.result().stdout}", flush=True)
                statuses.add(ended.result().returncode)
        finally:
            pool.shutdown(cancel_futures=True)
    return 0 if statuses - {NO_TESTS_STATUS} == {0} else 1


if __name__ == "__main__":
    sys.exit(main())
