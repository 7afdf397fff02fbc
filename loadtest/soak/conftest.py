"""Lets the tests import the ledger, which the soak test shares with `loadtest/faults/chaos`."""

import sys
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "faults"))
